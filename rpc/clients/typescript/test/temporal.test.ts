import assert from "node:assert/strict";
import test from "node:test";
import { type Expiry, makeKey, op } from "../src/index.js";
import { cluster } from "./support.js";

const db = cluster.client;
const refusal = { reason: "INVALID_REQUEST" };
const HOUR = 3_600_000;

const midnight = new Date("2126-05-01T00:00:00Z");
const spellings = [
  Temporal.Instant.from("2126-05-01T00:00:00Z"),
  Temporal.ZonedDateTime.from("2126-05-01T09:00[Asia/Tokyo]"),
  Temporal.PlainDateTime.from("2126-05-01T00:00"),
  Temporal.PlainDate.from("2126-05-01"),
];

/** Writes the key `k` in each way that takes an expiry. */
const writes: ((expiry: Expiry) => Promise<unknown>)[] = [
  (expiry) => db.put("k", 1, expiry),
  (expiry) => db.putMany({ k: 1 }, expiry),
  (expiry) => db.commit({ then: [{ put: "k", value: 1, ...expiry }] }),
  (expiry) => db.transact((tx) => tx.put("k", 1, expiry)),
];

test("each time of Temporal equals the Date of its moment, in a value and in a condition", async () => {
  const times = [midnight, ...spellings];
  await db.putMany(times.map((at, i) => [`t/${i}`, { at }] as const));
  for (const at of times) {
    for (const condition of [at, op({ in: [at] }), op({ ">=": at, "<=": at })]) {
      const count = await db.count<{ at: Temporal.Instant }>({ prefix: "t/", where: { at: condition }, scan: true });
      assert.equal(count, times.length, String(at));
    }
  }
});

test("each time of Temporal gives the key of its moment", () => {
  for (const time of spellings) assert.equal(makeKey(time), makeKey(midnight));
});

test("a time that is finer than a key is refused", () => {
  for (const time of spellings.slice(0, 3)) {
    assert.throws(() => makeKey(time.add({ nanoseconds: 1 })), /whole milliseconds/);
  }
});

test("each time of Temporal is an expiry", async () => {
  const day = Temporal.Now.plainDateISO("UTC").add({ days: 2 });
  const zoned = day.toZonedDateTime("UTC").withTimeZone("Asia/Tokyo");
  for (const expiresAt of [day, day.toPlainDateTime(), zoned, zoned.toInstant()]) {
    for (const write of writes) {
      await db.delete("k");
      await write({ expiresAt });
      assert.equal((await db.get("k"))?.expiresAt?.getTime(), zoned.epochMilliseconds);
    }
  }
});

test("a Duration is a ttl", async () => {
  const ttl = Temporal.Duration.from({ weeks: 1, hours: 2 });
  const counts = [() => db.increment("k", { ttl }), () => db.transact((tx) => tx.increment("k", { ttl }))];
  for (const write of [...writes, ...counts]) {
    await db.delete("k");
    await write({ ttl });
    const { expiresAt, updatedAt } = (await db.get("k"))!;
    assert.equal(Math.round((expiresAt!.getTime() - updatedAt!.getTime()) / HOUR), 7 * 24 + 2);
  }
});

test("a Duration is a timeout, the terms of a lease, and a step of the clock", async () => {
  const minute = Temporal.Duration.from({ minutes: 1 });
  const patient = cluster.connect({ timeout: minute });
  const terms = { ttl: minute, margin: Temporal.Duration.from({ seconds: 1 }), timeout: minute };
  await patient.lease("l", () => patient.put("k", 1, { ttl: minute }), terms);
  await cluster.advance(minute);
  assert.equal(await patient.get("k"), undefined);
  await assert.rejects(
    patient.lease("l", () => {}, { ttl: minute, margin: minute }),
    /margin is 60000/,
  );
});

test("what is no time or no positive duration is refused", async () => {
  const [zero, hour] = [new Temporal.Duration(), Temporal.Duration.from({ hours: 1 })];
  const endless = Temporal.Duration.from({ years: 1e9 });
  for (const ttl of [zero, hour.negated(), endless, spellings[0]] as never[]) {
    await assert.rejects(db.put("k", 1, { ttl }), refusal);
  }
  for (const at of [hour, new Temporal.PlainTime(), new Temporal.PlainDate(10_000, 1, 1)] as never[]) {
    await assert.rejects(db.count({ prefix: "t/", where: { at }, scan: true }), refusal);
    assert.throws(() => makeKey(at), refusal);
  }
});
