// A range of days, and the next key: a time in a key sorts by value, so other keys can bound a listing.
import { type Client, type Entry, makeKey, type Transaction } from "pairdb";

const DAY = 86_400_000;

/** Stores an event. The id tells apart the events of one millisecond. */
export async function record(db: Client, at: Date, id: string, text: string): Promise<void> {
  await db.put(makeKey("event", at, id), text);
}

/** Lists the events from the first day to the last, both included. The days are those of UTC, such as "2026-03-01". */
export function eventsOf(db: Client, first: string, last: string): AsyncIterable<Entry> {
  const start = new Date(first);
  const end = new Date(Date.parse(last) + DAY);
  return db.range({ start: makeKey("event", start), end: makeKey("event", end) });
}

/** Returns the first key with the prefix that follows `key`, or undefined. */
export async function nextKey(db: Client, prefix: string, key: string): Promise<string | undefined> {
  for await (const found of db.keys({ prefix, after: key, limit: 1 })) return found;
  return undefined;
}

/** Does the same in a transaction, whose ranges have no option `after`. */
export async function nextKeyIn(tx: Transaction, prefix: string, key: string): Promise<string | undefined> {
  const [found] = await tx.range({ prefix, start: key + "\x01", limit: 1 });
  return found?.key;
}
