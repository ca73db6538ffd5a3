// Runs each recipe against a real cluster, with a fault.
import assert from "node:assert/strict";
import test, { after, beforeEach } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { startCluster } from "pairdb/testing";
import { book } from "./booking.js";
import { followConfig, setConfig } from "./config.js";
import { discover, register } from "./discovery.js";
import { deleteUser, saveUser, usersIn } from "./index.js";
import { fenced, findLeader, lead } from "./leader.js";
import { placeOrder, relay } from "./outbox.js";
import { pay } from "./payments.js";
import { claim, enqueue, finish } from "./queue.js";

const HOUR = 3_600_000;
const cluster = await startCluster();
const db = cluster.client;
beforeEach(() => cluster.reset());
after(cluster.close);

/** Returns the keys with a prefix, as KEY=VALUE. */
async function stored(prefix: string): Promise<string[]> {
  const all: string[] = [];
  for await (const item of db.range({ prefix })) all.push(`${item.key}=${item.text()}`);
  return all;
}

test("payments", async () => {
  const send = (id: string, cents: number) => pay(db, id, { payer: "ada", payee: "bob", cents });
  await db.put("balance/ada", 100);
  await cluster.loseResponses(1);
  assert.equal(await send("1", 30), "paid");
  await cluster.advance(25 * HOUR);
  assert.equal(await send("1", 30), "paid");
  await assert.rejects(send("1", 31), /another payment/);
  await assert.rejects(send("2", -1), /more than 0/);
  assert.equal(await send("2", 80), "declined");
  await db.increment("balance/ada", { by: 10 });
  assert.equal(await send("2", 80), "declined");
  assert.deepEqual(await stored("balance/"), ["balance/ada=80", "balance/bob=30"]);
});

test("index", async () => {
  const move = (city: string) => saveUser(db, "1", { name: "Ada", city });
  await move("Rome");
  await saveUser(db, "2", { name: "Bob", city: "Biel/Bienne" });
  await cluster.stopNode("storage-1");
  await Promise.all(["City 0", "City 1", "City 2"].map(move));
  await cluster.loseResponses(1);
  await move("Biel");
  await move("Biel");
  assert.deepEqual(await stored("user-by-city/"), ["user-by-city/Biel%2FBienne/2=", "user-by-city/Biel/1="]);
  await deleteUser(db, "2");
  assert.deepEqual(await stored("user-by-city/"), ["user-by-city/Biel/1="]);

  await db.put("user-by-city/Rome/1", ""); // A listing can see such an entry during a move.
  assert.deepEqual(await usersIn(db, "Biel"), new Map([["1", { name: "Ada", city: "Biel" }]]));
  for (const city of ["Rome", "Oslo"]) assert.deepEqual(await usersIn(db, city), new Map());
});

test("outbox", async () => {
  await cluster.loseResponses(1);
  await placeOrder(db, "5", "pear");
  await cluster.stopNode("storage-1");
  const published: string[] = [];
  async function publish(id: string, event: string) {
    published.push(`${id}=${event}`);
    if (published.length === 1) return placeOrder(db, "3", "plum"); // The later event has the lower name.
    if (published.length !== 3) throw new Error("crash");
    await placeOrder(db, "5", "pear");
    await placeOrder(db, "9", "fig");
  }
  await assert.rejects(relay(db, publish), /crash/);
  await assert.rejects(relay(db, publish), /crash/);
  assert.deepEqual(published, ["5=pear", "3=plum", "3=plum", "9=fig"]);
  assert.deepEqual(await stored("outbox/"), ["outbox/9=fig"]);
});

test("the outbox relays a large event and its replacement", async () => {
  await placeOrder(db, "1", "x".repeat(2 ** 20));
  const sizes: number[] = [];
  async function publish(id: string, event: string) {
    sizes.push(event.length);
    if (sizes.length > 1) throw new Error("stop");
    await db.put(`outbox/${id}`, "pear");
  }
  await assert.rejects(relay(db, publish), /stop/);
  assert.deepEqual(sizes, [2 ** 20, "pear".length]);
});

test("a large value cannot be read and deleted in one commit", async () => {
  await db.put("large", "x".repeat(2 ** 20));
  const atOnce = db.commit({ then: [{ get: "large" }, { delete: "large" }] });
  await assert.rejects(atOnce, { reason: "INVALID_REQUEST", outcome: "not_applied" });
});

test("the queue keeps the job of a dead worker", async () => {
  const large = "x".repeat(2 ** 20);
  await cluster.loseResponses(1);
  await enqueue(db, "mail", large);
  assert.ok((await claim(db, "mail", -HOUR))?.body === large); // This claim is already overdue.
  assert.ok((await claim(db, "mail", HOUR))?.body === large);
  assert.equal(await claim(db, "mail", HOUR), undefined);
  await finish(db, "mail", "0");
  await finish(db, "mail", "0");
  assert.deepEqual(await stored("queue/"), ["queue/mail/count=1", 'queue/mail/progress={"next":1,"claims":{}}']);
});

test("the queue drops deleted jobs", async () => {
  for (const body of ["claimed", "waiting", "kept", "last"]) await enqueue(db, "mail", body);
  await claim(db, "mail", -HOUR);
  for (const id of [0, 1, 3]) await db.delete(`queue/mail/job/${id}`);
  assert.deepEqual(await claim(db, "mail", HOUR), { id: "2", body: "kept" });
  assert.equal(await claim(db, "mail", HOUR), undefined);
  await finish(db, "mail", "2");
  assert.deepEqual(await stored("queue/"), ["queue/mail/count=4", 'queue/mail/progress={"next":4,"claims":{}}']);
});

test("the queue gives each job to one worker", async () => {
  await cluster.stopNode("storage-1");
  await Promise.all(["a", "b", "c"].map((body) => enqueue(db, "mail", body)));
  const jobs = await Promise.all([1, 2, 3, 4].map(() => claim(db, "mail", HOUR)));
  assert.deepEqual(jobs.flatMap((job) => job?.body ?? []).sort(), ["a", "b", "c"]);
});

test("leader", async () => {
  const report = (token: bigint, text: string) => fenced(db, "billing", token, (tx) => tx.put("report", text));
  const lost = { reason: "LEASE_LOST" };
  const firstTerm = lead(db, "billing", "a:80", async (old) => {
    await report(old.token, "a");
    const paused = fenced(db, "billing", old.token, async (tx) => {
      await cluster.advance(60_000); // The first leader is paused before its commit, and its lease expires.
      await lead(db, "billing", "c:80", async () => tx.put("paused", ""));
    });
    await assert.rejects(paused, { ...lost, outcome: "not_applied" });
    await lead(db, "billing", "b:80", async ({ token }) => {
      assert.equal(await findLeader(db, "billing"), "b:80");
      await assert.rejects(report(old.token, "late"), lost);
      await report(token, "b");
    });
    await report(old.token, "late");
  });
  await assert.rejects(firstTerm, lost);
  assert.deepEqual(await stored(""), ["report=b"]);
  assert.equal(await findLeader(db, "billing"), undefined);
});

test("discovery", async (t) => {
  const lists = discover(db, "api");
  const stop = new AbortController();
  t.after(() => stop.abort());
  async function until(...want: string[]) {
    while (!isDeepStrictEqual((await lists.next()).value, want));
  }
  assert.deepEqual((await lists.next()).value, []);
  await db.put("service/api/dead:80", "", { ttl: HOUR });
  await cluster.loseResponses(1);
  const instance = register(db, "api", "live:80", 2000, stop.signal);
  await until("dead:80", "live:80");
  await cluster.advance(HOUR); // Both keys expire, and only the live instance returns.
  await until("live:80");
  stop.abort();
  await instance;
  await until();
  await lists.return();
});

test("config", async () => {
  const configs = followConfig(db);
  assert.deepEqual((await configs.next()).value, { max_items: 10, banner: "" });
  await cluster.stopNode("storage-1");
  await assert.rejects(setConfig(db, { max_items: 0, banner: "" }), /max_items/);
  await db.put("config/shop", { max_items: 0 });
  await db.put("config/shop2", { max_items: 2 });
  await setConfig(db, { max_items: 5, banner: "Sale" });
  assert.deepEqual((await configs.next()).value, { max_items: 5, banner: "Sale" });
  await db.delete("config/shop");
  assert.deepEqual((await configs.next()).value, { max_items: 10, banner: "" });
  await configs.return();
});

test("booking", async () => {
  const patient = cluster.connect({ timeout: 60_000 });
  const blue = (id: string, start: number, end: number) => book(patient, "blue", { id, start, end });
  const booked = await Promise.all(Array.from({ length: 64 }, (_, i) => blue(`${i}`, 100 + i, 200 + i)));
  assert.equal(booked.filter(Boolean).length, 1);
  assert.equal((await stored("booking/")).length, 1);
  await cluster.loseResponses(1);
  assert.ok((await blue("a", 10, 20)) && (await blue("a", 10, 20)));
  assert.deepEqual([await blue("b", 10, 20), await blue("b", 19, 21), await blue("b", 0, 11)], [false, false, false]);
  assert.ok((await blue("b", 20, 30)) && (await blue("c", 0, 10)));
});
