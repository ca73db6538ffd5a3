import assert from "node:assert/strict";
import test from "node:test";
import { makeKey } from "../src/index.js";
import { cluster, collect, proxied } from "./support.js";

const db = cluster.connect({ timeout: 120_000 });
const prefix = "post/";
const include = { by: ["user/", "author"] } as const;

async function storePosts(): Promise<void> {
  const post = (i: number) => ({ likes: i % 3, title: `t${i}`, author: ["ada", 7, "gone", null][i % 4] });
  await db.putMany(Array.from({ length: 8 }, (_, i) => [`post/${i}`, post(i)]));
  await db.putMany({ "user/ada": "Ada", [makeKey("user", 7)]: "Seven" });
}

test("a page with its total and its authors is one request, which other calls can share", async () => {
  await storePosts();
  const { client, seen } = proxied();
  const options = { prefix, orderBy: "title", limit: 4, maxVisited: 100, countUpTo: 50, include };
  for (const page of await Promise.all([client.queryPage(options), client.queryPage(options)])) {
    const authors = page.entries.map((entry) => entry.included.by?.text());
    assert.deepEqual(authors, ["Ada", "Seven", undefined, undefined]);
    assert.deepEqual([page.total, page.index, page.advice, page.visited >= 8], [8, "", undefined, true]);
  }
  assert.equal(seen.length, 1);
});

test("a loop sorts in mixed directions, and includes", async () => {
  await storePosts();
  const found = await collect(db.query({ prefix, orderBy: ["-likes", "title"], scan: true, include }));
  assert.equal(found.map(({ key }) => key.at(-1)).join(""), "25147036");
  assert.deepEqual(found[1]!.included.by, await db.get(makeKey("user", 7)));
});

test("keys name the candidates", async () => {
  await storePosts();
  assert.equal(await db.count({ prefix, where: { likes: 0 }, keys: new Set(["post/0", "post/1", "post/absent"]) }), 1);
  assert.deepEqual((await db.queryPage({ prefix, keys: [] })).entries, []);
  await assert.rejects(db.count({ prefix, keys: undefined, scan: true }), { reason: "INVALID_REQUEST" });
});

test("a query fails beyond maxVisited", async () => {
  await storePosts();
  await assert.rejects(db.count({ prefix, where: { likes: 0 }, maxVisited: 3 }), { reason: "QUERY_TOO_COSTLY" });
});

test("advice is logged once", async (t) => {
  const warn = t.mock.method(process, "emitWarning", () => {});
  await db.createIndex("m/", ["org"]);
  await db.putMany(Array.from({ length: 1200 }, (_, user) => [`m/${user}`, { org: 1, user }]));
  const options = { prefix: "m/", where: { org: 1, user: 5 } };
  await db.queryPage(options);
  const { advice, index } = await db.forTenant("default").queryPage(options);
  const logged = warn.mock.calls.map((call) => call.arguments[0]);
  assert.deepEqual(logged, [advice]);
  assert.match(advice!, /coordinator index create/);
  assert.match(index, /org/);
});

test("an aggregate is exact", async () => {
  await db.putMany({ a: { c: "no", n: 0.1, m: 2n ** 53n + 1n }, b: { c: "no", n: 0.2 }, c: { c: "se" } });
  assert.deepEqual(await db.aggregate({ prefix: "", by: ["c"], sum: ["n"], min: ["m"], max: ["n"], scan: true }), [
    { values: ["no"], count: 2, sum: { n: 0.3 }, min: { m: 2n ** 53n + 1n }, max: { n: 0.2 } },
    { values: ["se"], count: 1, sum: { n: 0 }, min: { m: null }, max: { n: null } },
  ]);
});

test("an aggregate without groups has one row", async () => {
  const row = { values: [], count: 0, sum: {}, min: {}, max: {} };
  assert.deepEqual(await db.aggregate({ prefix, sum: ["n"], scan: true }), [{ ...row, sum: { n: 0 } }]);
  assert.deepEqual(await db.aggregate({ prefix, scan: true }), [row]);
  assert.deepEqual(await db.aggregate({ prefix, by: ["n"], scan: true }), []);
});

test("a sum of text names its key", async () => {
  await db.put("odd", { n: "1" });
  await assert.rejects(db.aggregate({ prefix: "", sum: ["n"], scan: true }), {
    reason: "NOT_A_NUMBER",
    message: /odd/,
  });
});
