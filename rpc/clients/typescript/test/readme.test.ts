import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import test from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import ts from "typescript";
import { sharedCluster } from "./support.js";

const cluster = await sharedCluster();
const readme = readFileSync(new URL("../../README.md", import.meta.url), "utf8");
const blocks = [...readme.matchAll(/^```ts\n(.*?)^```$/gms)].map((match) => match[1]!);
const [tour = "", service = "", example = ""] = blocks;

/** Saves a program inside the package, where "pairdb" resolves through the exports of package.json. */
function save(name: string, source: string): string {
  const path = fileURLToPath(new URL(name, import.meta.url));
  writeFileSync(path, source.replaceAll("127.0.0.1:50080", cluster.addresses.http));
  return path;
}

/** Runs a program, which must end by itself and without warnings, and returns its output. */
async function run(source: string): Promise<string> {
  const { outputText } = ts.transpileModule(source, { compilerOptions: { target: ts.ScriptTarget.ES2022 } });
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined, FORCE_COLOR: undefined };
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [save("program.js", outputText)], { env });
  assert.equal(stderr, "");
  return stdout;
}

test("the examples have the right types", () => {
  const files = blocks.map((block, i) => save(`example${i}.mts`, block));
  const options = { strict: true, skipLibCheck: true, types: ["node"], lib: ["lib.es2022.d.ts"] };
  const program = ts.createProgram(files, { ...options, module: ts.ModuleKind.NodeNext });
  const problems = ts.getPreEmitDiagnostics(program).map((d) => ts.flattenDiagnosticMessageText(d.messageText, "\n"));
  assert.deepEqual([blocks.length, problems], [3, []]);
});

test("the tour prints what its comments say", async () => {
  const promised = [...tour.matchAll(/console\.log.*\/\/ (.*\n)/g)].map((match) => match[1]);
  assert.equal(await run(tour), promised.join(""));
});

test("the service works, in at most 25 lines", async () => {
  assert.ok(service.trimEnd().split("\n").length <= 25);
  const use = `
    for (const id of ["1", "2", "2", "3"]) await placeOrder("ada", id, "pear");
    const ids = async (before) => (await orders("ada", before)).map((order) => order.id).join();
    console.log(await ids(), await ids("3"), (await db.get("sold")).text());
    await db.put("config/closed", true);
    while (!config.has("config/closed")) await sleep(5);
    await placeOrder("ada", "4", "pear").catch((error) => console.log(error.message));
    await lead(async (token) => (console.log(typeof token), db.close())).catch((error) => console.log(error.reason));`;
  assert.equal(await run(service + use), "3,2,1 2,1 3\nthe shop is closed\nbigint\nCLOSED\n");
});

test("the test passes", async () => {
  assert.match(await run(example), /pass 1/);
});
