import assert from "node:assert/strict";
import test from "node:test";
import { cluster, proxied } from "./support.js";

const db = cluster.client;

test("getMany is one request, and is refused with too many keys", async () => {
  const { client, seen } = proxied();
  const keys = (length: number) => Array.from({ length }, (_, i) => String(i).padStart(100, "0"));
  assert.deepEqual([(await client.getMany(keys(10_001))).size, seen.length], [0, 1]);
  await assert.rejects(db.getMany(keys(100_001)), { reason: "INVALID_REQUEST", message: /want at most 100000/ });
});

test("getMany refuses too many bytes for one moment", async () => {
  const values = new Map(["a", "b", "c", "d"].map((key) => [key, new Uint8Array(9 << 20)]));
  await db.putMany(values);
  await assert.rejects(db.getMany(values.keys()), { reason: "INVALID_REQUEST", message: /32 MiB/ });
  assert.equal((await db.getMany(values.keys(), { consistency: "all" })).size, values.size);
});

test("getMany refuses what the tenant's rate can never pay", async () => {
  await db.createTenant("slow");
  await db.setTenantLimits("slow", { operationsPerSecond: 5 });
  const tenant = db.forTenant("slow");
  const keys = Array.from({ length: 60 }, (_, i) => String(i));
  await assert.rejects(tenant.getMany(keys), { reason: "INVALID_REQUEST", message: /5 per second; read fewer keys/ });
});

test("tx.getMany reads in one request, and sees the function's own changes", async () => {
  await db.putMany({ a: "1", b: "2", c: "3", d: "4" });
  const { client, seen } = proxied();
  await client.transact(async (tx) => {
    tx.put("b", "own");
    tx.delete("c");
    const found = await tx.getMany(["d", "absent", "a", "b", "c", "a"]);
    await tx.get("a");
    const shown = [...found].map(([key, entry]) => `${key}=${entry.text()}`);
    assert.deepEqual([shown, seen.length], [["d=4", "a=1", "b=own"], 1]);
  });
});

for (const changed of ["present", "absent"]) {
  test(`the function runs again if a key that tx.getMany found ${changed} is written`, async () => {
    await db.put("present", "old");
    let runs = 0;
    await db.transact(async (tx) => {
      await tx.getMany(["present", "absent"]);
      runs++;
      if (runs === 1) await db.put(changed, "new");
      tx.put("out", "");
    });
    assert.equal(runs, 2);
  });
}

test("tx.getMany fetches the values that the response has no room for", async () => {
  const value = new Uint8Array(3 << 20);
  await db.putMany({ a: value, b: value });
  const found = await db.transact((tx) => tx.getMany(["a", "b"]));
  assert.deepEqual([found.get("a")?.bytes.length, found.get("b")?.bytes.length], [value.length, value.length]);
});

test("tx.getMany refuses a key whose value the commit computes", async () => {
  await db.put("doc", {});
  for (const key of ["doc", "n"]) {
    const reading = db.transact(async (tx) => {
      tx.patch("doc", { add: { n: 1 } });
      tx.increment("n");
      await tx.getMany(["other", key]).catch(() => {});
    });
    await assert.rejects(reading, { reason: "INVALID_REQUEST", message: /is read after its/ });
  }
});
