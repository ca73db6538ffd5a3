import assert from "node:assert/strict";
import { cpSync } from "node:fs";
import test from "node:test";
import * as first from "../src/index.js";
import { cluster } from "./support.js";

// Next.js bundles a package once for its pages and once for its route handlers, which then share one client.
const copy = new URL("../second-copy/", import.meta.url);
cpSync(new URL("../src/", import.meta.url), copy, { recursive: true });
const second: typeof first = await import(new URL("index.js", copy).href);
const db = cluster.client;

test("a client takes the operators of another copy of the package", async () => {
  await db.put("user/1", { age: 30 });
  const where = { age: second.op({ ">": 18 }) };
  assert.equal(await db.count({ prefix: "user/", where, scan: true }), 1);
  assert.deepEqual(await db.patch("user/1", { where, add: { age: 1 } }), { age: 31 });
  await assert.rejects(db.count({ prefix: "user/", where: JSON.parse(JSON.stringify(where)), scan: true }), /op/);
});

test("a key takes the tag of another copy", () => {
  assert.equal(first.makeKey(new second.Tag("a"), 1), first.makeKey(new first.Tag("a"), 1));
});

test("instanceof holds across copies, and tells subclasses apart", async () => {
  const error = await db.patch("absent", { set: { a: 1 } }).catch((error) => error);
  const batch = new first.BatchError(new Map([["k", error]]), 1);
  class Own extends second.PairDBError {}
  const classesOf = (value: unknown) => [second.PairDBError, second.BatchError, Own].map((c) => value instanceof c);
  assert.deepEqual(classesOf(error), [true, false, false]);
  assert.deepEqual(classesOf(batch), [true, true, false]);
  assert.deepEqual(classesOf(new Own("INTERNAL", "")), [true, false, true]);
  for (const other of [new Error(), { ...error }, null, "text"]) assert.ok(!classesOf(other).includes(true));
  assert.ok(db instanceof second.Client);
});
