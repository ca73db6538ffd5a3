import { checked, expect, ITERABLE } from "./arguments.js";
import {
  commit,
  type Committed,
  type Comparison,
  type IncrementOptions,
  type Program,
  type RangeEntry,
  type Step,
} from "./commit.js";
import { amend, hasReason, invalid, PairDBError } from "./errors.js";
import type { KeyRange } from "./key-range.js";
import { get, order } from "./keys.js";
import type { CallOptions, Expiry, Idempotence } from "./options.js";
import { EncodedPatch, type Patch } from "./patch.js";
import { backoff, type Scope } from "./scope.js";
import { Semaphore } from "./semaphore.js";
import { slackOf, type Transport } from "./transport.js";
import type { Entry, Value, Values } from "./value.js";

export type TransactOptions = CallOptions & Idempotence;

/** Milliseconds for which a transaction may keep others waiting, because its function may be stuck. */
const MAX_TURN = 1000;

/** How many runs may find that a range is too large to be read beside its writers. Each downloads the range again. */
const MAX_OVERTAKEN = 3;

/** One run of the function of `Client.transact`. */
export interface Transaction {
  /** Reads a key, including this run's own changes. An error ends the transaction even if the function catches it. */
  get(key: string): Promise<Entry | undefined>;
  /**
   * Reads keys as `get` of each would, but with one request. The result has no absent keys. Values beyond the 4 MiB of
   * one response are fetched separately. A transaction has at most 2,500 keys.
   */
  getMany(keys: Iterable<string> & object): Promise<Map<string, Entry>>;
  /**
   * Reads a range as `get` reads a key. The transaction commits only if no key has entered, left or changed in the
   * listed part of the range. Values beyond the 4 MiB of one response are fetched separately. If they have changed by
   * then in three runs, `transact` fails with `INVALID_REQUEST`.
   */
  range(range: KeyRange): Promise<Entry[]>;
  /** Commits only while the lease has this fencing token. Otherwise this call and `transact` fail with `LEASE_LOST`. */
  requireLease(name: string, fencingToken: bigint): Promise<void>;
  /** Writes a value at the commit. Without `expiry`, a key that this run has used before keeps its expiry. */
  put(key: string, value: Value, expiry?: Expiry): void;
  /** Deletes a key at the commit. */
  delete(key: string): void;
  /**
   * Adds to a number at the commit. The key is not read, so its other writers cause no conflict. If the step fails,
   * `transact` fails with `OUT_OF_BOUNDS` or `NOT_A_NUMBER`, and changes nothing. The sum is unknown until the commit,
   * so a later `get` or `range` of the key fails with `INVALID_REQUEST`.
   */
  increment(key: string, options?: IncrementOptions): void;
  /**
   * Changes some fields of a JSON object at the commit. The key is not read, so its other writers cause no conflict.
   * If the step fails, `transact` fails as `Client.patch` would, changes nothing, and makes no other run. The new value
   * is unknown until the commit, so a later `get` or `range` of the key fails with `INVALID_REQUEST`.
   */
  patch<T = unknown>(key: string, patch: Patch<T>): void;
}

class Run implements Transaction {
  readonly steps: Step[] = [];
  /** An error that ends the transaction, unless the run has seen keys at different moments. */
  refusal: PairDBError | undefined;
  /** Whether a value that the response to a range had no room for has changed before it was fetched. */
  overtaken = false;
  readonly #reads = new Map<string, Promise<Entry | undefined>>();
  readonly #changes = new Map<string, Entry | undefined>();
  /** The changed keys whose values only the commit computes, with their last changes. */
  readonly #computed = new Map<string, "increment" | "patch">();
  readonly #scans = new Map<string, Promise<RangeEntry[]>>();
  /** The entries whose versions the comparison of a range covers. */
  readonly #listed = new Map<string, RangeEntry>();
  /** All reads of keys, ranges and leases. */
  readonly #pending: Promise<unknown>[] = [];
  readonly #compare: Comparison[] = [];
  #prefix: string | undefined;
  #ended = false;

  constructor(
    private readonly values: Values,
    private readonly fetch: (key: string) => Promise<Entry | undefined>,
    private readonly ask: (program: Program) => Promise<Committed>,
  ) {}

  get(key: string, ...surplus: unknown[]): Promise<Entry | undefined> {
    this.#check(surplus);
    if (this.#computed.has(key)) return this.#track(Promise.reject(this.#unknownValue(key)));
    if (this.#changes.has(key)) return Promise.resolve(this.#changes.get(key));
    return this.#read(key);
  }

  getMany(keys: Iterable<string>, ...surplus: unknown[]): Promise<Map<string, Entry>> {
    this.#check(surplus);
    const distinct = new Set(Array.from(expect("keys", keys, ITERABLE), (key) => expect("a key", key)));
    return this.#track(this.#getEach([...distinct]));
  }

  range(range: KeyRange, ...surplus: unknown[]): Promise<Entry[]> {
    this.#check(surplus);
    return this.#track(this.#merge(checked("key range", range)));
  }

  requireLease(lease: string, fencingToken: bigint, ...surplus: unknown[]): Promise<void> {
    this.#check(surplus);
    const held = { lease, fencingToken };
    const note = ({ matched }: Committed) => {
      const text = `the lease ${JSON.stringify(lease)} does not have the fencing token ${fencingToken}`;
      if (!matched) notApplied(new PairDBError("LEASE_LOST", text));
      this.#compare.push(held);
    };
    return this.#track(this.ask({ compare: [held] }).then(note));
  }

  #track<T>(read: Promise<T>): Promise<T> {
    read.catch(() => {}); // The function need not await the read, because end reports the error.
    this.#pending.push(read);
    return read;
  }

  async #getEach(keys: string[]): Promise<Map<string, Entry>> {
    const unread = keys.filter((key) => !this.#changes.has(key) && !this.#reads.has(key) && !this.#listed.has(key));
    if (unread.length > 0) this.#readTogether(unread);
    const entries = await Promise.all(keys.map((key) => this.get(key)));
    return new Map(entries.filter((entry) => entry !== undefined).map((entry) => [entry.key, entry]));
  }

  #readTogether(keys: string[]): void {
    const response = this.ask({ then: keys.map((key) => ({ get: key })) });
    for (const [i, key] of keys.entries()) {
      const read = response.then(({ results }) => (results[i]!.omitted ? this.fetch(key) : results[i]!.entry));
      this.#reads.set(key, read);
    }
  }

  async #merge(range: KeyRange): Promise<Entry[]> {
    const { prefix = "", start = "", end, reverse, limit } = range;
    if (limit === 0) return [];
    this.#prefix ||= range.prefix;
    const covers = (key: string) => key.startsWith(prefix) && order(key, start) >= 0 && (!end || order(key, end) < 0);
    const computed = [...this.#computed.keys()].find(covers);
    if (computed !== undefined) throw this.#unknownValue(computed);
    const own = new Map([...this.#changes].filter(([key]) => covers(key)));
    const written = [...own.keys()].filter((key) => own.get(key));
    const wider = { ...range, limit: limit && limit + own.size - written.length };
    const id = JSON.stringify(wider);
    if (!this.#scans.has(id)) this.#scans.set(id, this.#scan(wider));
    const stored = (await this.#scans.get(id)!).map(({ key }) => key).filter((key) => !own.has(key));
    const keys = [...stored, ...written].sort((a, b) => (reverse ? order(b, a) : order(a, b)));
    const entries = await Promise.all(keys.slice(0, limit).map((key) => own.get(key) ?? this.#read(key)));
    return entries.filter((entry) => entry !== undefined);
  }

  async #scan(range: KeyRange): Promise<RangeEntry[]> {
    const { entries, version } = (await this.ask({ then: [{ getRange: range }] })).results[0]!;
    this.#compare.push({ range, version: version! });
    for (const entry of entries!) this.#listed.set(entry.key, entry);
    return entries!;
  }

  #read(key: string): Promise<Entry | undefined> {
    const listed = this.#listed.get(key);
    const read = this.#reads.get(key) ?? (listed && !listed.omitted ? Promise.resolve(listed) : this.fetch(key));
    this.#reads.set(key, read);
    return this.#track(read);
  }

  put(key: string, value: Value, expiry?: Expiry, ...surplus: unknown[]): void {
    this.#check(surplus);
    const bytes = this.values.encode(expect("the key", key), value);
    const keepTtl = this.#reads.has(key) || this.#changes.has(key);
    this.steps.push({ put: key, value: bytes, ...(expiry === undefined ? { keepTtl } : checked("expiry", expiry)) });
    this.#changes.set(key, this.values.entry(key, { value: bytes }));
    this.#computed.delete(key);
  }

  delete(key: string, ...surplus: unknown[]): void {
    this.#check(surplus);
    this.steps.push({ delete: key });
    this.#changes.set(key, undefined);
    this.#computed.delete(key);
  }

  increment(key: string, options: IncrementOptions = {}, ...surplus: unknown[]): void {
    this.#check(surplus);
    this.steps.push({ increment: expect("the key", key), ...checked("counter", options) });
    this.#changes.set(key, undefined);
    this.#computed.set(key, "increment");
  }

  patch<T>(key: string, patch: Patch<T>, ...surplus: unknown[]): void {
    this.#check(surplus);
    this.steps.push(new EncodedPatch(expect("the key", key), checked("edits", patch as Patch)));
    this.#changes.set(key, undefined);
    this.#computed.set(key, "patch");
  }

  #unknownValue(key: string): PairDBError {
    const text = `${JSON.stringify(key)} is read after its ${this.#computed.get(key)}`;
    return invalid(`${text}, want the read first: the commit computes the value`);
  }

  /** Returns the first prefix that the run has listed, or the first key that it has read and changed, or only read. */
  get contendedKey(): string | undefined {
    const keys = [...this.#reads.keys()];
    return this.#prefix ?? keys.find((key) => this.#changes.has(key)) ?? keys[0];
  }

  /** Ends the run, and returns the comparisons that hold as long as no key that it has read changes. */
  async end(): Promise<Comparison[]> {
    this.#ended = true;
    for (const read of this.#pending) await read.catch((error) => this.refuse(error));
    const compare = this.#compare;
    for (const [key, read] of this.#reads) {
      const entry = await read.catch((error) => this.refuse(error));
      if (entry === null) continue;
      const deleted = () => this.steps.some((step) => "delete" in step && step.delete === key);
      if (entry && entry.type !== "string" && this.#changes.get(key) && !deleted()) {
        this.refusal ??= invalid(`${JSON.stringify(key)} is a ${entry.type}, so delete it before a put`);
      }
      const listed = this.#listed.get(key);
      if (entry && entry.version === listed?.version) continue;
      this.overtaken ||= listed?.omitted ?? false;
      compare.push(entry ? { key, version: entry.version } : { key, absent: true });
    }
    return compare;
  }

  /** Notes an error that a key or value computed from mixed reads can cause, and throws any other. */
  refuse(error: unknown): null {
    if (!hasReason(error, "INVALID_REQUEST", "FORBIDDEN") || error.outcome !== "not_applied") throw error;
    this.refusal ??= error;
    return null;
  }

  #check(surplus: unknown[]): void {
    if (surplus.length > 0) throw invalid("a method of a transaction got more arguments than it takes");
    if (!this.#ended) return;
    // The transaction may have committed by now, so the error claims no outcome.
    throw new PairDBError("INVALID_REQUEST", "the transaction's function has already returned; is an await missing?");
  }
}

/**
 * Runs optimistic transactions. Of all runs that have read one version of a key, only one can commit. So after a
 * conflict, the transactions of a client take turns on that key. Only progress depends on the turns, not safety.
 */
export class Transactor {
  constructor(private readonly transport: Transport) {}

  async transact<T>(fn: (tx: Transaction) => T | Promise<T>, options: TransactOptions): Promise<T> {
    const timeout = this.transport.timeout(options);
    using scope = this.transport.scope(options.signal);
    let conflicts = 0;
    let overtaken = 0;
    let busy = "the keys";
    const late = () =>
      conflicts > 0
        ? new PairDBError("CONTENTION", `other transactions kept changing ${busy} for ${timeout} ms`)
        : new PairDBError("DEADLINE_EXCEEDED", `the transaction did not commit within ${timeout} ms`);
    scope.expireIn(timeout, late);
    const rest = () => ({ ...options, timeout: Math.max(scope.left, 1) });

    let endTurn: (() => void) | undefined;
    try {
      for (;;) {
        const began = performance.now();
        const read = (key: string) => get(this.transport, key, { ...rest(), consistency: "quorum" }).catch(notApplied);
        const ask = (program: Program) => commit(this.transport, program, rest()).catch(notApplied);
        const run = new Run(this.transport.values, read, ask);
        const [result] = await scope.race(Promise.allSettled([(async () => fn(run))()])).catch(notApplied);
        const compare = await run.end();
        // The function may have failed because it saw keys at different moments, so its reads are verified even then.
        const then = result.status === "fulfilled" && !run.refusal ? run.steps : [];
        const key = this.transport.qualify(run.contendedKey ?? "");

        let valid = then.length === 0 && compare.length <= 1;
        if (!valid && (endTurn || compare.length === 0 || !this.transport.turns.has(key))) {
          if (scope.left < slackOf(timeout)) notApplied(late());
          const send = async (then: Step[]) => {
            const verdict = await commit(this.transport, { compare, then }, rest());
            busy = subjectOf(verdict.failed) ?? busy;
            return verdict;
          };
          const committed =
            then.length > 0 ? await send(then).catch((error) => run.refuse(withKey(error, then))) : null;
          valid = committed?.matched ?? (compare.length <= 1 || (await send([]).catch(notApplied)).matched);
        }
        if (valid && run.refusal) throw run.refusal;
        if (valid && result.status === "rejected") throw result.reason;
        if (valid && result.status === "fulfilled") return result.value;

        conflicts++;
        if (run.overtaken) overtaken++;
        if (overtaken === MAX_OVERTAKEN) notApplied(rangeTooLarge());
        if (endTurn) await scope.sleep(conflictPause(conflicts, performance.now() - began, scope.left));
        else endTurn = await this.#takeTurn(key, scope).catch(notApplied);
        if (scope.reason) notApplied(scope.reason);
      }
    } finally {
      endTurn?.();
    }
  }

  /** Waits for the turn on a key, and returns the function that passes it on. */
  async #takeTurn(key: string, scope: Scope): Promise<() => void> {
    scope.throwIfAborted();
    const turn = this.transport.turns.get(key) ?? new Semaphore(1);
    this.transport.turns.set(key, turn);
    await turn.acquire(scope);
    let held = true;
    const end = () => {
      if (!held) return;
      held = false;
      clearTimeout(timer);
      turn.release();
      if (turn.holders === 0) this.transport.turns.delete(key);
    };
    const timer = setTimeout(end, MAX_TURN);
    return end;
  }
}

/**
 * Returns the pause after a conflict with another client, from the duration of the failed run and the time left.
 * A pause much shorter than the runs of all rivals together would only add runs that fail.
 * The pause shrinks towards the deadline, so that the call that has waited longest tries most often.
 */
function conflictPause(conflicts: number, run: number, left: number): number {
  const longest = Math.max(100, Math.min(16 * run, left / 16));
  return backoff(conflicts, Math.max(run, 1), longest);
}

/** Returns the words for what a run has read. A lease has none, because it is lost and not busy. */
function subjectOf(comparison: Comparison | undefined): string | undefined {
  if (!comparison || "lease" in comparison) return undefined;
  if ("key" in comparison) return `the key ${JSON.stringify(comparison.key)}`;
  const { prefix } = comparison.range;
  return prefix ? `the keys with the prefix ${JSON.stringify(prefix)}` : undefined;
}

/** Adds the key to the error of a step, because the caller of `transact` does not know the steps' indexes. */
function withKey(error: unknown, steps: Step[]): unknown {
  if (!hasReason(error, "CONDITION_NOT_MET", "OUT_OF_BOUNDS", "NOT_A_NUMBER")) return error;
  const step = steps[error.step ?? -1];
  if (step && "patch" in step) return amend(error, { key: step.patch }); // The message has the key already.
  if (!step || !("increment" in step)) return error;
  const key = step.increment;
  return new PairDBError(error.reason, `key ${JSON.stringify(key)}: ${error.message}`, { ...error, key });
}

function rangeTooLarge(): PairDBError {
  return invalid(
    "the values of the range exceed the 4 MiB that can be read at one moment, and keep changing; " +
      "want a narrower range or a limit",
  );
}

/** Throws an error that has ended a transaction before any change was sent. */
function notApplied(error: unknown): never {
  throw error instanceof PairDBError ? amend(error, { outcome: "not_applied" }) : error;
}
