import { type Aggregate, aggregate, type AggregateOptions, type CountByOptions, type Group } from "./aggregate.js";
import { checked, checkedDeletion, expect, FIELD_LIST, FUNCTION, ITERABLE, TENANT } from "./arguments.js";
import { deleteMany, type DeleteManyOptions, getMany, putMany, type PutManyOptions } from "./batch.js";
import { brand } from "./brand.js";
import { type Changed, deleteWhere, type DeleteWhereOptions, patchWhere, type PatchWhereOptions } from "./change.js";
import { commit, type Committed, increment, type IncrementOptions, type Program } from "./commit.js";
import { invalid, PairDBError, recordNotKept } from "./errors.js";
import { createIndex, deleteIndex, type Index, type IndexOptions, listIndexes } from "./indexes.js";
import { isData } from "./json.js";
import type { KeyRange } from "./key-range.js";
import { get, list, put, remove, stat, stats } from "./keys.js";
import type { DeleteOptions, KeysOptions, PutOptions, RangeOptions, Stat, Written } from "./keys.js";
import { followLease, type Lease, leaseHolder, type LeaseHolder, type LeaseOptions, withLease } from "./lease.js";
import { Mirror, type MirrorOptions } from "./mirror.js";
import type { CallOptions, ClientOptions, KeyOptions, WriteOptions } from "./options.js";
import { EncodedPatch, type Patch, type Sums } from "./patch.js";
import { query, type QueryOptions, type QueryPage, queryPage, type QueryPageOptions } from "./query.js";
import type { CountOptions } from "./selection.js";
import { createTenant, deleteTenant, getTenant, getTenantLimits, listTenants, setTenantLimits } from "./tenants.js";
import type { CreateTenantOptions, Limits, Tenant, TenantLimits } from "./tenants.js";
import { type Transaction, type TransactOptions, Transactor } from "./transact.js";
import { Transport } from "./transport.js";
import type { Entry, Value } from "./value.js";
import { watch, type WatchOptions, type WatchUpdate } from "./watch.js";
import { type TenantUpdate, watchTenants, type WatchTenantsOptions } from "./watch-tenants.js";

/**
 * A client for one tenant. Share one among all tasks of a process, and reach other tenants with `forTenant`.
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
  static {
    brand(this, "Client");
  }

  readonly #transport: Transport;
  readonly #transactor: Transactor;

  /** Checks the options. The first call connects. */
  constructor(options?: ClientOptions);
  /** @internal */
  constructor(transport: Transport);
  constructor(source: ClientOptions | Transport = {}) {
    if (source instanceof Transport) this.#transport = source;
    else this.#transport = new Transport(withEnvironment(checked("client", source, arguments[1])));
    this.#transactor = new Transactor(this.#transport);
  }

  /**
   * Returns a handle: a client for another tenant with the same connections, token and options. Concurrent calls of all
   * handles share requests. Making a handle sends nothing, and a handle need not be closed.
   */
  forTenant(id: string): Client {
    if (arguments.length > 1) throw invalid("forTenant takes only an id: a handle has the options of its client");
    return new Client(this.#transport.forTenant(expect("the tenant", id, TENANT)));
  }

  /** Returns the entry of a key, or undefined if the key is absent. */
  async get(key: string, options: KeyOptions = {}): Promise<Entry | undefined> {
    return get(this.#transport, key, checked("get", options));
  }

  /** Writes a value: bytes as they are, a string as UTF-8, and plain data as JSON. */
  async put(key: string, value: Value, options: PutOptions = {}): Promise<Written> {
    return put(this.#transport, key, value, checked("put", options, arguments[3]));
  }

  /** Deletes a key. Without a condition, an absent key is no error. */
  async delete(key: string, options: DeleteOptions = {}): Promise<void> {
    return remove(this.#transport, key, checked("delete", options, arguments[2]));
  }

  /**
   * Adds to a counter, and returns the sum. Fails with `NOT_A_NUMBER` if the key has another kind of value.
   * A call with an `idempotencyKey` may be repeated through any client, but not as a step of `commit`.
   */
  async increment(key: string, options: IncrementOptions & WriteOptions = {}): Promise<bigint> {
    const { by, initial, min, max, ttl, ...rest } = checked("increment", options, arguments[2]);
    return increment(this.#transport, { increment: key, by, initial, min, max, ttl }, rest);
  }

  /**
   * Changes some fields of a JSON object, and returns the sums of `add`. All other fields stay, and so does the expiry.
   * Fails with `CONDITION_NOT_MET` if the key is absent without `initial`, or if `where` does not hold, and with
   * `NOT_A_NUMBER` if a value has the wrong type. Nothing changes then.
   *
   * @example
   * await db.patch("stock/7", { where: { left: op({ ">": 0 }) }, add: { left: -1 }, set: { "buyer.name": "Ada" } });
   */
  patch<T = unknown>(key: string, options: Patch<T> & WriteOptions & { returning?: false }): Promise<Sums>;
  /** With `returning`, the result is the new entry, which has no version. */
  patch<T = unknown>(key: string, options: Patch<T> & WriteOptions & { returning: true }): Promise<Entry>;
  async patch(key: string, given: Patch & WriteOptions & { returning?: boolean }): Promise<Sums | Entry> {
    const options = checked("patch", given, arguments[2]);
    const step = new EncodedPatch(expect("the key", key), options, options.returning);
    const { results } = await commit(this.#transport, { then: [step] }, options).catch(withoutStep);
    const { entry, omitted, sums } = results[0]!;
    if (omitted) throw recordNotKept(key);
    return entry ?? sums!;
  }

  /**
   * Applies the edits of `patch` to the keys that a query finds, once to each, and only while it still matches.
   * The keys change in one transaction, of up to 2,500. A call that does not fit fails with `INVALID_REQUEST`, unless
   * repeating it is harmless: it has neither `limit` nor `returning`, and only sets and removes, or sets a field that
   * `where` then rejects. Such a call goes on in portions, each with its own `timeout`. An error keeps the earlier
   * portions, and has their `count`.
   *
   * @example
   * await db.patchWhere({ prefix: "job/", where: { state: "new" }, orderBy: "due", limit: 1, set: { state: "taken" } });
   */
  async patchWhere<T = unknown>(options: PatchWhereOptions<T>): Promise<Changed> {
    return patchWhere(this.#transport, checked("patchWhere", options as PatchWhereOptions, arguments[1]));
  }

  /**
   * Deletes the keys that a query finds, each only while it still matches, as `patchWhere` changes them.
   * Without `limit` and `returning`, the call takes any number of keys.
   */
  async deleteWhere<T = unknown>(options: DeleteWhereOptions<T>): Promise<Changed> {
    return deleteWhere(this.#transport, checked("deleteWhere", options as DeleteWhereOptions, arguments[1]));
  }

  /**
   * Replaces a value with the result of `fn`, keeps its expiry, and returns the new value.
   * If the key changes meanwhile, `fn` runs again, as with `transact`.
   */
  async update<T extends Value>(
    key: string,
    fn: (current: Entry | undefined) => T | Promise<T>,
    options: TransactOptions = {},
  ): Promise<T> {
    expect("fn", fn, FUNCTION);
    return this.transact(async (tx) => {
      const value = await fn(await tx.get(key));
      tx.put(key, value);
      return value;
    }, options);
  }

  /**
   * Reads up to 100,000 keys at one moment. It fails with `INVALID_REQUEST` beyond that, 32 MiB, or what the tenant's
   * rates permit in one request. At another level than quorum, each key is read on its own, and only the first limit
   * applies. The result has no absent keys.
   */
  async getMany(keys: Iterable<string> & object, options: KeyOptions = {}): Promise<Map<string, Entry>> {
    return getMany(this.#transport, keys, checked("get", options));
  }

  /** Writes any number of values, not atomically. Fails with a `BatchError` if some keys have failed. */
  putMany(values: Iterable<readonly [string, Value]>, options?: PutManyOptions): Promise<void>;
  putMany(values: Readonly<Record<string, Value>>, options?: PutManyOptions): Promise<void>;
  async putMany(values: object, options: PutManyOptions = {}): Promise<void> {
    const pairs = isData(values) ? Object.entries(values) : values;
    return putMany(this.#transport, pairs as Iterable<[string, Value]>, checked("putMany", options, arguments[2]));
  }

  /** Deletes any number of keys, not atomically. After an error, some keys may be gone. */
  async deleteMany(keys: Iterable<string> & object, options: DeleteManyOptions = {}): Promise<void> {
    const distinct = new Set(Array.from(expect("keys", keys, ITERABLE), (key) => expect("a key", key)));
    await deleteMany(this.#transport, distinct, checked("deleteMany", options, arguments[2]));
  }

  /**
   * Deletes a range, and returns the number of keys. With a `limit`, the call is the transaction of one step
   * `deleteRange`, and deletes all of its keys or none. Without one, it deletes any number of keys, and is not atomic:
   * keys that are written meanwhile may stay. An error has the `count` of the keys that are certainly gone, and
   * repeating the call finishes the work.
   */
  async deleteRange(range: KeyRange, options: DeleteManyOptions = {}): Promise<number> {
    const bounds = checkedDeletion(range);
    const deletion = checked("deleteRange", options, arguments[2]);
    if (!(bounds.prefix || bounds.start || bounds.end)) throw invalid("deleteRange needs a prefix, a start or an end");
    const { signal, timeout, consistency } = deletion;
    if (!bounds.limit) return deleteMany(this.#transport, this.keys({ ...bounds, signal, timeout }), deletion);
    if (consistency === "all") throw invalid('deleteRange with a limit is a transaction, so its level cannot be "all"');
    const { results } = await commit(this.#transport, { then: [{ deleteRange: bounds }] }, deletion);
    return results[0]!.deleted!;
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
  async commit(program: Program, options: WriteOptions = {}): Promise<Committed> {
    const sent = commit(this.#transport, checked("program", program), checked("commit", options, arguments[2]));
    const { matched, results, duplicate } = await sent;
    return { matched, results, duplicate };
  }

  /**
   * Runs `fn` as a transaction, and returns its result. The changes take effect together, and only if no key that `fn`
   * has read has changed. Otherwise `fn` runs again, so it must have no other effects. An exception discards the
   * changes. A run may see keys at different moments, but then neither its result nor its exception counts.
   * Conflicts that last until the timeout fail the call with `CONTENTION`.
   */
  async transact<T>(fn: (tx: Transaction) => T | Promise<T>, options: TransactOptions = {}): Promise<T> {
    return this.#transactor.transact(expect("fn", fn, FUNCTION), checked("transact", options));
  }

  /**
   * Yields keys with their values in order, and fetches pages as needed. Each page shows one moment.
   * With `metadata`, each entry also has its version and expiry.
   */
  async *range(options: RangeOptions & { metadata?: boolean | undefined } = {}): AsyncGenerator<Entry, void> {
    const { metadata, ...range } = checked("range", options, arguments[1]);
    const { values } = this.#transport;
    const wanted = { values: true, metadata: metadata || range.atomic };
    for await (const row of list(this.#transport, range, wanted)) yield values.entry(row.key, row);
  }

  /** Is like `range`, without the values. */
  async *keys(options: KeysOptions = {}): AsyncGenerator<string, void> {
    const range = checked("keys", options, arguments[1]);
    for await (const { key } of list(this.#transport, range)) yield key;
  }

  /** Is like `keys`, with the version, size and expiry of each key. */
  async *stats(options: Omit<KeysOptions, "atomic"> = {}): AsyncGenerator<Stat, void> {
    yield* stats(this.#transport, checked("stats", options, arguments[1]));
  }

  /** Returns the version, size and expiry of a key at quorum, or `undefined` if the key has no value. */
  async stat(key: string, options: CallOptions = {}): Promise<Stat | undefined> {
    return stat(this.#transport, key, checked("call", options, arguments[2]));
  }

  /**
   * Yields the entries whose JSON values meet all conditions, and fetches pages as needed. Fails with `INDEX_NOT_FOUND`
   * if no index fits. Each page shows one moment, and a key that matches throughout appears exactly once.
   *
   * @example
   * db.query({ prefix: "order/", where: { status: "open", cents: op({ ">=": 5000 }) }, orderBy: "placed", limit: 20 });
   */
  async *query<T = unknown>(options: QueryOptions<T>): AsyncGenerator<Entry, void> {
    yield* query(this.#transport, checked("query", options as QueryOptions, arguments[1]));
  }

  /**
   * Returns the next `limit` entries of a query. Only the last page has fewer, and it may have none.
   * If the timeout ends first, the call fails.
   */
  async queryPage<T = unknown>(options: QueryPageOptions<T>): Promise<QueryPage> {
    return queryPage(this.#transport, checked("queryPage", options as QueryPageOptions, arguments[1]));
  }

  /**
   * Returns how many entries a query finds. That visits them all, and fails rather than count only a part.
   * `timeout` limits the whole count. Without it, a count has ten minutes more than the client's timeout.
   */
  async count<T = unknown>(options: CountOptions<T>): Promise<number> {
    const [total] = await aggregate(this.#transport, checked("count", options as CountOptions, arguments[1]));
    return total!.count;
  }

  /**
   * Returns only the values and the count of each group that `aggregate` has with these fields as `by`.
   *
   * @example
   * await db.countBy({ prefix: "post/", fields: ["author", "month"], scan: true }); // [[["ada", "2026-05"], 3]]
   */
  async countBy<T = unknown>(options: CountByOptions<T>): Promise<Group[]> {
    const { fields, ...rest } = checked("countBy", options as CountByOptions, arguments[1]);
    const groups = await aggregate(this.#transport, { ...rest, by: expect("fields", fields, FIELD_LIST) });
    return groups.map(({ values, count }) => [values, count]);
  }

  /**
   * Counts like `count`, and computes sums, minimums and maximums, which skip null. The groups are in the order of their
   * values. Without `by`, there is exactly one. Fails with `NOT_A_NUMBER` if a sum meets anything else that is no
   * number, and with `INVALID_REQUEST` for more than 10,000 groups, or if a value of `by` is an object or an array.
   *
   * @example
   * await db.aggregate({ prefix: "order/", where: { status: "paid" }, by: ["country"], sum: ["cents"] });
   */
  async aggregate<T = unknown>(options: AggregateOptions<T>): Promise<Aggregate[]> {
    return aggregate(this.#transport, checked("aggregate", options as AggregateOptions, arguments[1]));
  }

  /**
   * Yields the existing keys with a prefix, and then the newest state of each key that changes, at least once.
   * Intermediate states may be skipped. After its first update, the watch outlasts any outage without missing a change.
   * If the cluster cannot tell what has changed, it fails with `CHANGES_MISSED`, unless `relist` is set.
   * Leaving the loop ends the watch.
   */
  async *watch(prefix: string, options: WatchOptions = {}): AsyncGenerator<WatchUpdate, void> {
    yield* watch(this.#transport, prefix, checked("watch", options, arguments[2]));
  }

  /**
   * Is like `watch`, for all tenants that match a pattern. New tenants join by themselves, and idle ones yield nothing.
   * One tenant's failure is an update with `error`. An access token needs a grant for all tenants.
   */
  async *watchTenants(options: WatchTenantsOptions = {}): AsyncGenerator<TenantUpdate, void> {
    yield* watchTenants(this.#transport, checked("watchTenants", options, arguments[1]));
  }

  /** Returns a map that follows the keys with a prefix, once it has them all. They must fit in memory. */
  async mirror(prefix: string, options: MirrorOptions = {}): Promise<Mirror> {
    return Mirror.open(this.#transport, prefix, checked("mirror", options, arguments[2]));
  }

  /**
   * Waits for a lease, renews it while `fn` runs, releases it, and returns the result of `fn`. The function must stop
   * when `lease.signal` aborts. If the lease was lost before `fn` returned, the call fails with `LEASE_LOST`.
   */
  async lease<T>(name: string, fn: (lease: Lease) => T | Promise<T>, options: LeaseOptions = {}): Promise<T> {
    return withLease(this.#transport, expect("the name", name), expect("fn", fn, FUNCTION), checked("lease", options));
  }

  /** Returns who holds a lease, or undefined if nobody does. */
  async leaseHolder(name: string, options: CallOptions = {}): Promise<LeaseHolder | undefined> {
    return leaseHolder(this.#transport, expect("the name", name), checked("call", options));
  }

  /** Yields what `leaseHolder` returns: at once, and after each change. A short tenure may be skipped. */
  async *followLease(name: string, options: CallOptions = {}): AsyncGenerator<LeaseHolder | undefined, void> {
    yield* followLease(this.#transport, expect("the name", name), checked("call", options));
  }

  /**
   * Creates a tenant, or fails with `TENANT_EXISTS`. So does a retry whose first response was lost, because the client
   * cannot tell its own tenant from another's. The outcome is then `in_doubt`.
   */
  async createTenant(id: string, options: CreateTenantOptions = {}): Promise<Tenant> {
    return createTenant(this.#transport, id, checked("createTenant", options, arguments[2]));
  }

  /** Returns a tenant, or undefined if it does not exist. */
  async getTenant(id: string, options: CallOptions = {}): Promise<Tenant | undefined> {
    return getTenant(this.#transport, id, checked("call", options));
  }

  /** Yields all tenants in the order of their ids, and fetches pages as needed. */
  async *listTenants(options: CallOptions = {}): AsyncGenerator<Tenant, void> {
    yield* listTenants(this.#transport, checked("call", options));
  }

  /** Returns the limits of a tenant, and how much it stores. */
  async getTenantLimits(id: string, options: CallOptions = {}): Promise<TenantLimits> {
    return getTenantLimits(this.#transport, id, checked("call", options));
  }

  /** Changes the given limits of a tenant, and keeps the others. 0 is refused: pass `unlimited` or `default`. */
  async setTenantLimits(id: string, limits: Partial<Limits>, options: CallOptions = {}): Promise<TenantLimits> {
    return setTenantLimits(this.#transport, id, checked("limits", limits), checked("call", options, arguments[3]));
  }

  /**
   * Deletes a tenant with all its data, revokes its tokens, and returns warnings about access that remains.
   * Fails with `TENANT_NOT_FOUND` if the tenant does not exist when the call begins. No retry, and no copy of the
   * request from a proxy, deletes a later tenant with the same id. If a response is lost, so are its warnings.
   */
  async deleteTenant(id: string, options: CallOptions = {}): Promise<string[]> {
    return deleteTenant(this.#transport, id, checked("call", options, arguments[2]));
  }

  /**
   * Declares an index unless it exists, and waits until queries can use it. That needs the role `admin`.
   * Without `timeout`, the call waits as long as the build takes. The build outlasts the call.
   *
   * With `unique`, the call also waits until all coordinators know that, and checks the existing keys. Duplicates fail
   * it with `NOT_UNIQUE`, whose message lists the first of them. The index refuses new duplicates even then: change
   * the listed keys, and repeat the call.
   */
  async createIndex(prefix: string, fields: readonly string[], options: IndexOptions = {}): Promise<Index> {
    return createIndex(this.#transport, prefix, fields, checked("createIndex", options, arguments[3]));
  }

  /** Returns the indexes of all tenants, with the progress of each storage node. */
  async listIndexes(options: CallOptions = {}): Promise<Index[]> {
    return listIndexes(this.#transport, checked("call", options));
  }

  /**
   * Deletes the index that `createIndex` has declared with the same arguments, or fails with `INDEX_NOT_FOUND`.
   * With `unique`, the index stays for queries, and only stops refusing duplicates.
   */
  async deleteIndex(prefix: string, fields: readonly string[], options: IndexOptions = {}): Promise<void> {
    return deleteIndex(this.#transport, prefix, fields, checked("deleteIndex", options, arguments[3]));
  }

  /**
   * Ends all calls, watches and mirrors with `CLOSED`, and aborts the signals of leases, which are released when their
   * functions return. A client with none of these does not keep the process alive, even if it is never closed.
   * Closing a client also closes all its handles. Closing a handle ends only what was begun through that handle.
   */
  close(): void {
    this.#transport.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

/** Completes options without addresses. The environment's token must not reach another cluster. */
function withEnvironment(options: ClientOptions): ClientOptions {
  if (options.addresses !== undefined) return options;
  const { tenant = variable("COORDINATOR_TENANT"), ca = variable("COORDINATOR_CA") } = options;
  const { token = process.env.COORDINATOR_TOKEN || undefined } = options;
  return { ...options, addresses: variable("COORDINATOR_HTTP_ADDR") ?? "127.0.0.1:50080", tenant, token, ca };
}

/** Reads an environment variable. An empty one must not select the default, which is another tenant or no TLS. */
function variable(name: string): string | undefined {
  const value = process.env[name];
  if (value === "") throw invalid(`$${name} is empty; give it a value, or unset it`);
  return value;
}

/** Throws the error of a commit's only step, for a caller who has written no steps. */
function withoutStep(error: unknown): never {
  if (!(error instanceof PairDBError)) throw error;
  const message = error.message.replace(/^(step 0|then\[0\]): /, "");
  throw new PairDBError(error.reason, message, { ...error, cause: error.cause });
}
