import assert from "node:assert/strict";
import test from "node:test";
import { type Entry, op, path } from "../src/index.js";
import { cluster, collect, proxied } from "./support.js";

const db = cluster.connect({ timeout: 120_000 });
/** Two such records fill a portion that returns them. */
const pad = "x".repeat(30_000);
const all = { prefix: "k", scan: true };
const addOne = { ...all, where: { pad: op({ "!=": null }) }, add: { n: 1 }, returning: true };
const numbers = (entries: Entry[]) => entries.map((entry) => entry.json<{ n: number }>().n).join("");
const storeFive = () => db.putMany([..."abcde"].map((key) => [`k${key}`, { n: 0, pad }]));

test("the next job is taken in one request", async () => {
  await db.putMany([0, 1, 2].map((i) => [`job/${i}`, { state: "new", due: 2 - i }]));
  const { client, seen } = proxied();
  const next = { ...all, prefix: "job/", where: { state: "new" }, orderBy: "due", limit: 1 };
  const { count, entries } = await client.patchWhere({ ...next, set: { state: "taken" }, returning: true });
  const taken = entries.map((job) => [job.key, job.json()]);
  assert.deepEqual([count, taken, seen.length], [1, [["job/2", { state: "taken", due: 0 }]], 1]);
});

test("a deletion returns its records only on request", async () => {
  await db.putMany([0, 1, 2, 3].map((n) => [`k${n}`, { n }]));
  assert.deepEqual(await db.deleteWhere({ ...all, where: { n: op({ "<": 2 }) } }), { count: 2, entries: [] });
  assert.equal(numbers((await db.deleteWhere({ ...all, where: { n: 2 }, returning: true })).entries), "2");
  assert.deepEqual(await collect(db.keys()), ["k3"]);
});

test("portions add up to the limit despite lost responses", async () => {
  await storeFive();
  await cluster.loseResponses(2);
  const { count, entries } = await db.patchWhere({ ...addOne, limit: 3 });
  assert.deepEqual([count, numbers(entries), numbers(await collect(db.range()))], [3, "111", "11100"]);
});

test("a repeated call with its key changes nothing", async () => {
  await storeFive();
  const call = async () => numbers((await db.patchWhere({ ...addOne, idempotencyKey: "k" })).entries);
  assert.deepEqual([await call(), await call(), numbers(await collect(db.range()))], ["11111", "11111", "11111"]);
});

test("a key without room for the portions changes nothing", async () => {
  await storeFive();
  await assert.rejects(db.patchWhere({ ...addOne, idempotencyKey: "é".repeat(128) }), { outcome: "not_applied" });
  assert.equal(numbers(await collect(db.range())), "00000");
});

test("a failure reports the earlier portions", async () => {
  await storeFive();
  await db.patch("ke", { set: { n: "text" } });
  const { reason, outcome, count } = await db.patchWhere(addOne).catch((error) => error);
  assert.deepEqual([reason, outcome, count], ["NOT_A_NUMBER", "in_doubt", await db.count({ ...all, where: { n: 1 } })]);
  assert.ok(count > 0);
});

test("a patch creates its key, and returns it", async () => {
  const field = path("votes", "ada@example.com");
  const poll = await db.patch("poll", { add: { [field]: 1 }, initial: {}, returning: true });
  assert.deepEqual(poll.json(), { votes: { "ada@example.com": 1 } });
  assert.deepEqual(await db.patch("poll", { add: { [field]: 1 }, initial: { votes: 9 } }), { [field]: 2 });
});

test("steps take initial and returning", async () => {
  await db.transact((tx) => tx.patch("a", { add: { n: 1 }, initial: { n: 5 } }));
  const { results } = await db.commit({ then: [{ patch: "a", add: { n: 1 }, returning: true }] });
  assert.deepEqual([results[0]!.entry?.text(), results[0]!.sums], ['{"n":7}', { n: 7 }]);
});

test("a retry without its large record says that it is applied", async () => {
  await db.put("k", { n: 0, pad: pad.repeat(3) });
  for (const call of [() => db.patch("k", { add: { n: 1 }, returning: true }), () => db.patchWhere(addOne)]) {
    await cluster.loseResponses(1);
    await assert.rejects(call(), { reason: "RECORD_NOT_KEPT", outcome: "applied" });
  }
  assert.equal(numbers(await collect(db.range())), "2");
});
