import assert from "node:assert/strict";
import test from "node:test";
import { Contention } from "../src/contention.js";
import { Coordinator } from "../src/coordinator.js";
import { clocks, proxied, testdata, withHeader } from "./support.js";

const vectors = testdata<{ follow: string; best_first: string[] }[]>("rendezvous.json");

test("coordinators rank as in the other clients, and the smallest token of a call decides", () => {
  for (const { follow, best_first } of vectors) {
    const members = best_first.map((address) => new Coordinator(address, "http"));
    const contention = new Contention(members.toReversed());
    contention.report(["a", "c"], "z");
    contention.report(["b"], follow);
    assert.deepEqual(contention.order(["a", "b", "c"]), members);
  }
});

test("reports are bounded in number and time", (t) => {
  const move = clocks(t);
  const contention = new Contention([new Coordinator("a", "http")]);
  for (let i = 0; i <= 1024; i++) contention.report([`k${i}`], "token");
  assert.deepEqual([contention.order(["k0"]).length, contention.order(["k1"]).length], [0, 1]);
  move(10_000);
  assert.deepEqual(contention.order(["k1"]), []);
});

test("updates follow a report until the coordinator fails, and other calls spread", async (t) => {
  clocks(t);
  const { follow, best_first: addresses } = vectors.at(-1)!;
  let down: string | undefined;
  const { client, seen } = proxied(
    async (pass, { url }) => {
      if (new URL(url).host === down) throw new Error("down");
      return withHeader(withHeader(await pass(), "PairDB-Follow", follow), "PairDB-Time-Ms", Date.now());
    },
    { addresses },
  );
  async function hostsOf(call: () => Promise<unknown>): Promise<string[]> {
    await call();
    seen.length = 0;
    for (let i = 0; i < 3; i++) await call();
    return [...new Set(seen.map(({ url }) => new URL(url).host))];
  }
  assert.deepEqual(await hostsOf(() => client.increment("n")), [addresses[0]]);
  assert.deepEqual(await hostsOf(() => client.put("n", 1, { ifPresent: true })), [addresses[0]]);
  assert.deepEqual(await hostsOf(() => client.put("hot", 1)), [addresses[0]]);
  const job = { prefix: "job/", where: { state: "new" }, scan: true, limit: 1 };
  assert.deepEqual(await hostsOf(() => client.deleteWhere(job)), [addresses[0]]);
  assert.equal((await hostsOf(() => client.put("n", 1, { idempotent: false }))).length, 3);
  down = addresses[0];
  assert.deepEqual(await hostsOf(() => client.increment("n")), [addresses[1]]);
});
