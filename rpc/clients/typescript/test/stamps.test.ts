import assert from "node:assert/strict";
import test, { type TestContext } from "node:test";
import { clocks, cluster, proxied, withHeader } from "./support.js";

/** A cluster for tests accepts stamps but offers no time, so a proxy adds the time. */
async function stamping(t: TestContext) {
  const move = clocks(t);
  await cluster.client.put("clock", "", { ttl: 60_000 });
  const offer = { time: (await cluster.client.get("clock"))!.expiresAt!.getTime() - 60_000 };
  const { client, seen } = proxied(async (pass) =>
    offer.time ? withHeader(await pass(), "PairDB-Time-Ms", offer.time) : pass(),
  );
  const stampOf = (call: Promise<unknown>) => call.then(() => Number(seen.at(-1)!.headers["PairDB-Stamp-Ms"] ?? 0));
  return { client, seen, offer, stampOf, move };
}

test("an automatic key has the cluster's time as its stamp, the same in all attempts", async (t) => {
  const { client, seen, offer, stampOf, move } = await stamping(t);
  assert.equal(await stampOf(client.put("k", 1)), 0);
  move(30_000);
  await cluster.loseResponses(2);
  assert.ok((await stampOf(client.increment("k"))) >= offer.time + 30_000);
  const guards = seen.slice(1).map(({ headers }) => `${headers["Idempotency-Key"]} ${headers["PairDB-Stamp-Ms"]}`);
  assert.deepEqual(guards, Array(3).fill(guards[0]));
  assert.equal((await client.get("k"))?.bigint(), 2n);
  assert.ok(await stampOf(client.delete("k")));
  for (const options of [{ idempotencyKey: "i" }, { timeout: 20_001 }, { consistency: "one" }] as const) {
    assert.equal(await stampOf(client.put("k", 1, options)), 0);
  }
});

test("a reading ends with a sleep, after an hour, and with a success that has no time", async (t) => {
  const { client, offer, stampOf, move } = await stamping(t);
  async function withhold() {
    offer.time = 0;
    await client.get("k");
  }
  await client.get("k");
  for (const end of [() => move(2000, 0), () => move(-2000, 0), () => move(3_600_000), withhold]) {
    assert.ok(await stampOf(client.put("k", 1)));
    await end();
    assert.equal(await stampOf(client.put("k", 1)), 0);
  }
});

test("a late stamp ends its call, and stamps pause for ten minutes", async (t) => {
  const { client, offer, stampOf, move } = await stamping(t);
  offer.time -= 200_000;
  await client.get("k");
  offer.time += 200_000;
  await assert.rejects(client.put("k", 1), { reason: "OUTCOME_UNKNOWN", outcome: "in_doubt", attempts: 1 });
  assert.equal(await stampOf(client.put("k", 1)), 0);
  move(600_000);
  await client.get("k");
  assert.ok(await stampOf(client.put("k", 1)));
});

test("without automatic keys, a write in doubt is not repeated", async () => {
  const { client, seen } = proxied(undefined, { idempotent: false });
  const off = { idempotent: false };
  for (const write of [
    () => client.increment("n"),
    () => client.putMany({ k: 1 }),
    () => cluster.client.increment("n", off),
    () => cluster.client.update("k", () => 2, off),
    () => cluster.client.delete("k", off),
  ]) {
    await cluster.loseResponses(1);
    await assert.rejects(write(), { outcome: "in_doubt" });
  }
  assert.ok(seen.every(({ headers }) => !headers["Idempotency-Key"]));
  await cluster.loseResponses(1);
  assert.equal(await client.increment("n", { idempotent: true }), 3n);
});

test("the automatic key of a transaction without a stamp has the tag of a step", async () => {
  const { client, seen } = proxied((pass) => pass());
  await client.increment("n/{7}/{8}");
  await client.commit({ then: [{ deleteRange: { prefix: "n/{9}/" } }] });
  await client.increment("n/{}{7}");
  await client.increment("n/{é}");
  const tags = seen.map(({ headers }) => String(headers["Idempotency-Key"]).slice(36));
  assert.deepEqual(tags, ["{7}", "{9}", "", ""]);
});
