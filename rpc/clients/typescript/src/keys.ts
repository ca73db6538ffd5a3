import { expect } from "./arguments.js";
import { hasReason, invalid } from "./errors.js";
import { readJson, type Reply, requireNoContent, versioned } from "./http.js";
import type { KeyRange } from "./key-range.js";
import type { CallOptions, Consistency, Expiry, KeyOptions, WriteOptions } from "./options.js";
import { millisecondsOf, unixMsOf } from "./time.js";
import type { Transport } from "./transport.js";
import { dateOf, type Entry, type EntryBody, type Value } from "./value.js";

/** A condition that does not hold fails the call with `CONDITION_NOT_MET`. */
export interface DeleteOptions extends KeyOptions, WriteOptions {
  ifPresent?: boolean | undefined;
  /** An explicit `undefined` is an error, so that `entry?.version` cannot drop the condition. */
  ifVersion?: string;
}

export interface PutOptions extends DeleteOptions, Expiry {
  ifAbsent?: boolean | undefined;
}

export interface Written {
  version: string;
  /** An earlier request with the same idempotency key has made the change. That may be a retry within this call. */
  duplicate: boolean;
}

export interface RangeOptions extends CallOptions, KeyRange {
  /** Leaves out the names up to this one, in the direction of the listing. */
  after?: string | undefined;
  /** Lists all keys as one page, and so at one moment. It fails beyond 10,000 keys or 32 MiB, and excludes a delimiter. */
  atomic?: boolean | undefined;
}

export interface KeysOptions extends RangeOptions {
  /** Keys that contain this text after the prefix are replaced by their folder, which ends with that text. */
  delimiter?: string | undefined;
}

/** A key without its value, or a folder, which has only a name. */
export interface Stat {
  key: string;
  folder: boolean;
  version: string;
  /** The length of the value in bytes. */
  size: number;
  expiresAt: Date | undefined;
  /** When the key was last written. Undefined if `version` is empty. */
  updatedAt: Date | undefined;
}

/** What a page says about a key or folder. */
type Row = EntryBody & { key: string; size?: number; folder?: boolean };

export interface Page {
  keys: string[];
  prefixes?: string[];
  values?: string[];
  types?: Entry["type"][];
  metadata?: Pick<Row, "version" | "size" | "expires_at_ms" | "updated_at">[];
  next_page_token?: string;
}

export const PAGE_SIZE = 1000;
/** The largest page that a shared request returns. */
export const SHORT_PAGE_SIZE = 128;
/** The highest limit or offset of a request. */
export const MAX_NUMBER = 2 ** 31 - 1;
/** The key goes into the query, because libraries and proxies rewrite the paths of keys such as `..`. */
const PATH = "keys/";

export async function get(transport: Transport, key: string, options: KeyOptions): Promise<Entry | undefined> {
  const query = { key: expect("the key", key), consistency: options.consistency ?? transport.consistency };
  const call = () => ({ op: "get", ...query });
  const read = (reply: Reply) => transport.values.entry(key, versioned(reply));
  try {
    return await transport.send({ method: "GET", path: PATH, query, subject: key, call, read }, options);
  } catch (error) {
    if (hasReason(error, "KEY_NOT_FOUND")) return undefined;
    throw error;
  }
}

export async function put(transport: Transport, key: string, value: Value, options: PutOptions): Promise<Written> {
  const request = change(transport, key, options, transport.values.encode(key, value));
  const { version, is_duplicate } = await transport.send({ method: "PUT", ...request, read: versioned }, options);
  return { version: version!, duplicate: is_duplicate ?? false };
}

export async function remove(transport: Transport, key: string, options: DeleteOptions): Promise<void> {
  return transport.send({ method: "DELETE", ...change(transport, key, options), read: requireNoContent }, options);
}

/** Lists a range page by page. */
export function list(
  transport: Transport,
  options: KeysOptions,
  wanted: { values?: boolean; metadata?: boolean | undefined } = {},
): AsyncGenerator<Row, void> {
  const { prefix, start, end, reverse, limit } = options;
  const [after, delimiter] = [options.after || undefined, options.delimiter || undefined];
  const atomic = options.atomic || undefined;
  const include = { include_values: wanted.values, include_metadata: wanted.metadata || undefined };
  return paged(limit, async (size, page_token) => {
    const page_size = atomic ? Math.min(limit ?? 0, MAX_NUMBER) : size;
    const query = { prefix, start, end, reverse, after, delimiter, ...include, atomic, page_size, page_token };
    const subject = prefix || start || "";
    // A listing that needs further pages is long or has large values, and a shared request would cut its pages short.
    const short = !page_token && !atomic && size <= SHORT_PAGE_SIZE;
    const call = short ? () => ({ op: "list", ...query }) : undefined;
    const read = readJson<Page>;
    const page: Page = await transport.send({ method: "GET", path: "keys", query, subject, call, read }, options);
    return [rowsOf(page, reverse), page.next_page_token];
  });
}

/** Yields up to `limit` items, and fetches their pages as needed. */
async function* paged<T>(
  limit = Infinity,
  fetchPage: (size: number, token: string | undefined) => Promise<[items: T[], next: string | undefined]>,
): AsyncGenerator<T, void> {
  let token: string | undefined;
  // The first page is small, because the caller may want only the first keys.
  let size = limit <= PAGE_SIZE ? limit : SHORT_PAGE_SIZE;
  for (let left = limit; left > 0; size = Math.min(PAGE_SIZE, left)) {
    const [items, next] = await fetchPage(size, token);
    yield* items;
    if (!next) return;
    left -= items.length;
    token = next;
  }
}

/** Returns the keys and folders of a page, in the order of the listing. */
export function rowsOf({ keys, prefixes, values, types, metadata }: Page, reverse = false): Row[] {
  const rows: Row[] = keys.map((key, i) => ({ key, value: values?.[i], type: types?.[i], ...metadata?.[i] }));
  if (!prefixes) return rows;
  rows.push(...prefixes.map((key) => ({ key, folder: true })));
  return rows.sort((a, b) => (reverse ? -1 : 1) * order(a.key, b.key));
}

/** Compares keys by their UTF-8 bytes. JavaScript's own order is that of UTF-16. */
export function order(a: string, b: string): number {
  return Buffer.compare(Buffer.from(a), Buffer.from(b));
}

export async function* stats(transport: Transport, options: KeysOptions): AsyncGenerator<Stat, void> {
  for await (const row of list(transport, options, { metadata: true })) {
    const { key, folder = false, version = "", size = 0, expires_at_ms, updated_at } = row;
    yield { key, folder, version, size, expiresAt: dateOf(expires_at_ms), updatedAt: dateOf(updated_at) };
  }
}

export async function stat(transport: Transport, key: string, options: CallOptions): Promise<Stat | undefined> {
  if (!expect("the key", key)) throw invalid("the key is empty");
  // No key contains NUL, so the range has only this key.
  for await (const found of stats(transport, { ...options, prefix: key, end: `${key}\x01` })) return found;
  return undefined;
}

/** Returns the level of a write that names none. One replica does not know the old value. */
export function defaultLevel({ consistency }: Transport, needsOldValue = false): Consistency | undefined {
  return consistency === "one" && needsOldValue ? "quorum" : consistency;
}

/** Describes a put or, without a body, a delete. */
function change(transport: Transport, key: string, options: PutOptions, body?: Buffer) {
  expect("the key", key);
  const { ifAbsent, ifPresent, ifVersion, keepTtl } = options;
  const conditions = [ifAbsent, ifPresent, ifVersion].filter(Boolean).length;
  if (conditions > 1) throw invalid("more than one of ifAbsent, ifPresent and ifVersion is set");
  const { consistency = defaultLevel(transport, conditions > 0 || keepTtl), ttl, expiresAt } = options;
  const expires_at_ms = expiresAt && unixMsOf(expiresAt);
  const fields = { key, consistency, expires_at_ms, keep_ttl: keepTtl || undefined };
  const ttl_ms = ttl && Math.ceil(millisecondsOf(ttl));
  const if_none_match = ifAbsent ? "*" : undefined;
  const if_match = ifPresent ? "*" : ifVersion && `"${ifVersion}"`;
  const op = body ? "put" : "delete";
  const call = () => ({ op, ...fields, ttl_ms, if_none_match, if_match, value: body?.toString("base64") });
  const query = { ...fields, ttl: ttl_ms && `${ttl_ms}ms` };
  const headers = { "If-None-Match": if_none_match, "If-Match": if_match };
  const guard = transport.guard(options, consistency);
  // Stamped writes of a hot key share their rounds, if they meet at one coordinator.
  const contends = conditions || guard.stamp_ms ? [key] : [];
  return { path: PATH, query, headers, body, call, write: true, guard, subject: key, contends };
}
