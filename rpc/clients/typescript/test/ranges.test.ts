import assert from "node:assert/strict";
import test from "node:test";
import type { Entry, Step, Transaction } from "../src/index.js";
import { cluster, collect, proxied } from "./support.js";

const db = cluster.client;

test("a change in the listed part of a range runs the function again", async () => {
  await db.put("d/2", "");
  const changes: Step[] = [
    { put: "d/1", value: "x" },
    { put: "d/1", value: "y" },
    { delete: "d/1" },
    { put: "d/3", value: "" },
  ];
  const seen: string[] = [];
  await db.transact(async (tx) => {
    const range = { prefix: "d/", limit: 1 };
    for (let i = 0; i < 20; i++) await tx.range(range); // A repeated range counts once towards the limit.
    const [first] = await tx.range(range);
    seen.push(first!.key + first!.text());
    await db.commit({ then: [changes.shift()!] });
    tx.put("first", first!.key);
  });
  assert.deepEqual(seen, ["d/2", "d/1x", "d/1y", "d/2"]);
});

test("an atomic listing fetches omitted values", async () => {
  const large = new Uint8Array(2 << 20);
  await db.putMany({ a: large, b: large });
  const { results } = await db.commit({ then: [{ getRange: {} }, { getRange: {}, values: false }] });
  for (const { entries } of results) assert.throws(() => entries![1]!.text(), /did not include/);
  const sizes = (await collect(db.range({ atomic: true }))).map(({ bytes }) => bytes.length);
  assert.deepEqual(sizes, [large.length, large.length]);
});

test("a large range that keeps changing is refused", async () => {
  const large = new Uint8Array(2 << 20);
  await db.putMany({ a: large, b: large });
  let runs = 0;
  const run = async (tx: Transaction) => {
    runs++;
    tx.put("0", ""); // This key takes the place of b, which is listed, but not fetched yet.
    await tx.range({ limit: 2 });
    await db.put("b", large);
    await tx.get("b");
  };
  const refusal = { reason: "INVALID_REQUEST", outcome: "not_applied", message: /4 MiB/ };
  await assert.rejects(db.transact(run, { timeout: 60_000 }), refusal);
  assert.equal(runs, 3);
});

test("a lease is required even without an await", async () => {
  const write = db.transact((tx) => {
    void tx.requireLease("nobody's", 7n);
    tx.put("k", "v");
  });
  await assert.rejects(write, { reason: "LEASE_LOST", outcome: "not_applied" });
});

test("deleteRange exceeds a batch, and repeats failed keys", async () => {
  await db.putMany(Array.from({ length: 1011 }, (_, i) => [i ? `k${i}` : "l", ""] as const));
  for (const range of [{ limit: 1 }, { prefix: "k", limit: 0 }, { start: "k", edn: "l" }]) {
    await assert.rejects(db.deleteRange(range), { reason: "INVALID_REQUEST", outcome: "not_applied" });
  }
  await cluster.loseResponses(3);
  assert.equal(await db.deleteRange({ prefix: "k" }, { timeout: 60_000 }), 1010);
  assert.deepEqual(await collect(db.keys()), ["l"]);
  await assert.rejects(db.deleteMany(["l", ""]), { reason: "INVALID_REQUEST", outcome: "in_doubt", count: 1 });
});

for (const reverse of [false, true]) {
  test(`deleteRange with a limit is one transaction, ${reverse ? "in reverse" : "forwards"}`, async () => {
    await db.putMany({ k0: "", k1: "", k2: "", k3: "" });
    const { client, seen } = proxied();
    const range = { prefix: "k", reverse, limit: 3 };
    await assert.rejects(client.deleteRange(range, { consistency: "all" }), { reason: "INVALID_REQUEST" });
    assert.deepEqual([await client.deleteRange(range), seen.length], [3, 1]);
    assert.deepEqual(await collect(db.keys()), [reverse ? "k0" : "k3"]);
  });
}

test("the limit of a range may exceed 32 bits", async () => {
  await db.put("a", "");
  assert.deepEqual(await collect(db.keys({ atomic: true, limit: Number.MAX_SAFE_INTEGER })), ["a"]);
});

test("all reads return one type of entry", async () => {
  const { version } = await db.put("a", { n: 1 });
  const entries: (Entry | undefined)[] = [
    await db.get("a"),
    ...(await collect(db.query({ prefix: "", scan: true }))),
    ...(await collect(db.range({ metadata: true }))),
    ...(await db.transact((tx) => tx.range({}))),
    await db.transact((tx) => tx.get("a")),
    ...(await collect(db.range())),
  ];
  const versions = entries.map((entry) => entry?.version);
  assert.deepEqual(versions, [...Array(5).fill(version), ""]);
});

test("an entry without a version cannot drop the condition of a write", async () => {
  await db.put("a", "old");
  const [listed] = await collect(db.range());
  const refusal = { reason: "INVALID_REQUEST", message: /only with metadata/ };
  await assert.rejects(db.put("a", "new", { ifVersion: listed!.version }), refusal);
});
