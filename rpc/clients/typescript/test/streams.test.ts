import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import test from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { Lease, WatchUpdate } from "../src/index.js";
import { MAX_AHEAD, track } from "../src/watch.js";
import { clocks, cluster, DEAD, Link, listen, proxied, until } from "./support.js";

const db = cluster.client;
const { http } = cluster.addresses;

async function next(watch: AsyncIterator<WatchUpdate>, wanted: (update: WatchUpdate) => unknown): Promise<WatchUpdate> {
  for (;;) {
    const { value } = await watch.next();
    if (wanted(value)) return value;
  }
}

test("a watch lists, and then continues across a broken connection", async (t) => {
  clocks(t);
  const link = await Link.to(t, http);
  await db.put("w/a", "old");
  const controller = new AbortController();
  const watch = cluster.connect({ addresses: link.address }).watch("w/", { signal: controller.signal });
  assert.ok((await next(watch, () => true)).reset);
  await next(watch, (update) => update.resumeToken);
  link.cut();
  await db.delete("w/a");
  assert.ok(!(await next(watch, ({ changes }) => changes.some((c) => c.key === "w/a" && !c.entry))).resync);
  await db.put("w/large", new Uint8Array(5 << 20));
  await next(watch, ({ changes }) => changes.some((c) => c.entry?.bytes.length === 5 << 20));
  controller.abort();
  await assert.rejects(watch.next(), { reason: "CANCELED" });
});

test("a key does not go back in time after a value that was too large for its event", async (t) => {
  clocks(t);
  const watch = db.watch("k");
  await next(watch, (update) => update.resumeToken);
  const witness = await db.mirror("k");
  for (const value of [new Uint8Array(5 << 20), "older", "newer"]) {
    const { version } = await db.put("k", value);
    await until(() => witness.get("k")?.version === version); // The idle watch has been sent the same event.
  }
  witness.close();
  await db.put("k/end", "end");
  const seen: string[] = [];
  await next(watch, ({ changes }) => seen.push(...changes.map((c) => c.entry!.text())) && seen.includes("end"));
  assert.deepEqual(new Set(seen), new Set(["newer", "end"]));
  await watch.return();
});

test("a watch remembers a bounded number of keys that were deleted during their fetch", () => {
  const ahead = new Map<string, boolean>();
  for (let i = 0; i <= MAX_AHEAD; i++) track(ahead, `k${i}`, "1");
  assert.deepEqual([ahead.size, ahead.has("k0"), ahead.has("k1")], [MAX_AHEAD, false, true]);
});

test("a watch forgets an oversized key at its deletion, unless it has shown a later value", () => {
  const ahead = new Map<string, boolean>();
  track(ahead, "gone", "1", undefined);
  track(ahead, "rewritten", "1", "4");
  for (const key of ["gone", "rewritten"]) track(ahead, key, undefined, undefined);
  assert.deepEqual([...ahead.keys()], ["rewritten"]);
});

test("a mirror whose first listing breaks off fails with the timeout", async (t) => {
  const server = createServer((_, response) => {
    response.writeHead(200, { "Content-Type": "text/event-stream" }).write('data: {"resync":true}\n\n');
  });
  const client = cluster.connect({ addresses: await listen(t, server), timeout: 300 });
  await assert.rejects(client.mirror(""), { reason: "DEADLINE_EXCEEDED" });
});

test("a callback that rejects ends its mirror", async () => {
  const mirror = await db.mirror("", { onChange: () => Promise.reject(new RangeError("no")) });
  assert.throws(() => mirror.size, RangeError);
});

test("a watch that cannot begin fails", async () => {
  await assert.rejects(cluster.connect({ addresses: DEAD, timeout: 100 }).mirror(""), { temporary: true });
  await assert.rejects(cluster.connect({ tenant: "nobody" }).watch("").next(), { reason: "TENANT_NOT_FOUND" });
});

test("a watch lists again only if it is asked to", async (t) => {
  const link = await Link.to(t, http);
  await db.put("a", 1);
  using client = cluster.connect({ addresses: link.address });
  const [strict, relisting] = [client.watch(""), client.watch("", { relist: true })];
  const { resumeToken } = await next(strict, (update) => update.resumeToken);
  await next(relisting, (update) => update.resumeToken);

  link.cut();
  await cluster.reset(); // The cluster forgets the keys without deleting them.
  const reset = (watch: AsyncIterator<WatchUpdate>) => next(watch, (update) => update.reset);
  await assert.rejects(reset(strict), { reason: "CHANGES_MISSED" });
  await assert.rejects(reset(client.watch("", { resumeToken })), { reason: "CHANGES_MISSED" });
  await reset(relisting);
});

test("a mirror drops the keys that a resync does not list, in one step", async (t) => {
  const link = await Link.to(t, http);
  await db.putMany({ "m/a": 1, "m/b": 2, other: 3 });
  const states = new Set<string>();
  const client = cluster.connect({ addresses: link.address });
  const mirror = await client.mirror("m/", { onChange: (m) => states.add([...m.keys()].sort().join()) });
  assert.equal(mirror.get("m/b")?.json(), 2);

  link.state = "lossy";
  link.cut();
  await cluster.reset(); // The cluster forgets the keys without deleting them.
  await db.putMany({ "m/b": 2, "m/c": 3 });
  link.state = "up";
  await until(() => mirror.has("m/c"));
  assert.deepEqual([...states], ["m/a,m/b", "m/b,m/c"]);
  mirror.close();
  assert.throws(() => mirror.size, { reason: "CLOSED" });
});

test("a lease is renewed, excludes others, and passes on", async (t) => {
  const move = clocks(t);
  let renewals = 0;
  const { client } = proxied(async (pass, { body }) => {
    if (!body?.includes("fencing_token")) return pass();
    const response = await pass();
    const grant = await response.text();
    if (response.ok) renewals++;
    return new Response(grant, response);
  });
  const holders = db.followLease("l");
  assert.equal((await holders.next()).value, undefined);
  let successor: Promise<bigint> | undefined;
  const work = async ({ token }: Lease) => {
    assert.equal((await holders.next()).value?.token, token);
    for (const n of [1, 2]) {
      await cluster.advance(400_000);
      move(400_000);
      await until(() => renewals >= n);
    }
    successor = db.lease("l", (lease) => lease.token);
    const rival = db.lease("l", () => {}, { wait: false });
    await assert.rejects(rival, { reason: "LEASE_HELD", holder: "first" });
    return token;
  };
  const first = await client.lease("l", work, { holder: "first", ttl: 600_000 });
  assert.ok((await successor!) > first);
  assert.equal(await db.leaseHolder("l"), undefined);
  await holders.return();
});

test("a lease that has expired is lost at its renewal", async () => {
  const work = async ({ signal }: Lease) => {
    await cluster.advance(60_000);
    await sleep(60_000, null, { signal });
  };
  await assert.rejects(db.lease("l", work, { ttl: 1000 }), { reason: "LEASE_LOST" });
});

test("a lease is lost while its renewal hangs", async (t) => {
  const link = await Link.to(t, http);
  const work = async ({ signal }: Lease) => {
    link.state = "silent";
    await once(signal, "abort");
    link.state = "up";
  };
  await assert.rejects(cluster.connect({ addresses: link.address }).lease("l", work, { ttl: 500 }), {
    reason: "LEASE_LOST",
  });
});

test("a lease is lost while the event loop is blocked", async () => {
  const work = ({ check }: Lease) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 500);
    assert.throws(check, { reason: "LEASE_LOST" });
  };
  await assert.rejects(db.lease("l", work, { ttl: 500 }), { reason: "LEASE_LOST" });
});

test("closing the client stops the holder, and releases the lease afterwards", async (t) => {
  clocks(t);
  const client = cluster.connect();
  await client.lease("l", async ({ signal }) => {
    client.close();
    assert.equal(signal.reason.reason, "CLOSED");
    assert.ok(await db.leaseHolder("l"));
  });
  assert.equal(await db.leaseHolder("l"), undefined);
});

test("a lease and a mirror notice that the machine has slept", async (t) => {
  const move = clocks(t);
  const ttl = 3_600_000;
  using mirror = await db.mirror("");
  const checking = ({ check }: Lease) => {
    move(2 * ttl, 0);
    assert.throws(check, { reason: "LEASE_LOST" });
    assert.ok(mirror.age >= ttl);
  };
  const waiting = ({ signal }: Lease) => {
    move(2 * ttl, 0);
    return once(signal, "abort");
  };
  for (const work of [checking, waiting]) await assert.rejects(db.lease("l", work, { ttl }), { reason: "LEASE_LOST" });
});

test("a waiter who gives up does not keep the lease", async (t) => {
  clocks(t);
  const { client } = proxied(async (pass) => {
    const response = await pass();
    client.close();
    return response;
  });
  const waiting = client.lease("l", () => assert.fail(), { ttl: 3_600_000 });
  await assert.rejects(waiting, { reason: "CLOSED", outcome: "in_doubt" });
  await until(async () => !(await db.leaseHolder("l")));
});

test("a waiter asks the same coordinator again, and says how long it has waited", async (t) => {
  const move = clocks(t);
  const { client, seen } = proxied(
    (pass, request) => {
      request.body &&= Buffer.from(String(request.body).replace(/"wait_ms":\d+/, '"wait_ms":1'));
      if (seen.length === 1) move(1000);
      return pass();
    },
    { addresses: "a:1,b:1" },
  );
  let waiter;
  await db.lease("l", async () => {
    waiter = client.lease("l", () => {});
    await until(() => seen.length > 1);
  });
  await waiter;
  assert.equal(seen[1]!.url, seen[0]!.url);
  assert.equal(seen[0]!.headers["PairDB-Waits-Again"], "true");
  assert.ok(Number(seen[1]!.headers["PairDB-Waited-Ms"]) >= 1000);
});

test("a free lease is granted although there is no room for waiters", async () => {
  const full = { error_code: "OVERLOADED", reason: "OVERLOADED", outcome: "not_applied" };
  const { client } = proxied((pass, { body }) =>
    /"wait_ms":[1-9]/.test(String(body)) ? Response.json(full, { status: 503 }) : pass(),
  );
  await client.lease("l", () => {});
});

test("a grant for a request that has lost its terms is not used", async () => {
  const { client, seen } = proxied(async (pass, request) => {
    if (seen.length === 1) request.body = undefined;
    if (seen.length === 2) await cluster.advance(60_000);
    return pass();
  });
  assert.equal((await client.lease("l", () => db.leaseHolder("l"), { holder: "ada" }))?.holder, "ada");
});

test("a mirror outlasts a proxy that has lost its route", async () => {
  const { client, seen } = proxied((pass) => {
    if (seen.length === 1) return new Response("data: {}\n\n", { headers: { "Content-Type": "text/event-stream" } });
    return seen.length === 2 ? new Response("<html>", { status: 404 }) : pass();
  });
  using mirror = await client.mirror("");
  await db.put("k", 1);
  await until(() => mirror.has("k"));
});
