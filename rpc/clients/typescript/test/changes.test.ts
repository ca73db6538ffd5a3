import assert from "node:assert/strict";
import test from "node:test";
import { type Entry, op, path } from "../src/index.js";
import { cluster, collect, proxied } from "./support.js";

const db = cluster.connect({ timeout: 120_000 });
/** Ten such records are more than one transaction can patch. */
const pad = "x".repeat(900_000);
const all = { prefix: "k", scan: true };
const credit = { ...all, where: { on: true }, add: { n: 1 }, set: { on: false } };
const numbers = (entries: Entry[]) => entries.map((entry) => entry.json<{ n: number }>().n).join("");
const storeTen = () => db.putMany([..."0123456789"].map((key) => [`k${key}`, { on: true, n: 0, pad }]));
const credited = () => db.count({ ...all, where: { n: 1 } });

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

test("portions add up despite lost responses", async () => {
  await storeTen();
  await cluster.loseResponses(2);
  assert.deepEqual([(await db.patchWhere(credit)).count, await credited()], [10, 10]);
});

test("a repeated call with its key changes nothing", async () => {
  await storeTen();
  const call = async () => (await db.patchWhere({ ...credit, idempotencyKey: "k".repeat(256) })).count;
  assert.equal(await call(), 10);
  await db.put("k0", { on: true, n: 1 });
  assert.deepEqual([await call(), await credited()], [10, 10]);
});

test("a call that cannot go on in portions changes nothing", async () => {
  await storeTen();
  for (const options of [{ limit: 10 }, { returning: true }, { set: {} }]) {
    const refusal = { reason: "INVALID_REQUEST", outcome: "not_applied", count: 0 };
    await assert.rejects(db.patchWhere({ ...credit, ...options }), refusal);
  }
  assert.equal(await credited(), 0);
});

test("a failure reports the earlier portions", async () => {
  await storeTen();
  const { client } = proxied((pass, request) => {
    request.body = Buffer.from(String(request.body).replace('"n3.', '"x3.'));
    return pass();
  });
  const { reason, outcome, count } = await client.patchWhere(credit).catch((error) => error);
  assert.deepEqual([reason, outcome, count], ["INVALID_REQUEST", "in_doubt", await credited()]);
  assert.ok(count > 0);
});

test("a retry gets its large record", async () => {
  await db.put("k", { n: 7, pad });
  await cluster.loseResponses(1);
  assert.equal(numbers((await db.deleteWhere({ ...all, where: { n: 7 }, returning: true })).entries), "7");
});

test("a call that an older coordinator splits keeps its limit", async () => {
  await db.putMany([0, 1, 2, 3, 4].map((n) => [`k${n}`, { on: true, n }]));
  const limits: number[] = [];
  const { client } = proxied(async (pass, request) => {
    const body = JSON.parse(String(request.body)) as { limit: number };
    limits.push(body.limit);
    request.body = Buffer.from(JSON.stringify({ ...body, limit: 1 }));
    const split = body.limit > 1 ? { more: true, next_page_token: "100.k" } : {};
    return Response.json({ ...((await (await pass()).json()) as object), ...split });
  });
  const { entries } = await client.patchWhere({ ...credit, limit: 3, returning: true, idempotencyKey: "once" });
  assert.deepEqual([limits, numbers(entries)], [[3, 2, 1], "123"]);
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
  await db.put("k", { n: 0, pad });
  await cluster.loseResponses(1);
  const patch = db.patch("k", { add: { n: 1 }, returning: true });
  await assert.rejects(patch, { reason: "RECORD_NOT_KEPT", outcome: "applied" });
  assert.equal(await credited(), 1);
});
