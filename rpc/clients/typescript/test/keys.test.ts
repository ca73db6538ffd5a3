import assert from "node:assert/strict";
import { Readable } from "node:stream";
import test from "node:test";
import { runInNewContext } from "node:vm";
import { BatchError, Client, type Codec, type Value } from "../src/index.js";
import { clocks, cluster, collect } from "./support.js";

const db = cluster.client;
const INVALID = { name: "PairDBError", reason: "INVALID_REQUEST" };
const [MIN, MAX] = [-(2n ** 63n), 2n ** 63n - 1n];

test("any text is a key, a lease's name and an idempotency key", async () => {
  const keys = ["a/b", "50%", "a?b", ".", "..", "a/../b", "//", "a+b c", "a&key=b#c", "%2F", "a;b", "ü😀", "\ufffd"];
  for (const key of keys) {
    await db.put(key, key, { idempotencyKey: key });
    assert.equal((await db.get(key))?.text(), key);
    assert.equal(await db.lease(key, async () => (await db.leaseHolder(key))?.value, { value: key }), key);
    assert.ok((await collect(db.keys({ prefix: key }))).includes(key));
  }
  assert.deepEqual([...(await db.getMany(keys)).keys()], keys);
  assert.deepEqual(new Set(await collect(db.keys())), new Set(keys));
  for (const key of keys) await db.delete(key, { ifPresent: true });
  assert.deepEqual(await collect(db.keys()), []);
});

test("a lone surrogate is rejected everywhere", async () => {
  const bad = "a\ud800";
  const calls = [
    db.get(bad),
    db.put(bad, ""),
    db.put("k", bad),
    db.put("k", "", { idempotencyKey: bad }),
    db.delete(bad),
    db.increment(bad),
    db.update(bad, () => 1),
    db.getMany([bad]),
    db.putMany({ [bad]: 1 }),
    db.commit({ compare: [{ key: bad, absent: true }] }),
    db.keys({ start: bad }).next(),
    db.watch(bad).next(),
    db.mirror(bad),
    db.lease(bad, () => {}),
    db.leaseHolder(bad),
    db.followLease(bad).next(),
  ];
  await Promise.all(calls.map((call) => assert.rejects(call, INVALID)));
});

test("values are bytes, text or JSON", async (t) => {
  clocks(t);
  const stored = async (value: Value) => (await db.put("k", value).then(() => db.get("k")))!;
  assert.deepEqual((await stored(new Uint8Array([9, 0, 255]).subarray(1))).bytes, new Uint8Array([0, 255]));
  assert.equal((await stored("")).text(), "");
  assert.equal((await stored("\ufeffa")).text(), "\ufeffa");
  assert.equal((await stored(null)).json(), null);
  assert.equal((await stored(new Uint8Array(5 << 20))).bytes.length, 5 << 20);
  const value = { ids: [MIN, MAX, 2 ** 53 - 1, 0.1234567890123456, 1e30], text: `"\\" ${MAX} \ud800` };
  assert.deepEqual((await stored(value)).json(), value);
  assert.equal((await stored({ id: MAX })).text(), `{"id":${MAX}}`);
});

test("arguments that would lose data or a safeguard are rejected", async () => {
  const keyed = { idempotencyKey: "i", timeout: 5000 };
  const calls = [
    ...[undefined as never, NaN, new Map(), Promise.resolve(), () => {}].map((value) => db.put("k", value)),
    ...[{ ifVersion: undefined }, { ifVersion: "" }, { ifAbsent: true, ifPresent: true }].map((o) => db.put("k", 1, o)),
    ...[{ ttl: 0 }, { expiresAt: new Date(NaN) }, { timeout: NaN }].map((o) => db.put("k", 1, o)),
    ...["", "a ", "a\nb"].map((idempotencyKey) => db.put("k", 1, { idempotencyKey })),
    ...[0.5, 2 ** 53, MAX + 1n].map((by) => db.increment("k", { by })),
    db.put("", 1),
    db.put("k", { bytes: new Uint8Array(1) }),
    db.lease("l", () => {}, { ttl: Infinity }),
    db.update("k", () => 1, keyed),
    db.putMany({ k: 1 }, keyed),
  ];
  await Promise.all(calls.map((call) => assert.rejects(call, { ...INVALID, outcome: "not_applied" })));
  for (const addresses of [[], "", "ftp://a"]) assert.throws(() => new Client({ addresses }), INVALID);
  assert.throws(() => new Client({ addresses: "http://a", ca: "PEM" }), INVALID);
  assert.throws(() => new Client({ addresses: "a:1", ca: "" }), INVALID);
});

test("conditions and idempotency keys", async () => {
  const { version } = await db.put("k", 1, { ifAbsent: true, idempotencyKey: "i" });
  assert.deepEqual(await db.put("k", 1, { ifAbsent: true, idempotencyKey: "i" }), { version, duplicate: true });
  await assert.rejects(db.put("k", 2, { idempotencyKey: "i" }), { reason: "IDEMPOTENCY_KEY_CONFLICT" });
  await assert.rejects(db.put("k", 2, { ifAbsent: true }), { reason: "CONDITION_NOT_MET", version, attempts: 1 });
  await db.put("k", 2, { ifVersion: version });
  await assert.rejects(db.delete("k", { ifVersion: version }), { reason: "CONDITION_NOT_MET", outcome: "not_applied" });
  await assert.rejects(cluster.connect({ tenant: "nobody" }).get("k"), { reason: "TENANT_NOT_FOUND" });
});

test("expiry", async () => {
  const expiresAt = new Date(Date.now() + 60_000);
  await db.put("k", 1, { expiresAt });
  await db.put("k", 2, { keepTtl: true });
  await db.update("k", () => 3);
  assert.deepEqual((await db.get("k"))?.expiresAt, expiresAt);
  await db.putMany({ many: 1 }, { ttl: 59_500 });
  await db.put("one", 1, { ttl: 60_000 });
  await cluster.advance(61_000);
  assert.deepEqual(await collect(db.keys()), []);
});

test("counters are exact at the ends of 64 bits", async () => {
  assert.equal(await db.increment("high", { initial: MAX - 1n }), MAX);
  assert.equal(await db.increment("low", { by: MIN }), MIN);
  assert.equal((await db.get("high"))?.bigint(), MAX);
  await assert.rejects(db.increment("high"), { reason: "OUT_OF_BOUNDS", outcome: "not_applied" });
  await assert.rejects(db.increment("zero", { by: -1, min: 0 }), { reason: "OUT_OF_BOUNDS" });
});

test("all reads have the time of the write", async () => {
  await db.put("k", "v", { ttl: 3_600_000 });
  const gathered = await Promise.all(Array.from({ length: 20 }, () => db.get("k")));
  const { results } = await db.commit({ then: [{ get: "k" }] });
  const reads = [await db.get("k"), await db.stat("k"), (await db.getMany(["k"])).get("k"), results[0]!.entry];
  for (const found of [...reads, ...gathered]) assert.equal(+found!.expiresAt! - +found!.updatedAt!, 3_600_000);
});

test("listings have metadata", async () => {
  const tenant = await cluster.newTenant();
  await tenant.put("a/1", "v");
  const { version } = await tenant.put("b", "vv");
  const { updatedAt } = (await tenant.get("b"))!;
  assert.deepEqual(await collect(tenant.stats({ delimiter: "/" })), [
    { key: "a/", folder: true, version: "", size: 0, expiresAt: undefined, updatedAt: undefined },
    { key: "b", folder: false, version, size: 2, expiresAt: undefined, updatedAt },
  ]);
  assert.deepEqual(await collect(tenant.range({ after: "a/1", metadata: true })), [await tenant.get("b")]);
  await assert.rejects(tenant.stat(""), { reason: "INVALID_REQUEST" });
});

test("the first page of a listing is small", async () => {
  const tenant = await cluster.newTenant();
  await tenant.putMany(Array.from({ length: 129 }, (_, i) => [`${100 + i}`, i]));
  const keys = tenant.keys();
  await keys.next();
  await tenant.deleteMany(["227", "228"]);
  assert.equal((await collect(keys)).at(-1), "227");
});

test("batches and ranges exceed one request", async (t) => {
  clocks(t);
  const tenant = await cluster.newTenant();
  const keys = Array.from({ length: 1100 }, (_, i) => `k/${1000 + i}`);
  await cluster.loseResponses(3);
  await tenant.putMany(keys.map((key) => [key, key]));
  assert.equal((await tenant.getMany([...keys, "absent"])).size, keys.length);
  assert.deepEqual(
    (await collect(tenant.range({ prefix: "k/" }))).map((item) => item.text()),
    keys,
  );
  assert.deepEqual(await collect(tenant.keys({ end: "k/1005", reverse: true, limit: 2 })), ["k/1004", "k/1003"]);
  assert.deepEqual(await collect(tenant.keys({ limit: 0 })), []);

  const large = new Map(["a", "b", "c", "d"].map((key) => [key, new Uint8Array(3 << 20)]));
  await tenant.putMany(large);
  assert.equal((await tenant.getMany(large.keys())).size, large.size);
});

test("putMany names the keys that have failed", async () => {
  const error = await db.putMany({ "": 1, good: 2 }).catch((error: unknown) => error);
  assert.ok(error instanceof BatchError);
  assert.deepEqual(
    [error.outcome, [...error.failed.keys()], error.failed.get("")?.outcome],
    ["in_doubt", [""], "not_applied"],
  );
  assert.ok(await db.get("good"));
});

test("arguments that the types forbid are rejected at run time", async () => {
  const js: any = db;
  const calls = [
    js.keys("tmp/").next(),
    js.range({ limit: "1" }).next(),
    js.increment("k", -5),
    js.get("k", AbortSignal.abort()),
    js.put("k", 1, { ifAbsent: "false" }),
    js.put("k", 1, { if_version: undefined }),
    js.put("k", 1, {}, { ifAbsent: true }),
    js.delete("k", { ifAbsent: true }),
    js.update("k", () => 1, { ttl: 1000 }),
    js.getMany("ab"),
    js.putMany(["ab"]),
    js.putMany([["k", 1, { ttl: 1000 }]]),
    js.commit({ else: [] }),
    js.commit({ then: [{ put: "k", value: 1, ifAbsent: true }] }),
    js.commit({ then: [{ get: "k", delete: "k" }] }),
    js.commit({ compare: [{ key: "k", absent: false }] }),
    js.transact((tx: any) => tx.put("k", 1, 1000)),
    js.transact((tx: any) => tx.delete("k", { ifPresent: true })),
    js.watch("", () => {}).next(),
    js.mirror("", {}, () => {}),
    js.mirror("", { fromNow: true }),
    js.lease("l", { ttl: 1000 }),
    js.lease("l", () => {}, { wait: 1000 }),
    js.leaseHolder(),
  ];
  await Promise.all(calls.map((call, i) => assert.rejects(call, INVALID, `call ${i}`)));
  for (const options of ["a:1", { address: "a:1" }, { ca: "absent.pem" }, { fetch, ca: "-----BEGIN" }]) {
    assert.throws(() => new Client(options as never), INVALID);
  }
});

test("a value survives, or is rejected", async () => {
  class Account {
    name = "Ada";
    #balance = 1;
    deposit() {
      this.#balance++;
    }
  }
  const lost = [
    new (class extends Account {})(),
    Readable.from(["a"]),
    { async *[Symbol.asyncIterator]() {} },
    new Blob(["a"]),
    new ReadableStream(),
    new Error("a"),
    /a/,
    new (class {})(),
    new Date(NaN),
    [undefined],
  ];
  for (const value of [...lost, Symbol() as never, () => {}]) {
    await assert.rejects(db.put("k", value), INVALID);
    await assert.rejects(db.put("k", { value }), INVALID);
  }
  await db.put("k", { wei: 10n ** 30n + 1n, at: new Date(0), unset: undefined, foreign: runInNewContext("({})") });
  assert.deepEqual((await db.get("k"))?.json(), { wei: 10n ** 30n + 1n, at: new Date(0).toJSON(), foreign: {} });
});

test("a codec converts each value once, on every path", async () => {
  const codec: Codec = { encode: (set) => [...(set as Set<number>)], decode: (item) => new Set(item.json<number[]>()) };
  const client = cluster.connect({ codec });
  const value = new Set([1]);
  await client.put("a", value);
  await client.putMany({ b: value });
  await client.commit({ compare: [{ key: "b", value }], then: [{ put: "c", value }] });
  await client.update("c", (old) => old!.decode<Set<number>>());
  using mirror = await client.mirror("");
  const decoded = [...mirror.values(), ...(await collect(client.range()))].map((item) => item.decode());
  assert.deepEqual(decoded, Array(6).fill(value));
});

test("instances of classes serve as values and as options", async () => {
  class User {
    name = "Ada";
  }
  class Creation {
    get ifAbsent() {
      return true;
    }
  }
  await db.put("k", [new User()], new Creation());
  await assert.rejects(db.put("k", 1, new Creation()), { reason: "CONDITION_NOT_MET" });
  assert.deepEqual((await db.get("k"))?.json(), [{ name: "Ada" }]);
});

test("arguments may change after the call", async () => {
  const [bytes, end] = [Buffer.from("a"), Date.now() + 3_600_000];
  const expiry = { expiresAt: new Date(end) };
  const calls = [
    db.put("a", bytes, expiry),
    db.putMany({ b: bytes }, expiry),
    db.transact((tx) => tx.put("c", bytes, expiry)),
  ];
  bytes.fill(0);
  expiry.expiresAt.setTime(1);
  await Promise.all(calls);
  const stored = [...(await db.getMany(["a", "b", "c"])).values()].map((entry) => [entry.text(), entry.expiresAt]);
  assert.deepEqual(stored, Array(3).fill(["a", new Date(end)]));
});
