// A report: an atomic listing reads a range at one moment, and running totals take over when the range is too large.
import { type Client, type Entry, keyPrefix, makeKey, splitKey } from "pairdb";

export type Order = { status: string; cents: number };

/** Adds up the orders by status, as they were at one moment. Fails with `INVALID_REQUEST` beyond 10,000 orders. */
export async function report(db: Client): Promise<Map<string, number>> {
  const totals = new Map<string, number>();
  for await (const item of db.range({ prefix: keyPrefix("order"), atomic: true })) {
    const { status, cents } = item.json<Order>();
    totals.set(status, (totals.get(status) ?? 0) + cents);
  }
  return totals;
}

/** Returns the entries of several prefixes, as they were at one moment. */
export async function readTogether(db: Client, ...prefixes: string[]): Promise<Entry[][]> {
  const { results } = await db.commit({ then: prefixes.map((prefix) => ({ getRange: { prefix } })) });
  return results.map((result) => result.entries!);
}

/** Creates or replaces an order, and updates the running totals. After an error, the call can be repeated. */
export function saveOrder(db: Client, id: string, order: Order): Promise<void> {
  return db.transact(async (tx) => {
    const old = (await tx.get(makeKey("order", id)))?.json<Order>();
    if (old) tx.increment(makeKey("total", old.status), { by: -old.cents });
    tx.increment(makeKey("total", order.status), { by: order.cents });
    tx.put(makeKey("order", id), order);
  });
}

/** Returns the same as `report` for any number of orders, and 0 for a status that no order has any more. */
export async function runningTotals(db: Client): Promise<Map<string, number>> {
  const totals = new Map<string, number>();
  for await (const item of db.range({ prefix: keyPrefix("total"), atomic: true })) {
    totals.set(String(splitKey(item.key).at(-1)), item.json());
  }
  return totals;
}
