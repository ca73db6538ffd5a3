// Service discovery: each instance renews a key with a TTL, and callers watch the keys.
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import type { Client } from "pairdb";

/**
 * Announces an instance until `signal` aborts. If the process dies, the announcement expires after `ttl` milliseconds.
 * The name of the service must not contain a slash.
 */
export async function register(db: Client, service: string, address: string, ttl: number, signal: AbortSignal) {
  const key = `service/${service}/${address}`;
  const timeout = ttl / 3;
  while (!signal.aborted) {
    const pause = sleep(ttl / 3, undefined, { signal }).catch(() => {});
    try {
      await db.put(key, "", { ttl, timeout });
    } catch (error) {
      console.warn(`${key} was not renewed: ${error}`); // The next write brings an expired key back.
    }
    await pause;
  }
  await db.delete(key, { timeout }).catch(() => {}); // If the deletion fails, the key expires.
}

/** Yields the sorted addresses of a service: at once, and after each change. */
export async function* discover(db: Client, service: string): AsyncGenerator<string[], void> {
  const prefix = `service/${service}/`;
  const live = new Set<string>();
  let last: Set<string> | undefined;
  for await (const { changes, reset, resync } of db.watch(prefix)) {
    if (reset) live.clear(); // The watch lists all keys anew.
    for (const { key, entry } of changes) {
      if (entry) live.add(key.slice(prefix.length));
      else live.delete(key.slice(prefix.length));
    }
    if (resync || isDeepStrictEqual(live, last)) continue; // The set is incomplete during a resync.
    last = new Set(live);
    yield [...live].sort();
  }
}
