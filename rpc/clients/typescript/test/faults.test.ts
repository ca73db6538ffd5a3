import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { createServer } from "node:http";
import test from "node:test";
import { cluster, DEAD, Link, listen, until } from "./support.js";

const db = cluster.client;
const { http } = cluster.addresses;

test("a retry learns the outcome of a lost response", async () => {
  await cluster.stopNode("storage-1");
  await cluster.loseResponses(2);
  assert.equal(await db.increment("n"), 1n);
  await cluster.loseResponses(2);
  await db.put("k", 1, { ifAbsent: true });
});

test("a write that was never sent is not applied", async () => {
  const call = cluster.connect({ addresses: DEAD, timeout: 500 }).put("k", 1);
  await assert.rejects(call, { outcome: "not_applied", temporary: true });
  await assert.rejects(db.put("k", 1, { signal: AbortSignal.abort() }), { reason: "CANCELED", outcome: "not_applied" });
  assert.equal(await db.get("k"), undefined);
});

test("one broken connection leaves a write in doubt, whatever follows", async (t) => {
  const link = await Link.to(t, http);
  link.state = "lossy";
  const call = cluster
    .connect({ addresses: [link.address, DEAD], timeout: 1000 })
    .increment("n", { idempotencyKey: "i" });
  await assert.rejects(call, { outcome: "in_doubt" });
  assert.equal(await db.increment("n", { idempotencyKey: "i" }), 1n);
});

test("a stored rejection ends the doubt", async (t) => {
  const link = await Link.to(t, http);
  link.state = "lossy";
  const call = cluster.connect({ addresses: link.address }).increment("n", { max: 0 });
  const rejected = assert.rejects(call, { reason: "OUT_OF_BOUNDS", outcome: "not_applied", duplicate: true });
  await until(() => link.connections > 1);
  link.state = "up";
  await rejected;
});

test("canceling or closing leaves a write on its way in doubt", async (t) => {
  const link = await Link.to(t, http);
  link.state = "silent";
  const client = cluster.connect({ addresses: link.address });
  const controller = new AbortController();
  const [canceled, closed] = [client.put("k", 1, { signal: controller.signal }), client.put("k", 1)];
  await until(() => link.connections === 2);
  controller.abort("enough");
  await assert.rejects(canceled, { reason: "CANCELED", outcome: "in_doubt", cause: "enough" });
  client.close();
  await assert.rejects(closed, { reason: "CLOSED", outcome: "in_doubt" });
  await assert.rejects(client.put("k", 1), { reason: "CLOSED", outcome: "not_applied" });
});

test("a proxy's page is no result, and its redirect is not followed", async (t) => {
  for (const status of [200, 307, 404, 502]) {
    const proxy = createServer((request, response) => {
      response.writeHead(status, { Location: `http://${http}${request.url}` }).end("<html>");
    });
    const client = cluster.connect({ addresses: await listen(t, proxy), timeout: 300 });
    const writes = [client.put("k", 1), client.delete("k"), client.increment("k"), client.putMany({ k: 1 })];
    await Promise.all([
      assert.rejects(client.get("k")),
      ...writes.map((w) => assert.rejects(w, { outcome: "in_doubt" })),
    ]);
  }
  assert.equal(await db.get("k"), undefined);
});

test("calls avoid a dead and a silent coordinator", async (t) => {
  const silent = await Link.to(t, http);
  silent.state = "silent";
  const client = cluster.connect({ addresses: [DEAD, silent.address, http] });
  for (let n = 1n; n <= 20n; n++) assert.equal(await client.increment("n"), n);
  assert.ok(silent.connections <= 2); // Fetch replaces a connection that it has aborted.
});

test("many calls share few connections and one listener", async (t) => {
  const link = await Link.to(t, http);
  const client = cluster.connect({ addresses: link.address, timeout: 50_000 });
  const { signal } = new AbortController();
  const calls = Array.from({ length: 200 }, () => client.get("k", { signal }));
  assert.equal(getEventListeners(signal, "abort").length, 1);
  await Promise.all(calls);
  assert.ok(link.connections <= 128, `${link.connections} connections`);

  await client.update("k", () => 1, { signal });
  await client.putMany({ k: 1 }, { signal });
  await client.lease("l", () => {}, { signal });
  for await (const _ of client.watch("", { signal })) break;
  (await client.mirror("", { signal })).close();
  await until(() => getEventListeners(signal, "abort").length === 0);
});

test("writes that queue until their deadline are not sent", async (t) => {
  const link = await Link.to(t, http);
  link.state = "silent";
  const client = cluster.connect({ addresses: link.address, timeout: 1000 });
  const errors = await Promise.all(Array.from({ length: 100 }, () => client.put("k", 1).catch((error) => error)));
  assert.ok(errors.slice(64).every((error) => error.outcome === "not_applied"));
});
