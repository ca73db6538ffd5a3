import assert from "node:assert/strict";
import test, { type TestContext } from "node:test";
import { clocks, cluster, Link, proxied, resolving, until } from "./support.js";

const { http } = cluster.addresses;
const port = Number(http.split(":")[1]);
const [FIRST, SECOND, REFUSING] = ["127.0.0.2", "127.0.0.3", "127.0.0.4"];

/** Returns two coordinators with one name, and their client. */
async function setUp(t: TestContext) {
  const move = clocks(t);
  const records = { localhost: [REFUSING, FIRST, SECOND] };
  const lookups = resolving(t, records);
  const first = await Link.to(t, http, FIRST, port);
  const second = await Link.to(t, http, SECOND, port);
  const client = cluster.connect({ addresses: `localhost:${port}` });
  const reach = (link: Link) => until(async () => (await client.get("k")) ?? link.sent.includes("GET /v1/"));
  return { move, records, lookups, first, second, client, reach };
}

test("each address of a name is a coordinator", async (t) => {
  const { lookups, first, second, reach } = await setUp(t);
  for (const link of [first, second]) {
    await reach(link);
    assert.match(link.sent, /Host: localhost:/);
  }
  assert.deepEqual(lookups, ["localhost"]);
});

test("an address that has failed gets only probes until it responds", async (t) => {
  const { move, first, second, client, reach } = await setUp(t);
  await reach(first);
  await reach(second);
  first.state = "lossy";
  first.sent = "";
  await reach(first);

  first.state = "silent";
  first.sent = "";
  move(10_000);
  await until(async () => (await client.increment("n")) > 10n && first.sent.includes("/health"));
  assert.doesNotMatch(first.sent, /v1/);

  first.state = "up";
  move(10_000);
  await reach(first);
});

test("a client follows its name, passes over a new silent address, and outlasts DNS", async (t) => {
  const { move, records, first, second, client, reach } = await setUp(t);
  records.localhost = [FIRST, REFUSING];
  await reach(first);
  second.state = "silent";
  records.localhost = [FIRST, SECOND];
  move(10_000);
  await until(async () => (await client.increment("n")) > 10n && second.sent.includes("/health"));
  assert.doesNotMatch(second.sent, /v1/);

  second.state = "up";
  records.localhost = [SECOND];
  move(10_000);
  await reach(second);
  records.localhost = [];
  move(10_000);
  for (let i = 0; i < 5; i++) await client.get("later");
  assert.doesNotMatch(first.sent, /later/);
});

test("a custom fetch gets the name", async (t) => {
  const lookups = resolving(t, { localhost: [FIRST, SECOND] });
  const { client, seen } = proxied(undefined, { addresses: "localhost:1" });
  await client.get("k");
  assert.equal(new URL(seen[0]!.url).host, "localhost:1");
  assert.deepEqual(lookups, []);
});
