import assert from "node:assert/strict";
import test from "node:test";
import type { Client, TenantUpdate, WatchTenantsOptions } from "../src/index.js";
import { clocks, cluster, Link, proxied, type Seen, until } from "./support.js";

type Updates = AsyncIterator<TenantUpdate>;

const db = cluster.client;
const { http } = cluster.addresses;
/** A value that is too large for the event of a single tenant's watch. */
const LARGE = "x".repeat((2 << 20) + 1);
const NO_UPDATE = { changes: [], reset: false, resync: false, resumeToken: undefined, error: undefined };

async function create(tenant: string, values: Record<string, string> = {}): Promise<Client> {
  await db.createTenant(tenant);
  await db.forTenant(tenant).putMany(values);
  return db.forTenant(tenant);
}

/** Watches the tenants `shop-*` until the test ends. */
function watch(t: test.TestContext, client: Client, options: WatchTenantsOptions = {}): Updates {
  const handle = client.forTenant("default");
  t.after(() => handle.close());
  return handle.watchTenants({ tenants: "shop-*", ...options });
}

/** Returns the next updates, up to the one with which they meet a condition. */
async function take(updates: Updates, enough: (taken: TenantUpdate[]) => unknown): Promise<TenantUpdate[]> {
  const taken: TenantUpdate[] = [];
  do {
    const { value } = await updates.next();
    taken.push(value);
  } while (!enough(taken));
  return taken;
}

const valuesOf = (taken: TenantUpdate[]) =>
  Object.fromEntries(taken.flatMap(({ changes }) => changes).map(({ key, entry }) => [key, entry?.text()]));
const tokensOf = (taken: TenantUpdate[]) =>
  new Map(taken.filter((update) => update.resumeToken).map((update) => [update.tenant, update.resumeToken!]));
const resetsOf = (taken: TenantUpdate[]) => taken.filter((update) => update.reset).map((update) => update.tenant);

const listed = (tenants: number) => (taken: TenantUpdate[]) =>
  tokensOf(taken.filter((update) => !update.resync)).size === tenants;
const has = (key: string) => (taken: TenantUpdate[]) => key in valuesOf(taken);
const failed = (taken: TenantUpdate[]) => taken.at(-1)!.error;
const deleted = (taken: TenantUpdate[]) => taken.at(-1)!.tenantDeleted;

const isWatch = ({ url }: Seen) => url.endsWith("/v1/watch");
const bodiesOf = (seen: Seen[]) => seen.filter(isWatch).map(({ body }) => JSON.parse(String(body)));
const refusal = (status: number, reason: string, message = "") =>
  Response.json({ error_code: reason, reason, message }, { status });

test("a tenant's listing begins with a reset, and keeps to the prefix", async (t) => {
  clocks(t);
  await create("shop-a", { job: "1", other: "2" });
  const taken = await take(watch(t, db, { prefix: "job" }), listed(1));
  const { resumeToken } = taken[0]!;
  const reset = { ...NO_UPDATE, tenant: "shop-a", reset: true, resync: true, resumeToken, tenantDeleted: false };
  assert.deepEqual(taken[0], reset);
  assert.ok(taken.every((update) => update.resumeToken));
  assert.deepEqual([resetsOf(taken), valuesOf(taken)], [["shop-a"], { job: "1" }]);
});

test("a resumed tenant is listed again only if the caller asks", async (t) => {
  clocks(t);
  await create("shop-a", { job: "1" });
  const resumeTokens = tokensOf(await take(watch(t, db), () => true)); // The listing is unfinished.
  await assert.rejects(watch(t, db, { resumeTokens }).next(), { reason: "CHANGES_MISSED" });
  assert.deepEqual(resetsOf(await take(watch(t, db, { resumeTokens, relist: true }), listed(1))), ["shop-a"]);
});

test("a new tenant joins a watch", async (t) => {
  clocks(t);
  await create("shop-a");
  const updates = watch(t, db);
  await take(updates, listed(1));
  await create("shop-b", { k: "new" });
  assert.deepEqual(resetsOf(await take(updates, has("k"))), ["shop-b"]);
});

for (const [form, convert] of Object.entries({ Map: (tokens: any) => new Map(tokens), object: Object.fromEntries })) {
  test(`tokens in the form ${form} resume only their tenants`, async (t) => {
    clocks(t);
    const shop = await create("shop-a", { k: "old" });
    const kept = tokensOf(await take(watch(t, db), listed(1)));
    await shop.put("k", "new");
    await create("shop-b");

    const resumeTokens = convert(kept);
    const taken = await take(watch(t, db, { resumeTokens }), (all) => listed(2)(all) && valuesOf(all).k === "new");
    assert.deepEqual([resetsOf(taken), resumeTokens], [["shop-b"], convert(kept)]);
  });
}

test("the token of the tenant __proto__ is sent", async (t) => {
  const { client, seen } = proxied(() => refusal(403, "FORBIDDEN"));
  const updates = watch(t, client, { resumeTokens: JSON.parse('{"__proto__":"token"}') });
  await assert.rejects(updates.next(), { reason: "FORBIDDEN" });
  assert.deepEqual(Object.entries(bodiesOf(seen)[0].resume_tokens), [["__proto__", "token"]]);
});

test("a watch of tenants continues across a broken connection without a listing", async (t) => {
  clocks(t);
  const link = await Link.to(t, http);
  const shop = await create("shop-a");
  const updates = watch(t, cluster.connect({ addresses: link.address }));
  await take(updates, listed(1));
  link.cut();
  await shop.put("k", "v");
  assert.deepEqual(resetsOf(await take(updates, has("k"))), []);
});

for (const connection of ["open", "broken"]) {
  test(`a tenant's deletion precedes its successor if the connection is ${connection}`, async (t) => {
    clocks(t);
    const link = await Link.to(t, http);
    await create("shop-a");
    const updates = watch(t, cluster.connect({ addresses: link.address }));
    await take(updates, listed(1));
    if (connection === "broken") link.cut();
    await db.deleteTenant("shop-a");
    await create("shop-a", { k: "successor" });

    const before = await take(updates, deleted);
    assert.deepEqual([valuesOf(before), before.at(-1)], [{}, { ...NO_UPDATE, tenant: "shop-a", tenantDeleted: true }]);
    assert.deepEqual(resetsOf(await take(updates, has("k"))), ["shop-a"]);
  });
}

test("a deleted tenant's token is forgotten", async (t) => {
  clocks(t);
  const link = await Link.to(t, http);
  await create("shop-a");
  const updates = watch(t, cluster.connect({ addresses: link.address }));
  await take(updates, listed(1));
  await db.deleteTenant("shop-a");
  await take(updates, deleted);
  link.cut();
  await create("shop-b");
  await take(updates, listed(1));
  assert.deepEqual(link.sent.match(/"resume_tokens":.*?}/g), Array(2).fill('"resume_tokens":{}'));
});

test("shards divide the tenants", async (t) => {
  clocks(t);
  const tenants = ["shop-a", "shop-b", "shop-c", "shop-d", "shop-e", "shop-f"];
  for (const tenant of tenants) await create(tenant);
  const { client, seen } = proxied();
  const taken: TenantUpdate[] = [];
  async function follow(shard: number): Promise<void> {
    for await (const update of client.watchTenants({ tenants: "shop-*", shard, shards: 2 })) taken.push(update);
  }

  const ends = [0, 1].map((shard) => assert.rejects(follow(shard), { reason: "CLOSED" }));
  await until(() => listed(tenants.length)(taken));
  client.close();
  await Promise.all(ends);
  assert.deepEqual(resetsOf(taken).sort(), tenants);
  assert.deepEqual(new Set(bodiesOf(seen).map(({ shard, shards }) => `${shard}/${shards}`)), new Set(["0/2", "1/2"]));
});

test("a listing has a large value that keeps changing", async (t) => {
  clocks(t);
  const shop = await create("shop-a", { k: LARGE });
  const { client } = proxied(async (pass, request) => {
    if (!isWatch(request)) await shop.put("k", LARGE);
    return pass();
  });
  assert.ok(valuesOf(await take(watch(t, client), listed(1))).k === LARGE);
});

test("a tenant's error does not end the watch", async (t) => {
  clocks(t);
  const shop = await create("shop-a");
  const token = tokensOf(await take(watch(t, db), listed(1))).get("shop-a")!;

  // A token of a tenant that the cluster has never had is no deletion.
  const updates = watch(t, db, { resumeTokens: { "shop-never": token } });
  const notice = (await take(updates, failed)).at(-1)!;
  assert.deepEqual(notice, { ...NO_UPDATE, tenant: "shop-never", tenantDeleted: false, error: notice.error });
  assert.equal(notice.error?.name, "PairDBError");
  await shop.put("k", "v");
  await take(updates, has("k"));
});

test("a bad argument of a watch of tenants is named", async () => {
  const cases: [options: object, named: RegExp][] = [
    [{ tenants: "" }, /tenants/],
    [{ tenants: "a*b*" }, /tenants/],
    [{ shard: -1 }, /shard/],
    [{ shard: 2, shards: 2 }, /shard/],
    [{ shards: 0 }, /shards/],
    [{ resumeTokens: "token" }, /resumeTokens/],
    [{ resumeTokens: { default: undefined } }, /resumeTokens/],
    [{ resumeTokens: { default: "?" } }, /token/],
    [{ fromNow: true }, /fromNow/],
  ];
  for (const [options, message] of cases) {
    await assert.rejects(db.watchTenants(options).next(), { reason: "INVALID_REQUEST", message });
  }
});

test("a watch that has begun without any tenant outlasts a proxy that has lost its route", async (t) => {
  clocks(t);
  await create("shop-a", { k: "v" });
  const responses = [
    new Response("data:\n\n", { headers: { "Content-Type": "text/event-stream" } }),
    new Response("404 page not found", { status: 404 }),
  ];
  const { client } = proxied((pass) => responses.shift() ?? pass());
  assert.deepEqual(valuesOf(await take(watch(t, client), listed(1))), { k: "v" });
});
