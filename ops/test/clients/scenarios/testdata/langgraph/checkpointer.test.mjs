import { validate } from "@langchain/langgraph-checkpoint-validation";
import { PairDBSaver } from "../../../../../docs/recipes/typescript/checkpointer.ts";
import { startCluster } from "../../../../../../rpc/clients/typescript/src/testing.ts";

const cluster = await startCluster();

validate({
  checkpointerName: "pairdb",
  createCheckpointer: () => new PairDBSaver(cluster.client),
  destroyCheckpointer: () => cluster.client.deleteRange({ prefix: "langgraph/" }),
  afterAll: cluster.close,
});
