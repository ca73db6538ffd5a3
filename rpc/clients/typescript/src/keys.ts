import { expect } from "./arguments.js";
import { hasReason, invalid } from "./errors.js";
import { readJson, type Reply, requireNoContent, versioned } from "./http.js";
import type { CallOptions, Expiry, KeyOptions, WriteOptions } from "./options.js";
import type { Transport } from "./transport.js";
import type { Entry, Item, Value } from "./value.js";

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

export interface RangeOptions extends CallOptions {
  prefix?: string | undefined;
  /** The lowest key, in the order of UTF-8 bytes. */
  start?: string | undefined;
  /** Only keys below this one. */
  end?: string | undefined;
  /** Lists the same range from its end. */
  reverse?: boolean | undefined;
  /** The most keys to list. The default is all. */
  limit?: number | undefined;
}

const PAGE_SIZE = 1000;
/** The key goes into the query, because libraries and proxies rewrite the paths of keys such as `..`. */
const PATH = "keys/";

export async function get(transport: Transport, key: string, options: KeyOptions): Promise<Entry | undefined> {
  const query = { key: expect("the key", key), consistency: options.consistency ?? transport.consistency };
  const call = () => ({ op: "get", ...query });
  const read = (reply: Reply) => transport.values.entry(key, versioned(reply));
  try {
    return await transport.send({ method: "GET", path: PATH, query, call, read }, options);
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

/** Lists a range page by page. Without `values`, the items are empty. */
export async function* list(transport: Transport, options: RangeOptions, values: boolean): AsyncGenerator<Item, void> {
  type Page = { keys: string[]; values?: string[]; types?: Item["type"][]; next_page_token?: string };
  const { prefix, start, end, reverse, limit = Infinity } = options;
  let page_token: string | undefined;
  for (let left = limit; left > 0;) {
    const page_size = Math.min(left, PAGE_SIZE);
    const query = { prefix, start, end, reverse, include_values: values, page_size, page_token };
    const page = await transport.send({ method: "GET", path: "keys", query, read: readJson<Page> }, options);
    for (const [i, key] of page.keys.entries())
      yield transport.values.item(key, { value: page.values?.[i], type: page.types?.[i] });
    left -= page.keys.length;
    if (!(page_token = page.next_page_token)) return;
  }
}

/** Describes a put or, without a body, a delete. */
function change(transport: Transport, key: string, options: PutOptions, body?: Buffer) {
  expect("the key", key);
  const { ifAbsent, ifPresent, ifVersion, keepTtl } = options;
  const conditions = [ifAbsent, ifPresent, ifVersion].filter(Boolean).length;
  if (conditions > 1) throw invalid("more than one of ifAbsent, ifPresent and ifVersion is set");
  const level = transport.consistency === "one" && (conditions || keepTtl) ? "quorum" : transport.consistency;
  const { consistency = level, ttl, expiresAt } = options;
  const fields = { key, consistency, expires_at_ms: expiresAt?.getTime(), keep_ttl: keepTtl || undefined };
  const ttl_ms = ttl && Math.ceil(ttl);
  const if_none_match = ifAbsent ? "*" : undefined;
  const if_match = ifPresent ? "*" : ifVersion && `"${ifVersion}"`;
  const op = body ? "put" : "delete";
  const call = () => ({ op, ...fields, ttl_ms, if_none_match, if_match, value: body?.toString("base64") });
  const query = { ...fields, ttl: ttl_ms && `${ttl_ms}ms` };
  const headers = { "If-None-Match": if_none_match, "If-Match": if_match };
  const guard = transport.guard(options, consistency);
  return { path: PATH, query, headers, body, call, write: true, guard, contends: conditions ? [key] : [] };
}
