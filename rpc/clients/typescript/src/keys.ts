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
  const { request, fields } = change(transport, key, options);
  const body = transport.values.encode(key, value);
  const ttl_ms = options.ttl && Math.ceil(options.ttl);
  const expiry = { expires_at_ms: options.expiresAt?.getTime(), keep_ttl: options.keepTtl || undefined };
  const query = { ...request.query, ...expiry, ttl: ttl_ms && `${ttl_ms}ms` };
  const call = () => ({ op: "put", ...fields, ...expiry, ttl_ms, value: body.toString("base64") });
  const read = (reply: Reply) => ({ version: versioned(reply).version!, duplicate: reply.is_duplicate ?? false });
  return transport.send({ method: "PUT", ...request, query, body, call, read }, options);
}

export async function remove(transport: Transport, key: string, options: DeleteOptions): Promise<void> {
  const { request, fields } = change(transport, key, options);
  const call = () => ({ op: "delete", ...fields });
  return transport.send({ method: "DELETE", ...request, call, read: requireNoContent }, options);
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

/** Returns what a put and a delete have in common, as a single request and as the fields of a gathered call. */
function change(transport: Transport, key: string, options: PutOptions) {
  const { ifAbsent, ifPresent, ifVersion, keepTtl } = options;
  const conditions = [ifAbsent, ifPresent, ifVersion].filter(Boolean).length;
  if (conditions > 1) throw invalid("more than one of ifAbsent, ifPresent and ifVersion is set");
  const level = transport.consistency === "one" && (conditions || keepTtl) ? "quorum" : transport.consistency;
  const query = { key: expect("the key", key), consistency: options.consistency ?? level };
  const if_none_match = ifAbsent ? "*" : undefined;
  const if_match = ifPresent ? "*" : ifVersion && `"${ifVersion}"`;
  const headers = { "If-None-Match": if_none_match, "If-Match": if_match };
  const guard = transport.guard(options, query.consistency);
  const request = { path: PATH, query, headers, write: true, guard, contends: conditions ? [key] : [] };
  return { request, fields: { if_none_match, if_match, ...query } };
}
