import { PairDBError } from "./errors.js";
import { Instant } from "./instant.js";
import type { CallOptions } from "./options.js";
import type { Scope } from "./scope.js";
import type { Transport } from "./transport.js";
import type { Entry } from "./value.js";
import { watch, type WatchUpdate } from "./watch.js";

export interface MirrorOptions extends CallOptions {
  /** Ends the mirror, even after it was filled. */
  signal?: AbortSignal | undefined;
  /** Is called after the mirror was filled, and after each change. An exception or rejection ends the mirror. */
  onChange?: ((mirror: Mirror) => void) | undefined;
}

/**
 * The keys with a prefix, kept in memory and up to date. While no coordinator is reachable, the mirror keeps its last
 * state, and `age` grows. Once it has ended for good, as when it was closed or its token revoked, reading it throws.
 */
export class Mirror implements Iterable<[string, Entry]>, Disposable {
  readonly #scope: Scope;
  #entries = new Map<string, Entry>();
  /** Collects the keys of a resync, so that readers never see half of them. */
  #listing: Map<string, Entry> | undefined;
  #confirmed: Instant | undefined;
  #failure: { error: unknown } | undefined;

  private constructor(scope: Scope) {
    this.#scope = scope;
  }

  /** @internal */
  static open(transport: Transport, prefix: string, { signal, timeout, onChange }: MirrorOptions): Promise<Mirror> {
    const mirror = new Mirror(transport.scope(signal));
    const stalled = () => new PairDBError("DEADLINE_EXCEEDED", "the listing of the keys has stalled");
    return new Promise((resolve, reject) => {
      function fail(error: unknown) {
        mirror.#failure ??= { error: mirror.#scope.reason ?? error };
        mirror.close();
        reject(mirror.#failure.error);
      }
      async function follow() {
        using scope = mirror.#scope;
        for await (const update of watch(transport, prefix, { signal: scope.newSignal(), timeout, relist: true })) {
          const changed = mirror.#apply(update);
          // A watch that has begun outwaits any outage, but the caller must not wait for the first listing forever.
          scope.expireIn(mirror.age === Infinity ? transport.timeout({ timeout }) : Infinity, stalled);
          if (!changed) continue;
          Promise.resolve(onChange?.(mirror)).catch(fail);
          resolve(mirror);
        }
      }
      follow().catch(fail);
    });
  }

  /** Milliseconds since a coordinator last confirmed the contents. A healthy mirror is confirmed every 15 s. */
  get age(): number {
    return this.#confirmed?.age ?? Infinity;
  }

  get size(): number {
    return this.#current.size;
  }

  /** Returns the entry of a whole key, including the prefix. */
  get(key: string): Entry | undefined {
    return this.#current.get(key);
  }

  has(key: string): boolean {
    return this.#current.has(key);
  }

  keys(): IterableIterator<string> {
    return this.#current.keys();
  }

  values(): IterableIterator<Entry> {
    return this.#current.values();
  }

  [Symbol.iterator](): IterableIterator<[string, Entry]> {
    return this.#current.entries();
  }

  /** Ends the watch, which otherwise keeps the process alive. */
  close(): void {
    this.#scope.abort(new PairDBError("CLOSED", "the mirror is closed"));
  }

  [Symbol.dispose](): void {
    this.close();
  }

  get #current(): Map<string, Entry> {
    if (this.#failure) throw this.#failure.error;
    this.#scope.throwIfAborted();
    return this.#entries;
  }

  /** Applies an update, and reports whether readers see a new state. */
  #apply({ changes, reset, resync }: WatchUpdate): boolean {
    if (reset) this.#listing = new Map();
    const target = this.#listing ?? this.#entries;
    for (const { key, entry } of changes) {
      if (entry) target.set(key, entry);
      else target.delete(key);
    }
    if (resync) return false;
    const changed = changes.length > 0 || target !== this.#entries || !this.#confirmed;
    this.#entries = target;
    this.#listing = undefined;
    this.#confirmed = new Instant();
    return changed;
  }
}
