import assert from "node:assert/strict";
import test, { type TestContext } from "node:test";
import { clocks, cluster, proxied, until } from "./support.js";

const never = () => new Promise<never>(() => {});

/** Returns a client with tokens that last 100 s, by a clock that the test moves. Expired ones are rejected. */
function setUp(t: TestContext) {
  const move = clocks(t);
  const start = Date.now();
  const now = () => (Date.now() - start) / 1000;
  const provider = { calls: 0, state: "up" as "up" | "down" | "silent" };
  async function token(): Promise<string> {
    provider.calls++;
    if (provider.state === "silent") await never();
    if (provider.state === "down") throw new Error("the provider is down");
    const claims = Buffer.from(JSON.stringify({ exp: Date.now() / 1000 + 100 })).toString("base64url");
    return `${now()}.${claims}.signature`;
  }

  const issued: number[] = [];
  let connections = new AbortController();
  const client = cluster.connect({
    token,
    timeout: 10_000,
    async fetch(url, init) {
      const at = parseInt(new Headers(init.headers).get("Authorization")!.replace("Bearer ", ""));
      issued.push(at);
      if (now() >= at + 100) return new Response("", { status: 401 });
      return fetch(url, { ...init, signal: connections.signal });
    },
  });
  function cut(): void {
    connections.abort();
    connections = new AbortController();
  }
  t.after(() => {
    client.close();
    cut();
  });
  return { client, provider, move, issued, cut };
}

test("a token is renewed after half of its life, and an idle client sends no expired one", async (t) => {
  const { client, provider, move, issued } = setUp(t);
  for (const seconds of [0, 49, 2, 0, 449]) {
    move(seconds * 1000);
    await client.get("k");
  }
  assert.deepEqual(issued, [0, 0, 51, 51, 500]);
  assert.equal(provider.calls, 3);
});

for (const state of ["down", "silent"] as const) {
  test(`a valid token stays in use while the provider is ${state}`, async (t) => {
    const { client, provider, move, issued } = setUp(t);
    await client.get("k");
    provider.state = state;
    move(60_000);
    for (let i = 0; i < 3; i++) await client.get("k");
    assert.equal(provider.calls, 2);

    provider.state = "up";
    move(5000);
    for (let i = 0; i < 2; i++) await client.get("k");
    assert.deepEqual(issued, [0, 0, 0, 0, 65, 65]);
  });
}

test("a call outlasts a token function that hangs, and an empty token", async () => {
  const answers = [never(), ""];
  const { client, seen } = proxied(undefined, { token: () => answers.shift() ?? "good", timeout: 100 });
  await client.put("k", 1, { timeout: 600_000 });
  assert.equal(seen[0]!.headers.Authorization, "Bearer good");
});

test("a watch and a wait for a lease renew ahead, and outlast the provider", async (t) => {
  const { client, provider, move, issued, cut } = setUp(t);
  const updates = client.watch("", { fromNow: true });
  await updates.next();
  const change = (async () => {
    for await (const { changes } of updates) if (changes[0]) return changes[0].key;
  })();

  let standby;
  async function lead(): Promise<void> {
    standby = client.lease("l", () => client.put("k", 1), { ttl: 600_000 });
    await until(() => issued.length > 1);
    provider.state = "down";
    move(60_000);
    await until(() => provider.calls === 2);

    move(60_000);
    cut();
    await until(() => issued.length > 2);
    move(1000);
    await until(() => provider.calls > 3);
    provider.state = "up";
    move(1000);
  }
  await cluster.client.lease("l", lead, { ttl: 600_000 });
  await standby;
  assert.equal(await change, "k");
});
