import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import test from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { cluster } from "./support.js";

// check.sh extracts the examples of the README, and compiles them with the tests.
const read = (path: string) => readFileSync(new URL(path, import.meta.url), "utf8");
const tour = read("../../test/readme/1.ts");

/** Runs an example, which must end by itself and without warnings, and returns its output. */
async function run(example: number): Promise<string> {
  const path = fileURLToPath(new URL("program.js", import.meta.url)); // Here, "pairdb" resolves through package.json.
  writeFileSync(path, read(`readme/${example}.js`).replaceAll("127.0.0.1:50080", cluster.addresses.http));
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
  assert.equal(await run(2), "{ left: 1 }\n{ left: 1, buyer: 'Ada' }\n");
});

test("an order has a key from parts, and takes from the stock", async () => {
  assert.equal(await run(3), "3\n{acme}/order/=b42 42n\n");
});

test("a query finds the open order", async () => {
  assert.equal(await run(4), "order/17\n1 1 undefined\n{ cents: 1200 }\n1\n");
});

test("the calls with a record's type run", async () => {
  assert.equal(await run(5), "");
});

test("a second member cannot take the address", async () => {
  assert.equal(await run(6), "NOT_UNIQUE member/2\n");
});

test("the copy drops a key that the listing lacks", async () => {
  assert.equal(await run(7), "Map(1) { 'ticket/2' => 'open' }\n");
});

test("the codec validates and converts", async () => {
  assert.equal(await run(8), "1815\n");
});

test("a date finds a time of Temporal", async () => {
  assert.equal(await run(9), "1\n");
});

test("the test passes", async () => {
  assert.match(await run(10), /pass 1/);
});
