// The compiler runs most of this file: each `@ts-expect-error` fails the build unless the next line is refused.
import assert from "node:assert/strict";
import test from "node:test";
import { type Client, op, type Patch, type QueryOptions, type Where } from "../src/index.js";
import { cluster, collect } from "./support.js";

interface Order {
  status: "open" | "paid";
  cents: number;
  placed: Date;
  note?: string;
  address?: { city: string; zip: number | null };
  tags: string[];
  items: { sku: string; count: number; sizes: number[] }[];
  labels: Record<string, boolean>;
  extra: unknown;
  replaces?: Order;
}

const prefix = "order/";

export const accepted: Where<Order>[] = [
  { status: "open", cents: 5n, placed: "2026-05-01T00:00:00Z", note: new Date() },
  { status: op({ in: ["open", "paid"] }), cents: op({ ">": 1, "<": 9n }), note: op({ starts_with: "a" }) },
  { "address.city": "Oslo", "address.zip": op({ "=": null }), address: op({ "!=": null }) },
  { "tags[]": "go", "items[].sku": op({ in: ["a"] }), "labels.gift": true, "extra.any.path": 1 },
  { "replaces.replaces.status": "paid" },
];

export const refused: Where<Order>[] = [
  // @ts-expect-error: The field is misspelt.
  { stauts: "open" },
  // @ts-expect-error: The nested field is misspelt.
  { "address.town": "Oslo" },
  // @ts-expect-error: The elements have no such field.
  { "items[].id": "a" },
  // @ts-expect-error: A path has only one [].
  { "items[].sizes[]": 1 },
  // @ts-expect-error: An array needs [].
  { tags: "go" },
  // @ts-expect-error: The status has no such value.
  { status: "opne" },
  // @ts-expect-error: The field is a number.
  { cents: "5" },
  // @ts-expect-error: Null needs op.
  { "address.zip": null },
  // @ts-expect-error: The operand is checked too.
  { cents: op({ ">": "5" }) },
  // @ts-expect-error: So is each value of a list.
  { status: op({ in: ["open", "lost"] }) },
  // @ts-expect-error: A number has no beginning.
  { cents: op({ starts_with: "5" }) },
];

export const refusedPatches: Patch<Order>[] = [
  // @ts-expect-error: The field is misspelt.
  { set: { stauts: "paid" } },
  // @ts-expect-error: The field is text.
  { set: { "address.city": 1 } },
  // @ts-expect-error: A patch does not reach into an array.
  { set: { "items[].sku": "a" } },
  // @ts-expect-error: The field is required.
  { remove: ["status"] },
  // @ts-expect-error: The field is no number.
  { add: { note: 1 } },
  // @ts-expect-error: The elements are text.
  { append: { tags: 1 } },
  // @ts-expect-error: The field is no array.
  { append: { note: "a" } },
];

export async function refusedCalls(db: Client): Promise<void> {
  // @ts-expect-error: The field is misspelt.
  db.query<Order>({ prefix, orderBy: "plcaed" });
  // @ts-expect-error: The elements of an array give no order.
  await db.queryPage<Order>({ prefix, orderBy: ["status", "tags[]"] });
  // @ts-expect-error: The field is misspelt.
  await db.count<Order>({ prefix, where: { stauts: "open" } });
  // @ts-expect-error: An object is no group.
  await db.countBy<Order>({ prefix, fields: ["address"] });
  // @ts-expect-error: The type has no number at all.
  await db.patch<{ name: string }>("a", { add: { name: 1 } });
  // @ts-expect-error: The field is misspelt.
  await db.transact((tx) => tx.patch<Order>("a", { where: { stauts: "open" }, add: { cents: 1 } }));
}

export async function untypedCalls(db: Client, field: string, options: QueryOptions): Promise<void> {
  let condition = op({ ">": 1, "<": "a" });
  condition = op({ in: [true, null] });
  db.query({ ...options, where: { [field]: condition, other: op({ starts_with: "a" }) }, orderBy: field });
  await db.patch("a", { set: { [field]: {} }, remove: [field], add: { n: 1 }, append: { list: 1 } });
  // @ts-expect-error: An object is no operand, even without a type.
  op({ "=": {} });
}

test("calls with a record's type patch and find the record", async () => {
  const db = cluster.client;
  await db.put("order/1", { status: "open", cents: 1, note: "a", tags: [], items: [] });
  await db.patch<Order>("order/1", {
    where: { status: "open" },
    set: { status: "paid", "address.city": "Oslo" },
    remove: ["note"],
    add: { cents: 1 },
    append: { tags: "go", items: { sku: "pear", count: 1, sizes: [] } },
  });
  const found = await collect(db.query<Order>({ prefix, where: { "items[].sku": "pear" }, scan: true }));
  assert.equal(found.length, 1);
  const groups = await db.countBy<Order>({ prefix, fields: ["tags[]", "address.city", "note"], scan: true });
  assert.deepEqual(groups, [[["go", "Oslo", null], 1]]);
});
