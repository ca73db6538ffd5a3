// Runs each recipe against a real cluster, with a fault.
import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import test, { after, beforeEach } from "node:test";
import { isDeepStrictEqual } from "node:util";
import type { Client } from "pairdb";
import { startCluster } from "pairdb/testing";
import { book } from "./booking.js";
import { followConfig, setConfig } from "./config.js";
import { eventsOf, nextKey, nextKeyIn, record } from "./days.js";
import { discover, register } from "./discovery.js";
import { fenced, findLeader, lead } from "./leader.js";
import { placeOrder, relay } from "./outbox.js";
import { pay } from "./payments.js";
import { claim, enqueue, finish, setUpQueues } from "./queue.js";
import { type Article, deleteArticle, exportUser, setFavorite, setUp } from "./relations.js";
import { readTogether, report, runningTotals, saveOrder } from "./report.js";
import { addJob, type Job, PER_TENANT, PER_WORKER, Worker } from "./workers.js";

const HOUR = 3_600_000;
const cluster = await startCluster();
const db = cluster.client;
beforeEach(() => cluster.reset());
after(cluster.close);

/** Returns the keys with a prefix, as KEY=VALUE. */
async function stored(prefix: string, tenant = db): Promise<string[]> {
  const all: string[] = [];
  for await (const item of tenant.range({ prefix })) all.push(`${item.key}=${item.text()}`);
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
  await setUpQueues(db);
  await enqueue(db, "mail", "pear");
  const overdue = await claim(db, "mail", -HOUR);
  await cluster.loseResponses(1);
  const job = (await claim(db, "mail", HOUR))!;
  assert.deepEqual([job, job.body, await claim(db, "mail", HOUR)], [overdue, "pear", undefined]);
  await finish(db, job);
  await finish(db, job);
  assert.deepEqual(await stored("queue/"), []);
});

test("the queue gives each job to one worker", async () => {
  await setUpQueues(db);
  await enqueue(db, "other", "x");
  await cluster.stopNode("storage-1");
  await Promise.all(["a", "b", "c"].map((body) => enqueue(db, "mail", body)));
  const jobs = await Promise.all([1, 2, 3, 4].map(() => claim(db, "mail", HOUR)));
  assert.deepEqual(jobs.flatMap((job) => job?.body ?? []).sort(), ["a", "b", "c"]);
});

test("leader", async () => {
  const write = (token: bigint, text: string) => fenced(db, "billing", token, (tx) => tx.put("report", text));
  const lost = { reason: "LEASE_LOST" };
  const firstTerm = lead(db, "billing", "a:80", async (old) => {
    await write(old.token, "a");
    const paused = fenced(db, "billing", old.token, async (tx) => {
      await cluster.advance(60_000); // The first leader is paused before its commit, and its lease expires.
      await lead(db, "billing", "c:80", async () => tx.put("paused", ""));
    });
    await assert.rejects(paused, { ...lost, outcome: "not_applied" });
    await lead(db, "billing", "b:80", async ({ token }) => {
      assert.equal(await findLeader(db, "billing"), "b:80");
      await assert.rejects(write(old.token, "late"), lost);
      await write(token, "b");
    });
    await write(old.token, "late");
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

/** Waits until a tenant has this many keys with a prefix. */
async function untilCount(tenant: Client, prefix: string, count: number): Promise<void> {
  for await (const _ of tenant.watch(prefix)) if ((await stored(prefix, tenant)).length === count) return;
}

/** Runs a worker with two attempts and a short backoff, until the result is disposed. */
function working(doJob: (job: Job) => Promise<unknown>): AsyncDisposable {
  const stop = new AbortController();
  const running = new Worker(db, doJob, { attempts: 2, timeout: HOUR, backoff: 10 }).run(stop.signal);
  return {
    async [Symbol.asyncDispose]() {
      stop.abort();
      await running;
    },
  };
}

test("a worker does the jobs that are due, and sets aside those that keep failing", async () => {
  const acme = await cluster.newTenant("acme");
  await acme.put("job/malformed", "{");
  await acme.transact((tx) => {
    addJob(tx, "works");
    addJob(tx, "fails");
    addJob(tx, "later", HOUR);
  });
  const calls: string[] = [];
  await using _ = working(async (job) => {
    calls.push(`${job.tenant} ${job.body} ${job.attempts}`);
    if (job.body === "fails") throw new Error("crash");
  });
  await untilCount(acme, "job/", 1);
  assert.deepEqual(calls.sort(), ["acme fails 1", "acme fails 2", "acme works 1"]);
  assert.match((await stored("failed/", acme)).join(), /^failed.*"fails".*,failed\/malformed=/);
});

test("a slow tenant leaves room for the jobs of others", async () => {
  const slow = await cluster.newTenant("slow");
  await slow.transact((tx) => {
    for (let i = 0; i < PER_WORKER; i++) addJob(tx, "hangs");
  });
  const events = new EventEmitter();
  const full = once(events, "full");
  const released = once(events, "released");
  let hanging = 0;
  await using _ = working(async (job) => {
    if (job.tenant !== "slow") return;
    if (++hanging === PER_TENANT) events.emit("full");
    await released;
  });
  try {
    await full;
    await db.transact((tx) => addJob(tx, "works"));
    await untilCount(db, "job/", 0);
    assert.equal(hanging, PER_TENANT);
  } finally {
    events.emit("released");
  }
});

test("a job is not written into its tenant's successor", async () => {
  const acme = await cluster.newTenant("acme");
  await acme.transact((tx) => addJob(tx, "old"));
  const events = new EventEmitter();
  const replaced = once(events, "replaced");
  {
    await using _ = working(async () => {
      await db.deleteTenant("acme");
      await db.createTenant("acme");
      events.emit("replaced");
      throw new Error("crash");
    });
    await replaced;
  }
  assert.deepEqual(await stored("", acme), []);
});

test("a worker shares the shards with another, and takes them back when that dies", async () => {
  async function untilHeld(held: boolean) {
    for await (const holder of db.followLease("shard/0")) if (Boolean(holder) === held) return;
  }
  await using _ = working(async () => {});
  await untilHeld(true);
  await db.put("worker/0", "", { ttl: HOUR }); // This name sorts first.
  await untilHeld(false);
  await cluster.advance(HOUR);
  await untilHeld(true);
});

const LARGE = new Uint8Array(2 << 20);

test("readTogether has values beyond one response", async () => {
  await db.putMany({ "a/1": LARGE, "a/2": LARGE, "b/1": LARGE });
  const sizes = (await readTogether(db, "a/", "b/")).map((entries) => entries.map(({ bytes }) => bytes.length));
  assert.deepEqual(sizes, [[LARGE.length, LARGE.length], [LARGE.length]]);
});

test("readTogether takes no value of a later moment", async (t) => {
  await db.putMany({ "a/1": LARGE, "a/2": LARGE, "b/1": LARGE });
  const getMany = db.getMany.bind(db);
  t.mock.method(db, "getMany", async (keys: string[]) => {
    await db.put("b/1", LARGE);
    return getMany(keys);
  });
  await assert.rejects(readTogether(db, "a/", "b/"), { reason: "INVALID_REQUEST", message: /keep changing/ });
});

test("report", async () => {
  await Promise.all([..."01234567"].map((id) => saveOrder(db, id, { status: "open", cents: 10 })));
  await cluster.loseResponses(1);
  for (const _ of [1, 2]) await saveOrder(db, "3", { status: "paid", cents: 12 });
  const want = new Map(Object.entries({ open: 70, paid: 12 }));
  assert.deepEqual(await report(db), want);
  const [orders, totals] = await readTogether(db, "order/", "total/");
  assert.deepEqual([orders?.length, totals?.map((total) => total.json())], [8, [70, 12]]);
  assert.deepEqual(await runningTotals(db), want);
});

test("days", async () => {
  const first = Date.parse("2026-02-28");
  const times = { before: first - 1, first, last: first + 48 * HOUR - 1, after: first + 48 * HOUR };
  for (const [text, at] of Object.entries(times)) await record(db, new Date(at), "1", text);
  const found: string[] = [];
  for await (const event of eventsOf(db, "2026-02-28", "2026-03-01")) found.push(event.text());
  assert.deepEqual(found, ["first", "last"]);
});

test("the next key", async () => {
  const keys = ["k/a", "k/a\x01", "k/b"];
  for (const key of [...keys, "l"]) await db.put(key, "");
  for (const [i, key] of ["k/", ...keys].entries()) {
    assert.equal(await nextKey(db, "k/", key), keys[i]);
    assert.equal(await db.transact((tx) => nextKeyIn(tx, "k/", key)), keys[i]);
  }
});

async function publish(...articles: string[]): Promise<void> {
  await setUp(db);
  await db.putMany(articles.map((title) => [`article/${title}`, { title, favorites: 0 }]));
}

test("relations: the total counts each favourite once", async () => {
  await publish("hello");
  await cluster.loseResponses(3);
  await Promise.all(["ada", "bob", "cy", "ada"].map((user) => setFavorite(db, user, "hello", true)));
  for (const user of ["bob", "bob", "dee"]) await setFavorite(db, user, "hello", false);
  assert.equal((await db.get("article/hello"))?.json<Article>().favorites, 2);
  assert.equal(await db.count({ prefix: "favorite/", where: { article: "hello" } }), 2);
});

test("relations: a deleted article loses its many favourites, and gets no new one", async () => {
  await publish("hello", "other");
  await db.putMany(Array.from({ length: 2600 }, (_, i) => [`favorite/${i}/hello`, { user: `${i}`, article: "hello" }]));
  await setFavorite(db, "ada", "other", true);
  await deleteArticle(db, "hello");
  await assert.rejects(setFavorite(db, "ada", "hello", true), { reason: "CONDITION_NOT_MET" });
  assert.deepEqual(await stored("favorite/"), ['favorite/ada/other={"user":"ada","article":"other"}']);
});

test("relations: an export has only the user's favourites whose articles exist", async () => {
  await publish("hello", "gone", "other");
  await db.put("user/ada", { name: "Ada" });
  for (const article of ["hello", "gone"]) await setFavorite(db, "ada", article, true);
  await setFavorite(db, "adam", "other", true);
  await db.delete("article/gone");
  assert.deepEqual(await exportUser(db, "ada"), { profile: { name: "Ada" }, favorites: ["hello"] });
});
