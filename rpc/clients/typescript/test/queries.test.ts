import assert from "node:assert/strict";
import test from "node:test";
import { type Entry, op, type Where } from "../src/index.js";
import { clocks, cluster, collect, proxied, type Seen } from "./support.js";

const db = cluster.connect({ timeout: 120_000 });
const open = { prefix: "order/", where: { status: "open" } };
const placed = (entries: Entry[]) => entries.map((entry) => entry.json<{ placed: number }>().placed);
const evens = (length: number) => Array.from({ length }, (_, i) => 2 * i);

async function storeOrders(): Promise<void> {
  const orders = Array.from({ length: 50 }, (_, i) => ({ status: i % 2 ? "paid" : "open", placed: i }));
  await db.putMany(orders.map((order) => [`order/${order.placed}`, order]));
  await cluster.createIndex("order/", ["status", "placed"]);
}

/** Makes the coordinator end each page after three keys. */
function shortPages(pass: () => Promise<Response>, request: Seen): Promise<Response> {
  const body = JSON.parse(String(request.body));
  request.body = Buffer.from(JSON.stringify({ ...body, limit: Math.min(body.limit ?? 3, 3) }));
  return pass();
}

test("the results of a query are ordered, and have versions", async () => {
  await storeOrders();
  assert.deepEqual(placed(await collect(db.query({ ...open, orderBy: ["placed"] }))), evens(25));
  const newest = await collect(db.query({ ...open, orderBy: "placed", reverse: true, limit: 2 }));
  assert.deepEqual(placed(newest), [48, 46]);
  await db.delete(newest[0]!.key, { ifVersion: newest[0]!.version });
  assert.deepEqual(await collect(db.query({ ...open, limit: 0 })), []);
});

test("short responses shorten neither a page nor a count", async () => {
  await storeOrders();
  const { client } = proxied(shortPages, { timeout: 120_000 });
  const query = { ...open, orderBy: "placed", limit: 20 };
  const first = await client.queryPage(query);
  const last = await client.queryPage({ ...query, cursor: first.cursor });
  assert.deepEqual(placed(first.entries), evens(20));
  assert.deepEqual([placed(last.entries), last.cursor], [evens(25).slice(20), undefined]);
  assert.equal(await client.count(open), 25);
});

test("a page and a count fail at their deadline", async (t) => {
  await storeOrders();
  const advance = clocks(t);
  const { client } = proxied((pass, request) => shortPages(pass, request).finally(() => advance(60_000)));
  await assert.rejects(client.queryPage({ ...open, timeout: 100_000 }), { reason: "DEADLINE_EXCEEDED" });
  await assert.rejects(client.count({ ...open, timeout: 100_000 }), { reason: "DEADLINE_EXCEEDED" });
});

test("bigints and dates compare exactly, also in concurrent queries", async () => {
  await db.putMany({ a: { n: 2n ** 53n, at: "2026-05-01T02:00:00+02:00" }, b: { n: 2n ** 53n + 1n } });
  const conditions: Where[] = [
    { n: 2n ** 53n + 1n },
    { at: op({ in: [new Date("2026-05-01")] }) },
    { at: op({ "=": null }) },
  ];
  const pages = await Promise.all(conditions.map((where) => db.queryPage({ prefix: "", where, scan: true })));
  const keys = pages.map(({ entries }) => entries.map(({ key }) => key));
  assert.deepEqual(keys, [["b"], ["a"], ["b"]]);
});

test("a query that could be misread is not sent", async () => {
  const { client, seen } = proxied();
  const refused = (options: object, message: RegExp) =>
    assert.rejects(client.queryPage({ ...open, ...options }), { reason: "INVALID_REQUEST", message });
  const hidden = [new Map([["a", 1]]), /a/, { [Symbol()]: 1 }, Object.create({ a: 1 }), () => 1];
  for (const bad of [undefined, NaN, Infinity, new Date(NaN), new Date(8e15), [1], "\ud800", ...hidden]) {
    await refused({ where: bad }, /where/);
    assert.throws(() => op(bad), { reason: "INVALID_REQUEST", message: /argument of op/ });
    for (const owner of [bad, op({ "<": bad }), op({ in: [bad] })]) await refused({ where: { owner } }, /owner/);
  }
  await refused({ where: { owner: op({ in: Array(1) }) } }, /owner/);
  await refused({ prefix: undefined }, /prefix/);
  for (const limit of [0, -1, NaN]) await refused({ limit }, /limit/);
  assert.equal(seen.length, 0);
});

test("JSON from a request cannot be an operator", async () => {
  const { client, seen } = proxied();
  const refusal = { reason: "INVALID_REQUEST", message: /"token".* op\(/ };
  for (const sent of ['{ ">": "" }', "null", '["secret"]', JSON.stringify(op({ ">": "" }))]) {
    await assert.rejects(client.count({ prefix: "user/", where: { token: JSON.parse(sent) }, scan: true }), refusal);
  }
  // @ts-expect-error: The compiler refuses bare operators too.
  await assert.rejects(client.count({ prefix: "user/", where: { token: { ">": "" } }, scan: true }), refusal);
  assert.equal(seen.length, 0);
});

test("short queries share a request", async () => {
  await storeOrders();
  const { client, seen } = proxied();
  const [found] = await Promise.all([collect(client.query({ ...open, orderBy: "placed", limit: 2 })), client.get("a")]);
  assert.deepEqual([placed(found), seen.length], [[0, 2], 1]);
});

test("an index is created, listed and deleted", async () => {
  await db.createIndex("post/", ["tags[]"]);
  await db.createIndex("post/", ["tags[]"], { tenants: "default" });
  const listed = (await db.listIndexes()).map(({ prefix, usable, nodes }) => [prefix, usable, nodes.length]);
  assert.deepEqual(listed, [["post/", true, 3]]);

  await db.deleteIndex("post/", ["tags[]"]);
  const missing = { reason: "INDEX_NOT_FOUND", temporary: false };
  await assert.rejects(db.deleteIndex("post/", ["tags[]"]), missing);
  await assert.rejects(db.count({ prefix: "post/", where: { "tags[]": "go" } }), missing);
});

test("the creation of an index waits until it is usable, or until the timeout", async (t) => {
  const advance = clocks(t);
  const { client } = proxied(async (pass, { body }) => {
    if (!body) return pass();
    const text = await (await pass()).text();
    advance(60_000);
    return new Response(text.replace('"usable":true', '"usable":false'));
  });
  assert.ok((await client.createIndex("order/", ["status"])).usable);
  const building = { reason: "INDEX_BUILDING", temporary: true };
  await assert.rejects(client.createIndex("order/", ["status"], { timeout: 60_000 }), building);
});

test("a coordinator without queries is named as too old, and still serves the other calls", async () => {
  const { client } = proxied((pass, request) => {
    request.url = request.url.replace(/(query|indexes)$/, "unknown");
    request.body &&= Buffer.from(String(request.body).replace('"where"', '"unknown"'));
    delete request.headers["Content-Digest"];
    return pass();
  });
  const tooOld = { reason: "UPGRADE_UNFINISHED", message: /0\.6\.0/ };
  const [sum] = await Promise.all([client.increment("n"), assert.rejects(client.queryPage(open), tooOld)]);
  assert.equal(sum, 1n);
  await assert.rejects(client.createIndex("order/", ["status"]), tooOld);
});
