import { expect, ITERABLE, PAIR } from "./arguments.js";
import { amend, BatchError, hasReason, PairDBError } from "./errors.js";
import { type Attempt, readJson, rejectionOf, type Reply, type Request } from "./http.js";
import { defaultLevel, put } from "./keys.js";
import type { Expiry, Idempotence, KeyOptions } from "./options.js";
import { millisecondsOf, unixMsOf } from "./time.js";
import type { SendOptions, Transport } from "./transport.js";
import type { Entry, EntryBody, Value } from "./value.js";

export type PutManyOptions = KeyOptions & Expiry & Idempotence;
export type DeleteManyOptions = KeyOptions & Idempotence;

type Item = { key: string; [field: string]: unknown };
type Failures = Map<string, PairDBError>;

// The most keys in one request. With the longest keys, a request of deletions stays below the default limit of nginx.
const PUTS = 256;
const DELETES = 500;
/** The bytes of the keys and values in one request, likewise. */
const MAX_BYTES = 1_000_000;
/** The bytes of the other fields of an item. */
const ITEM_BYTES = 200;
/** The reasons after which other keys may still succeed. */
const OF_ONE_KEY = ["INVALID_REQUEST", "NOT_COMPARABLE", "NOT_UNIQUE", "QUOTA_EXCEEDED", "OUTCOME_UNKNOWN"] as const;

/**
 * Reads keys in one whole request, because two would read two moments. Only at another level than quorum can keys be
 * left for a further request. The timeout limits the time without progress.
 */
export async function getMany(transport: Transport, given: Iterable<string>, options: KeyOptions) {
  const keys = [...new Set(Array.from(expect("keys", given, ITERABLE), (key) => expect("the key", key)))];
  const { consistency = transport.consistency } = options;
  const found = new Map<string, Entry>();
  let pending = keys;
  while (pending.length > 0) {
    const batch = pending;
    const read: Request<string[]>["read"] = (reply, { coordinator }) => {
      const again = new Map<string, PairDBError>();
      readJson<{ results: (Reply & EntryBody)[] }>(reply).results.forEach((result, i) => {
        const error = result.error && rejectionOf(result, coordinator);
        if (!error) found.set(batch[i]!, transport.values.entry(batch[i]!, result));
        else if (error.temporary) again.set(batch[i]!, error);
        else if (!hasReason(error, "KEY_NOT_FOUND")) throw error;
      });
      if (again.size === batch.length) throw again.get(batch[0]!)!;
      return [...again.keys()];
    };
    const body = JSON.stringify({ consistency, keys: batch, whole: true });
    const request = { method: "POST" as const, path: "batch/read", subject: batch[0], body, read };
    pending = await transport.send(request, { ...options, bulk: true });
  }
  return new Map(keys.filter((key) => found.has(key)).map((key) => [key, found.get(key)!]));
}

const jsonBytes = (key: string) => Buffer.byteLength(JSON.stringify(key)) + 1;
const itemBytes = ([key, value]: [string, Buffer]) => jsonBytes(key) + Math.ceil(value.length / 3) * 4 + ITEM_BYTES;

export async function putMany(transport: Transport, pairs: Iterable<[string, Value]>, options: PutManyOptions) {
  const values = new Map<string, Buffer>();
  for (const pair of expect("values", pairs, ITERABLE)) {
    const [key, value] = expect("an item", pair, PAIR);
    values.set(expect("a key", key), transport.values.encode(key, value));
  }

  const failed: Failures = new Map();
  const pending = new Map(values);
  while (pending.size > 0) {
    const batch = take(pending, PUTS, itemBytes);
    const failures = await putBatch(transport, batch, { ...options, bulk: true });
    const progressed = failures.size < batch.length;
    for (const [key] of batch) pending.delete(key);
    for (const [key, error] of failures) {
      // The timeout limits only the time without any success.
      if (progressed && error.temporary && error.outcome === "not_applied") pending.set(key, values.get(key)!);
      else failed.set(key, error);
    }

    const general = progressed ? undefined : [...failures.values()].find((error) => !hasReason(error, ...OF_ONE_KEY));
    if (!general) continue;
    const unsent = amend(general, { outcome: "not_applied" });
    for (const key of pending.keys()) failed.set(key, unsent);
    break;
  }
  if (failed.size > 0) throw new BatchError(failed, values.size);
}

async function putBatch(transport: Transport, batch: [string, Buffer][], options: PutManyOptions & SendOptions) {
  const { expiresAt, keepTtl, consistency = defaultLevel(transport, keepTtl) } = options;
  const ttl = millisecondsOf(options.ttl);
  // The route for batches has only whole seconds, and its base64 could take a large value over the limit of a proxy.
  if ((ttl ?? 0) % 1000 !== 0 || itemBytes(batch[0]!) > MAX_BYTES) return putEach(transport, batch, options);
  const expiry = { ttl_seconds: ttl && ttl / 1000, expires_at_ms: expiresAt && unixMsOf(expiresAt), keep_ttl: keepTtl };
  const items = batch.map(([key, value]) => ({ key, value: value.toString("base64"), ...expiry }));
  return writeBatch(transport, items, { ...options, consistency });
}

async function putEach(transport: Transport, batch: [string, Buffer][], options: PutManyOptions): Promise<Failures> {
  const failures: Failures = new Map();
  async function putOne([key, value]: [string, Buffer]): Promise<void> {
    await put(transport, key, value, options).catch((error: unknown) => failures.set(key, expected(error)));
  }
  await Promise.all(batch.map(putOne));
  return failures;
}

/** Deletes keys in batches, and returns their number. The first batch with lasting failures ends the call. */
export async function deleteMany(
  transport: Transport,
  keys: Iterable<string> | AsyncIterable<string>,
  options: DeleteManyOptions,
) {
  const { consistency = transport.consistency } = options;
  let deleted = 0;
  const pending: Item[] = [];
  async function flush(): Promise<void> {
    const batch = pending.splice(0);
    const failures = await writeBatch(transport, batch, { ...options, consistency });
    deleted += batch.length - failures.size;
    if (failures.size === 0) return;
    const errors = [...failures.values()];
    throw errors.find((error) => error.outcome === "in_doubt") ?? errors[0]!;
  }
  try {
    for await (const key of keys) if (pending.push({ key, delete: true }) === DELETES) await flush();
    if (pending.length > 0) await flush();
    return deleted;
  } catch (error) {
    const outcome = deleted > 0 ? "in_doubt" : (expected(error).outcome ?? "not_applied");
    throw amend(expected(error), { outcome, count: deleted });
  }
}

/** Writes some items in one request, and repeats those that fail temporarily. Each failure has its own outcome. */
async function writeBatch(transport: Transport, items: Item[], options: DeleteManyOptions & SendOptions) {
  const { consistency } = options;
  const guard = transport.guard(options, consistency); // An idempotency key belongs to one key, so all can share it.
  const failures: Failures = new Map();
  const doubted = new Set<string>();
  let pending = items;
  let ofItem: PairDBError | undefined;

  const encode = () => JSON.stringify({ consistency, items: pending.map((item) => ({ ...item, ...guard })) });
  function mayRepeat(key: string, result: Reply, { coordinator }: Attempt): boolean {
    if (!result.error) return false;
    transport.observe(result);
    const error = rejectionOf(result, coordinator);
    if (error.outcome !== "not_applied") doubted.add(key);
    const repeats = error.temporary && (guard.idempotency_key !== undefined || !doubted.has(key));
    if (repeats) ofItem ??= error;
    else failures.set(key, error);
    return repeats;
  }
  function read(reply: Reply, attempt: Attempt): void {
    const { results } = readJson<{ results: Reply[] }>(reply);
    if (results.length !== pending.length) throw new Error("the response has not one result for each item");
    ofItem = undefined;
    pending = pending.filter(({ key }, i) => mayRepeat(key, results[i]!, attempt));
    if (!ofItem) return;
    request.body = encode(); // The transport's next attempt repeats only the items that have failed.
    throw ofItem;
  }
  function onFailure(error: PairDBError): void {
    if (error !== ofItem && error.outcome !== "not_applied") pending.forEach(({ key }) => doubted.add(key));
  }

  // The items carry the idempotency key. Without one, the empty guard forbids a retry while in doubt.
  const safety = { write: true, guard: guard.idempotency_key ? undefined : guard, onFailure };
  const subject = items[0]!.key;
  const request: Request<void> = { method: "POST", path: "batch/write", subject, body: encode(), read, ...safety };
  await transport.send(request, options).catch((error) => {
    for (const { key } of pending) failures.set(key, expected(error));
  });
  const outcomeOf = (key: string) => (doubted.has(key) ? "in_doubt" : "not_applied");
  return new Map([...failures].map(([key, error]) => [key, amend(error, { outcome: outcomeOf(key) })]));
}

/** Returns the first items that fit one request, and at least one. */
function take<T>(items: Iterable<T>, most: number, bytesOf: (item: T) => number): T[] {
  const batch: T[] = [];
  let bytes = 0;
  for (const item of items) {
    bytes += bytesOf(item);
    if (batch.length === most || (batch.length > 0 && bytes > MAX_BYTES)) break;
    batch.push(item);
  }
  return batch;
}

/** Returns a failure of a call, and throws any other error. */
function expected(error: unknown): PairDBError {
  if (error instanceof PairDBError) return error;
  throw error;
}
