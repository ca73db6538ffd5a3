import assert from "node:assert/strict";
import test from "node:test";
import { type Entry, splitKey, type Transaction } from "../src/index.js";
import { Scope } from "../src/scope.js";
import { clocks, cluster } from "./support.js";

const db = cluster.client;
const plusOne = (old: Entry | undefined) => (old?.bigint() ?? 0n) + 1n;

test("a declared transaction runs one branch, or nothing", async () => {
  const program = {
    compare: [{ key: "order", absent: true }],
    then: [
      { put: "order", value: "pear" },
      { increment: "stock", by: -1, initial: 1, min: 0 },
    ],
    otherwise: [{ get: "order" }, { get: "absent" }],
  } as const;
  const first = await db.commit(program);
  assert.deepEqual([first.matched, first.results[1]?.entry?.bigint()], [true, 0n]);
  const second = await db.commit(program);
  assert.deepEqual([second.matched, ...second.results.map(({ entry }) => entry?.text())], [false, "pear", undefined]);
  await db.commit({ compare: [{ key: "order", value: "pear" }], then: [{ delete: "order" }] });
  await assert.rejects(db.commit(program), { reason: "OUT_OF_BOUNDS", step: 1, outcome: "not_applied" });
  assert.equal(await db.get("order"), undefined);
});

test("concurrent updates and increments with lost responses each count once", async () => {
  const [db, other] = [cluster.connect({ timeout: 50_000 }), cluster.connect({ timeout: 50_000 })];
  await cluster.loseResponses(10);
  const calls = Array.from({ length: 20 }, () => [
    db.update("n", plusOne),
    other.update("n", plusOne),
    db.increment("n"),
  ]);
  assert.equal(new Set(await Promise.all(calls.flat())).size, 60);
  assert.equal((await db.get("n"))?.bigint(), 60n);
});

test("no update among 24 rivals fails", async () => {
  const rivals = Array.from({ length: 24 }, () => cluster.connect({ timeout: 120_000 }));
  const sums = await Promise.all(rivals.map((rival) => rival.update("n", plusOne)));
  assert.equal(new Set(sums).size, 24);
});

for (const { limit, run, timeout, want } of [
  { limit: "16 runs", run: 50, timeout: 100_000, want: [100, 200, 400, 800, 800] },
  { limit: "a sixteenth of the time left", run: 1600, timeout: 24_000, want: [1300, 1200, 1100] },
  { limit: "0.1 s after short runs", run: 4, timeout: 100_000, want: [8, 16, 32, 64, 100] },
]) {
  test(`the pause after a conflict grows up to ${limit}`, async (t) => {
    const move = clocks(t);
    const pauses: number[] = [];
    t.mock.method(Math, "random", () => 0);
    const due = performance.now() + timeout;
    const sleep = Scope.prototype.sleep;
    t.mock.method(Scope.prototype, "sleep", async function (this: Scope, delay: number, early?: Promise<void>) {
      // Background work of other tests sleeps too.
      if (performance.now() + this.left === due) pauses.push(delay);
      else await sleep.call(this, delay, early);
    });
    async function overtaken() {
      if (pauses.length < want.length) await db.increment("n");
      move(run);
      return 0;
    }
    await db.update("n", overtaken, { timeout });
    assert.deepEqual(pauses, want);
  });
}

test("a transaction sees its own changes, and an exception discards them", async () => {
  let leaked: Transaction | undefined;
  const failing = db.transact(async (tx) => {
    leaked = tx;
    tx.put("a", "new");
    assert.equal((await tx.get("a"))?.text(), "new");
    tx.delete("a");
    assert.equal(await tx.get("a"), undefined);
    tx.put("b", 1);
    throw new RangeError("no");
  });
  await assert.rejects(failing, RangeError);
  assert.equal(await db.get("b"), undefined);
  assert.throws(() => leaked?.put("b", 1), { reason: "INVALID_REQUEST" });
});

test("an exception from inconsistent reads is not reported", async () => {
  await db.putMany({ a: 1, b: 1 });
  let runs = 0;
  await db.transact(async (tx) => {
    const a = await tx.get("a");
    if (runs++ === 0) await db.putMany({ a: 2, b: 2 });
    assert.equal((await tx.get("b"))?.text(), a?.text());
  });
  assert.equal(runs, 2);
});

test("a failed read ends the transaction, even if nobody awaits it", async () => {
  const careless = db.transact((tx) => {
    void tx.get("");
    tx.put("k", 1);
  });
  await assert.rejects(careless, { reason: "INVALID_REQUEST", outcome: "not_applied" });
});

test("a function that hangs ends with the timeout", async () => {
  const hanging = db.transact(() => new Promise(() => {}), { timeout: 20 });
  await assert.rejects(hanging, { reason: "DEADLINE_EXCEEDED", outcome: "not_applied" });
});

test("endless conflicts end with a certain outcome", async (t) => {
  const move = clocks(t);
  const doomed = db.update("n", () => db.increment("n").finally(() => move(2500)));
  await assert.rejects(doomed, { reason: "CONTENTION", outcome: "not_applied" });
});

test("an invalid key from inconsistent reads is not reported", async () => {
  for (const use of [(tx: Transaction, key: string) => tx.get(key), (tx: Transaction, key: string) => tx.put(key, 1)]) {
    await db.putMany({ head: "a", a: "k" });
    let runs = 0;
    await db.transact(async (tx) => {
      const head = await tx.get("head");
      if (runs++ === 0) await db.putMany({ head: "b", a: "", b: "k" });
      await use(tx, (await tx.get(head!.text()))!.text());
    });
    assert.equal(runs, 2);
    const wrong = db.transact(async (tx) => {
      await Promise.all([tx.get("a"), tx.get("b")]);
      await use(tx, "");
    });
    await assert.rejects(wrong, { reason: "INVALID_REQUEST", outcome: "not_applied" });
  }
});

const claimsNoOutcome = (message: RegExp) => (error: Error) => message.test(error.message) && !("outcome" in error);

test("a value that an applied commit has omitted claims no outcome", async () => {
  await db.put("thread/1", new Uint8Array(100_000));
  await cluster.loseResponses(1);
  const { results } = await db.commit({ then: [{ put: "thread/2", value: "" }, { getRange: { prefix: "thread/" } }] });
  assert.throws(() => results[1]!.entries![0]!.json(), claimsNoOutcome(/did not include/));
});

test("a key whose value a commit has omitted does not look absent", async () => {
  const { version } = await db.put("large", new Uint8Array(100_000));
  await cluster.loseResponses(1);
  const { results } = await db.commit({ then: [{ put: "other", value: "" }, { get: "large" }, { get: "absent" }] });
  assert.deepEqual([results[1]!.omitted, results[1]!.entry?.version, results[2]!.entry], [true, version, undefined]);
  assert.throws(() => results[1]!.entry!.text(), claimsNoOutcome(/did not include the value of "large"/));
});

test("a foreign key in the result of an applied commit claims no outcome", async () => {
  const { results } = await db.commit({ then: [{ put: "a//b", value: "" }, { getRange: {} }] });
  assert.throws(() => splitKey(results[1]!.entries![0]!.key), claimsNoOutcome(/part 2/));
});

test("the use of a transaction after its commit claims no outcome", async () => {
  const ended = await db.transact((tx) => {
    tx.put("a", "");
    return tx;
  });
  assert.throws(() => ended.get("a"), claimsNoOutcome(/already returned/));
});

for (const [want, read] of [
  ['the key "busy/1"', (tx: Transaction) => tx.get("busy/1")],
  ['the keys with the prefix "busy/"', (tx: Transaction) => tx.range({ prefix: "busy/" })],
] as const) {
  test(`CONTENTION names ${want}`, async (t) => {
    const move = clocks(t);
    let runs = 0;
    async function overtaken(tx: Transaction) {
      await tx.get("calm");
      await read(tx);
      await db.increment("busy/1");
      tx.put("out", "");
      runs++;
      if (runs === 2) move(100_000);
    }
    await assert.rejects(db.transact(overtaken, { timeout: 100_000 }), { reason: "CONTENTION", message: RegExp(want) });
  });
}
