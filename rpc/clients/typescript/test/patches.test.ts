import assert from "node:assert/strict";
import test from "node:test";
import { type Client, op, type Transaction } from "../src/index.js";
import { cluster, collect, proxied, type Seen } from "./support.js";

const db = cluster.client;
const contents = async () => Object.fromEntries((await collect(db.range())).map((item) => [item.key, item.text()]));
const addOne = { add: { n: 1 } };

test("a patch makes all its edits", async () => {
  await db.put("k", '{"left":2,"note":"x","price":1.10}');
  const edits = { set: { "to.city": "Oslo" }, remove: ["note"], append: { rows: { x: null } } };
  assert.deepEqual(await db.patch("k", { where: { left: op({ ">": 0 }) }, add: { left: -1 }, ...edits }), { left: 1 });
  assert.deepEqual(await contents(), { k: '{"left":1,"price":1.10,"rows":[{"x":null}],"to":{"city":"Oslo"}}' });
});

test("the numbers of a patch are exact", async () => {
  await db.put("k", '{"a":9223372036854775807,"b":0.1,"c":1.10}');
  const sums = await db.patch("k", { add: { a: 1, b: 0.2, c: 1, d: -(2n ** 64n) }, set: { e: 2n ** 53n + 1n } });
  assert.deepEqual(sums, { a: 2n ** 63n, b: 0.3, c: 2.1, d: -(2n ** 64n) });
  assert.match((await contents()).k!, /"e":9007199254740993}/);
});

test("the values of a patch do not pass through the codec", async () => {
  await db.put("k", {});
  await cluster.connect({ codec: { encode: () => "no JSON", decode: () => null } }).patch("k", { set: { a: 1 } });
  assert.deepEqual(await contents(), { k: '{"a":1}' });
});

test("a later step reads the patched document", async () => {
  await db.put("k", {});
  const { results } = await db.commit({ then: [{ patch: "k", ...addOne }, { get: "k" }] });
  assert.deepEqual([results[0]!.sums, results[1]!.entry?.text()], [{ n: 1 }, '{"n":1}']);
});

test("a thousand equal patches give one text", async () => {
  const keys = Array.from({ length: 1000 }, (_, i) => `{t}/${i}`);
  const patient = cluster.connect({ timeout: 120_000 });
  await patient.putMany(keys.map((key) => [key, "{}"] as const));
  await Promise.all(keys.map((key) => patient.patch(key, { set: { c: 1, a: 2, b: 3 } })));
  assert.deepEqual(Object.values(await contents()), Array(1000).fill('{"a":2,"b":3,"c":1}'));
});

test("the retry of a patch gets the same sums", async () => {
  await db.put("k", {});
  await cluster.loseResponses(1);
  assert.deepEqual([await db.patch("k", addOne), await contents()], [{ n: 1 }, { k: '{"n":1}' }]);
});

test("a wrong argument of a patch is refused", async () => {
  const wrong: [any, RegExp][] = [
    [{ remove: "note" }, /^remove is/],
    [{ remove: [undefined] }, /^remove is/],
    [{ sett: { a: 1 } }, /the field sett/],
    [{ set: new Map([["a", 1]]) }, /^set is/],
    [{ where: { a: { ">": 0 } } }, /^where: .* op/],
    [{ where: { a: undefined } }, /^where: /],
  ];
  for (const part of ["where", "set", "remove", "add", "append"]) wrong.push([{ [part]: undefined }, /Undefined/]);
  for (const a of [undefined, NaN, [undefined], new Set([1]), () => {}]) {
    wrong.push([{ set: { a } }, /^set: .* "a"/], [{ append: { a } }, /^append: .* "a"/]);
  }
  for (const a of [undefined, null, NaN, Infinity, "1", true, 2 ** 53]) wrong.push([{ add: { a } }, /^add: .* "a"/]);

  for (const [given, message] of wrong) {
    const patch = { ...addOne, ...given };
    const refusal = { reason: "INVALID_REQUEST", message };
    await assert.rejects(db.patch("k", patch), refusal);
    await assert.rejects(db.commit({ then: [{ patch: "k", ...patch }] }), refusal);
    const inFunction = db.transact((tx) => tx.patch("k", patch));
    await assert.rejects(inFunction, refusal);
  }
});

test("other writers and a lost response cause no second run of a function that patches", async () => {
  await db.put("k", {});
  await db.transact(async (tx) => {
    tx.patch("k", addOne);
    await db.patch("k", { add: { n: 10 } });
    await cluster.loseResponses(1);
  });
  assert.deepEqual(await contents(), { k: '{"n":11}' });
});

test("a failed patch ends the transaction", async () => {
  const stored = { off: '{"on":false}', text: '{"on":true,"n":"5"}' };
  await db.putMany(stored);
  const reasons = { absent: "CONDITION_NOT_MET", off: "CONDITION_NOT_MET", text: "NOT_A_NUMBER" };
  for (const [key, reason] of Object.entries(reasons)) {
    let runs = 0;
    const buying = db.transact((tx) => {
      runs++;
      tx.put("order", "pear");
      tx.patch(key, { where: { on: true }, ...addOne });
    });
    await assert.rejects(buying, { reason, key, outcome: "not_applied" });
    assert.deepEqual([runs, await contents()], [1, stored]);
  }
});

test("a read after a patch ends the transaction, even if its error is caught", async () => {
  await db.put("k", {});
  for (const read of [(tx: Transaction) => tx.get("k"), (tx: Transaction) => tx.range({})]) {
    const careless = db.transact(async (tx) => {
      tx.patch("k", addOne);
      await read(tx).catch(() => {});
    });
    await assert.rejects(careless, { reason: "INVALID_REQUEST", message: /after its patch/ });
  }
  assert.deepEqual(await contents(), { k: "{}" });
});

test("a patched key can be read again once it is replaced or deleted", async () => {
  await db.putMany({ put: {}, deleted: {} });
  const listed = await db.transact((tx) => {
    tx.patch("put", addOne);
    tx.patch("deleted", addOne);
    tx.put("put", "new");
    tx.delete("deleted");
    return tx.range({});
  });
  assert.equal(listed.map((item) => item.text()).join(), "new");
});

test("a later change of the arguments does not reach the patch", async () => {
  await db.put("k", {});
  await db.transact((tx) => {
    const row = { n: 1 };
    tx.patch("k", { append: { rows: row } });
    row.n = 2;
  });
  assert.deepEqual(await contents(), { k: '{"rows":[{"n":1}]}' });
});

/** Makes a coordinator refuse a patch. */
function useUnknownKind(request: Seen): void {
  request.body &&= Buffer.from(String(request.body).replaceAll("KIND_PATCH", "KIND_LATER"));
  delete request.headers["Content-Digest"];
}

const CALLS = [
  (client: Client) => client.patch("k", addOne),
  (client: Client) => client.transact((tx) => tx.patch("k", addOne)),
];

test("the refusal of a patch after a lost response stays in doubt", async () => {
  for (const call of CALLS) {
    let patches = 0;
    const { client } = proxied((pass, request) => {
      if (String(request.body).includes("KIND_PATCH")) patches++;
      if (patches > 1) useUnknownKind(request);
      return pass();
    });
    await db.put("k", {});
    await cluster.loseResponses(1);
    await assert.rejects(call(client), { reason: "INVALID_REQUEST", outcome: "in_doubt" });
    assert.deepEqual(await contents(), { k: '{"n":1}' });
  }
});

test("the error of a single patch names no step", async () => {
  const message = /^(?!step|then)/;
  await assert.rejects(db.patch("absent", addOne), { reason: "CONDITION_NOT_MET", message });
  await assert.rejects(db.patch("absent", { set: { a: 1, "a.b": 2 } }), { reason: "INVALID_REQUEST", message });
});

test("a patch without edits changes nothing", async () => {
  const { version } = await db.put("k", { a: 1 });
  assert.deepEqual([await db.patch("k", {}), await db.patch("k", { set: {}, remove: [] })], [{}, {}]);
  assert.equal((await db.get("k"))!.version, version);
});
