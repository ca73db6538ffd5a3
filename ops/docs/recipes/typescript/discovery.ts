// Service discovery: each instance renews a key with a TTL, and callers watch the keys.
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { type Client, keyPrefix, makeKey, splitKey } from "pairdb";

/** Announces an instance until `signal` aborts. If the process dies, that expires after `ttl` milliseconds. */
export async function register(db: Client, service: string, address: string, ttl: number, signal: AbortSignal) {
  const key = makeKey("service", service, address);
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
  const live = new Set<string>();
  let last: Set<string> | undefined;
  for await (const { changes, reset, resync } of db.watch(keyPrefix("service", service), { relist: true })) {
    if (reset) live.clear(); // The watch lists all keys anew.
    for (const { key, entry } of changes) {
      const address = String(splitKey(key).at(-1));
      if (entry) live.add(address);
      else live.delete(address);
    }
    if (resync || isDeepStrictEqual(live, last)) continue; // The set is incomplete during a resync.
    last = new Set(live);
    yield [...live].sort();
  }
}
