import assert from "node:assert/strict";
import test from "node:test";
import type { Client, Consistency, Entry, Step } from "../src/index.js";
import { cluster, collect, testdata } from "./support.js";

type Row = { name: string; consistency?: Consistency; calls: Record<string, any>[] };
const { rows } = testdata<{ rows: Row[] }>("calls.json");

async function run(db: Client, row: Row): Promise<void> {
  const own = `${row.name}/`;
  const saved = new Map<string, unknown>();
  const resolve = (value: any) => saved.get(value) ?? value ?? undefined;
  function option([field, value]: [string, any]) {
    const name = field.replace(/_ms$/, "").replace(/_(.)/g, (_, letter) => letter.toUpperCase());
    if (["prefix", "start", "end", "after", "idempotencyKey"].includes(name)) return [name, own + value];
    if (["by", "initial", "min", "max"].includes(name)) return [name, BigInt(value)];
    if (Array.isArray(value)) return [name, value.map((key) => own + key)];
    return [name, name === "expiresAt" ? new Date(value) : resolve(value)];
  }
  for (const [i, { call, key, value, save, want = {}, error, outcome, ...fields }] of row.calls.entries()) {
    const options = Object.fromEntries(Object.entries(fields).map(option));
    const { test, idempotencyKey, puts = [], deletes = [], ...range } = options;
    const show = (items: Entry[]) => items.map((item) => `${item.key.slice(own.length)}=${item.text()}`);
    async function step(only: Step) {
      const found = (await db.commit({ then: [only] }, { idempotencyKey })).results[0]!;
      return { ...found, entries: show(found.entries!), last_key: found.lastKey!.slice(own.length) };
    }
    const calls: Record<string, () => Promise<any>> = {
      delete_many: () => db.deleteMany(options.keys),
      delete_range: async () => ({ deleted: await db.deleteRange(range) }),
      get_range: () => step({ getRange: range }),
      step_delete_range: () => step({ deleteRange: range }),
      compare_range() {
        const named = ({ empty: { absent: true }, not_empty: { present: true } } as const)[test as string];
        return db.commit({ compare: [{ range, ...(named ?? { version: test }) }] });
      },
      tx_range: () =>
        db.transact(async (tx) => {
          for (const key of puts) tx.put(key, "own");
          for (const key of deletes) tx.delete(key);
          return { entries: show(await tx.range(range)) };
        }),
      async get() {
        const entry = await db.get(own + key, options);
        return { value: entry?.text(), version: entry?.version, expires: entry?.expiresAt !== undefined };
      },
      async stat() {
        const stat = await db.stat(own + key, options);
        return { size: stat?.size, version: stat?.version, expires: stat?.expiresAt !== undefined };
      },
      put: () => db.put(own + key, value, options),
      delete: () => db.delete(own + key, options),
      increment: async () => ({ value: String(await db.increment(own + key, options)) }),
      keys: async () => ({ keys: (await collect(db.keys(options))).map((key) => key.slice(own.length)) }),
    };
    const where = `${row.name}, call ${i}`;
    if (error) {
      await assert.rejects(calls[call]!(), { reason: error, ...(outcome && { outcome }) }, where);
      continue;
    }
    const got = await calls[call]!();
    for (const field in want) assert.deepEqual(got[field], resolve(want[field]), `${where}: ${field} is ${got[field]}`);
    if (save) saved.set(`$${save}`, got.version);
  }
}

const clientOf = ({ consistency }: Row) => (consistency ? cluster.connect({ consistency }) : cluster.client);

test("the table of all clients holds for single requests", async () => {
  for (const row of rows) await run(clientOf(row), row);
});

test("the table of all clients holds for gathered calls", async () => {
  await Promise.all(rows.map((row) => run(clientOf(row), row)));
});
