import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import test from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { FIELDS } from "../src/arguments.js";
import { Client } from "../src/index.js";
import { cluster } from "./support.js";

// check.sh extracts the examples of the README and of typescript-in-detail.md, and compiles them with the tests.
const read = (path: string) => readFileSync(new URL(path, import.meta.url), "utf8");
const [tour = "", service = ""] = [1, 10].map((n) => read(`../../test/readme/${n}.ts`));

/** Runs an example, which must end by itself and without warnings, and returns its output. */
async function run(example: number, more = ""): Promise<string> {
  const path = fileURLToPath(new URL("program.js", import.meta.url)); // Here, "pairdb" resolves through package.json.
  writeFileSync(path, read(`readme/${example}.js`).replaceAll("127.0.0.1:50080", cluster.addresses.http) + more);
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined, FORCE_COLOR: undefined };
  const { stdout, stderr } = await promisify(execFile)(process.execPath, ["--liftoff-only", path], { env });
  assert.equal(stderr, "");
  return stdout;
}

test("the tour prints what its comments say", async () => {
  const promised = [...tour.matchAll(/console\.log.*\/\/ (.*\n)/g)].map((match) => match[1]);
  assert.equal(await run(1), promised.join(""));
});

test("a run with mixed reads does not commit", async () => {
  const db = await cluster.newTenant();
  const balances = (alice: number) => [
    { put: "alice", value: alice },
    { put: "bob", value: 100 - alice },
  ];
  await db.commit({ then: balances(100) });

  const seen: number[] = [];
  await db.transact(async (tx) => {
    const alice = (await tx.get("alice"))!.json<number>();
    if (seen.length === 0) await db.commit({ then: balances(40) });
    seen.push(alice + (await tx.get("bob"))!.json<number>());
    tx.put("total", seen.at(-1)!);
  });
  assert.deepEqual([seen, (await db.get("total"))?.json()], [[160, 100], 100]);
});

test("a patch takes from the stock", async () => {
  assert.equal(await run(2), "{ left: 1n }\n{ left: 1, buyer: 'Ada' }\n");
});

test("an order has a key from parts, and takes from the stock", async () => {
  assert.equal(await run(3), "3\n{acme}/order/=b42 42n\n");
});

test("a query finds the open order", async () => {
  assert.equal(await run(4), "order/17\n1\n[ [ [ 'open' ], 1 ] ]\n[]\n");
});

test("the calls with a record's type run", async () => {
  assert.equal(await run(5), "");
});

test("a second member cannot take the address", async () => {
  assert.equal(await run(6), "NOT_UNIQUE member/2\n");
});

test("the table has each method with its options", () => {
  const rows = read("../../README.md")
    .split("\n")
    .filter((line) => line.startsWith("| `"));
  const fields: Record<string, object> = FIELDS;
  const shared: Record<string, object> = {
    "new Client": FIELDS.client,
    update: FIELDS.transact,
    getMany: FIELDS.get,
    deleteRange: FIELDS.deleteMany,
    "tx.range": FIELDS["key range"],
    "tx.put": FIELDS.expiry,
    "tx.increment": FIELDS.counter,
    "tx.patch": FIELDS.edits,
  };
  const named = (names: string[]) =>
    names.filter((name) => !["constructor", "timeout", "signal"].includes(name)).sort();

  for (const method of named([...Object.getOwnPropertyNames(Client.prototype), ...Object.keys(shared)])) {
    const options = rows.find((row) => row.includes(`\`${method}(`))?.split("|")[3];
    assert.ok(options, `the table lacks ${method}`);
    assert.deepEqual(named(options.match(/\w+/g) ?? []), named(Object.keys(shared[method] ?? fields[method] ?? {})));
  }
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
  assert.equal(await run(10, use), "3,2,1 2,1 3\nthe shop is closed\nbigint\nCLOSED\n");
});

test("the copy drops a key that the listing lacks", async () => {
  assert.equal(await run(11), "Map(1) { 'ticket/2' => 'open' }\n");
});

test("the codec validates and converts", async () => {
  assert.equal(await run(8), "1815\n");
});

test("the test passes", async () => {
  assert.match(await run(9), /pass 1/);
});
