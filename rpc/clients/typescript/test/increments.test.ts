import assert from "node:assert/strict";
import test from "node:test";
import type { Transaction } from "../src/index.js";
import { cluster, collect } from "./support.js";

const db = cluster.client;
const contents = async () => Object.fromEntries((await collect(db.range())).map((item) => [item.key, item.text()]));

test("an increment in a function conflicts only after a read, and counts once", async () => {
  for (const reads of [false, true]) {
    let runs = 0;
    await db.transact(async (tx) => {
      if (reads) await tx.get("stock");
      tx.increment("stock", { by: -2, min: 0 });
      if (runs++ === 0) await db.put("stock", 10);
      await cluster.loseResponses(1);
    });
    assert.deepEqual([runs, await contents()], [reads ? 2 : 1, { stock: "8" }]);
  }
});

test("a failed bound in a function changes nothing", async () => {
  let runs = 0;
  const buying = db.transact((tx) => {
    runs++;
    tx.put("order", "pear");
    tx.increment("stock", { by: -2, initial: 1, min: 0 });
    tx.increment("stock", { by: 5 });
  });
  await assert.rejects(buying, { reason: "OUT_OF_BOUNDS", outcome: "not_applied", key: "stock", message: /"stock"/ });
  assert.deepEqual([runs, await contents()], [1, {}]);
});

test("the changes of a function apply in order", async () => {
  await db.put("deleted", 100);
  const listed = await db.transact((tx) => {
    tx.put("put", 5);
    tx.delete("deleted");
    for (const key of ["put", "deleted", "twice", "twice", "z/put", "z/deleted"])
      tx.increment(key, { initial: 10, ttl: 3_600_000 });
    tx.put("z/put", 0);
    tx.delete("z/deleted");
    return tx.range({ prefix: "z/" });
  });
  assert.equal(listed.map((item) => item.text()).join(), "0");
  assert.deepEqual(await contents(), { put: "6", deleted: "11", twice: "12", "z/put": "0" });
  const lasting = (await collect(db.stats())).filter((stat) => !stat.expiresAt);
  assert.equal(lasting.map((stat) => stat.key).join(), "put");
});

test("a read after an increment ends the transaction, even if its error is caught", async () => {
  for (const read of [(tx: Transaction) => tx.get("n"), (tx: Transaction) => tx.range({})]) {
    const careless = db.transact(async (tx) => {
      tx.increment("n");
      await read(tx).catch(() => {});
    });
    await assert.rejects(careless, { reason: "INVALID_REQUEST", message: /after its increment/ });
  }
  assert.deepEqual(await contents(), {});
});
