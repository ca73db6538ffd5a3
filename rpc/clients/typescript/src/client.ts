import { getMany, putMany } from "./batch.js";
import { commit, type Committed, type IncrementOptions, type Program } from "./commit.js";
import {
  type DeleteOptions,
  get,
  list,
  put,
  type PutOptions,
  type RangeOptions,
  remove,
  type Written,
} from "./keys.js";
import { followLease, type Lease, leaseHolder, type LeaseHolder, type LeaseOptions, withLease } from "./lease.js";
import { Mirror, type MirrorOptions } from "./mirror.js";
import type { CallOptions, ClientOptions, Expiry, KeyOptions, WriteOptions } from "./options.js";
import { type Transaction, Transactor } from "./transact.js";
import { Transport } from "./transport.js";
import type { Entry, Item, Value } from "./value.js";
import { watch, type WatchOptions, type WatchUpdate } from "./watch.js";

/**
 * A client for one tenant. Share one among all tasks of a process.
 *
 * Calls retry temporary failures until their timeout, at any coordinator, and never apply a write twice.
 * They fail with a `PairDBError`. All durations are in milliseconds.
 *
 * @example
 * const db = new Client({ addresses: ["db1:50080", "db2:50080"], tenant: "shop" });
 * await db.put("user/17", { name: "Ada" }, { ifAbsent: true });
 * const user = (await db.get("user/17"))?.json<User>();
 */
export class Client implements Disposable {
  readonly #transport: Transport;
  readonly #transactor: Transactor;

  /** Checks the options. The first call connects. */
  constructor(options: ClientOptions) {
    this.#transport = new Transport(options);
    this.#transactor = new Transactor(this.#transport);
  }

  /** Returns the entry of a key, or undefined if the key is absent. */
  get(key: string, options: KeyOptions = {}): Promise<Entry | undefined> {
    return get(this.#transport, key, options);
  }

  /** Writes a value: bytes as they are, a string as UTF-8, and anything else as JSON. */
  put(key: string, value: Value, options: PutOptions = {}): Promise<Written> {
    return put(this.#transport, key, value, options);
  }

  /** Deletes a key. Without a condition, an absent key is no error. */
  delete(key: string, options: DeleteOptions = {}): Promise<void> {
    return remove(this.#transport, key, options);
  }

  /** Adds to a counter, and returns the sum. Fails with `NOT_A_NUMBER` if the key has another kind of value. */
  async increment(key: string, options: IncrementOptions & WriteOptions = {}): Promise<bigint> {
    const { results } = await this.commit({ then: [{ ...options, increment: key }] }, options);
    return results[0]!.entry!.bigint();
  }

  /**
   * Replaces a value with the result of `fn`, keeps its expiry, and returns the new value.
   * If the key changes meanwhile, `fn` runs again, as with `transact`.
   */
  update<T extends Value>(
    key: string,
    fn: (current: Item | undefined) => T | Promise<T>,
    options: CallOptions = {},
  ): Promise<T> {
    return this.transact(async (tx) => {
      const value = await fn(await tx.get(key));
      tx.put(key, value);
      return value;
    }, options);
  }

  /** Reads any number of keys in batches, not at one moment. The result has no absent keys. */
  getMany(keys: Iterable<string> & object, options: KeyOptions = {}): Promise<Map<string, Entry>> {
    return getMany(this.#transport, keys, options);
  }

  /** Writes any number of values in batches, not atomically. Fails with a `BatchError` if some keys have failed. */
  putMany(values: Iterable<readonly [string, Value]>, options?: KeyOptions & Expiry): Promise<void>;
  putMany(values: Readonly<Record<string, Value>>, options?: KeyOptions & Expiry): Promise<void>;
  putMany(
    values: Iterable<readonly [string, Value]> | Readonly<Record<string, Value>>,
    options: KeyOptions & Expiry = {},
  ): Promise<void> {
    return putMany(this.#transport, Symbol.iterator in values ? values : Object.entries(values), options);
  }

  /**
   * Runs a declared transaction in one request. A comparison that does not hold is no error.
   *
   * @example
   * const { matched } = await db.commit({
   *   compare: [{ key: "order/17", absent: true }],
   *   then: [{ put: "order/17", value: order }, { increment: "stock/pear", by: -1, min: 0 }],
   * });
   */
  commit(program: Program, options: WriteOptions = {}): Promise<Committed> {
    return commit(this.#transport, program, options);
  }

  /**
   * Runs `fn` as a transaction, and returns its result. The changes take effect together, and only if no key that `fn`
   * has read has changed. Otherwise `fn` runs again, so it must have no other effects. An exception discards the
   * changes. A run may see keys at different moments, but then neither its result nor its exception counts.
   * Conflicts that last until the timeout fail the call with `CONTENTION`.
   */
  transact<T>(fn: (tx: Transaction) => T | Promise<T>, options: CallOptions = {}): Promise<T> {
    return this.#transactor.transact(fn, options);
  }

  /** Yields keys with their values in the order of the keys, and fetches pages as needed. A range is no snapshot. */
  range(options: RangeOptions = {}): AsyncGenerator<Item, void> {
    return list(this.#transport, options, true);
  }

  /** Is like `range`, without the values. */
  async *keys(options: RangeOptions = {}): AsyncGenerator<string, void> {
    for await (const { key } of list(this.#transport, options, false)) yield key;
  }

  /**
   * Yields the existing keys with a prefix, and then the newest state of each key that changes, at least once.
   * Intermediate states may be skipped. After its first update, the watch outlasts any outage without missing a change.
   * Leaving the loop ends the watch.
   */
  watch(prefix: string, options: WatchOptions = {}): AsyncGenerator<WatchUpdate, void> {
    return watch(this.#transport, prefix, options);
  }

  /** Returns a map that follows the keys with a prefix, once it has them all. They must fit in memory. */
  mirror(prefix: string, options: MirrorOptions = {}): Promise<Mirror> {
    return Mirror.open(this.#transport, prefix, options);
  }

  /**
   * Waits for a lease, renews it while `fn` runs, releases it, and returns the result of `fn`. The function must stop
   * when `lease.signal` aborts. If the lease was lost before `fn` returned, the call fails with `LEASE_LOST`.
   */
  lease<T>(name: string, fn: (lease: Lease) => T | Promise<T>, options: LeaseOptions = {}): Promise<T> {
    return withLease(this.#transport, name, fn, options);
  }

  /** Returns who holds a lease, or undefined if nobody does. */
  leaseHolder(name: string, options: CallOptions = {}): Promise<LeaseHolder | undefined> {
    return leaseHolder(this.#transport, name, options);
  }

  /** Yields what `leaseHolder` returns: at once, and after each change. A short tenure may be skipped. */
  followLease(name: string, options: CallOptions = {}): AsyncGenerator<LeaseHolder | undefined, void> {
    return followLease(this.#transport, name, options);
  }

  /**
   * Ends all calls, watches and mirrors with `CLOSED`, and aborts the signals of leases, which are released when their
   * functions return. A client with none of these does not keep the process alive, even if it is never closed.
   */
  close(): void {
    this.#transport.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }
}
