import { randomUUID } from "node:crypto";
import { hasReason, invalid } from "./errors.js";
import { readJson, type Request, requireHeader, requireNoContent } from "./http.js";
import type { CallOptions, Expiry, KeyOptions, WriteOptions } from "./options.js";
import type { Transport } from "./transport.js";
import { checkExpiry, encode, Entry, fromBase64, Item, type Value, wellFormed } from "./value.js";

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

export async function get(transport: Transport, key: string, options: KeyOptions): Promise<Entry | undefined> {
  const read = async (response: Response) => {
    const details = {
      version: requireHeader(response, "PairDB-Version"),
      expires_at_ms: Number(response.headers.get("PairDB-Expires-At-Ms")),
      type: (response.headers.get("PairDB-Type") ?? undefined) as Item["type"] | undefined,
    };
    return new Entry(key, new Uint8Array(await response.arrayBuffer()), details);
  };
  try {
    return await transport.send({ method: "GET", ...locate(transport, key, options), read }, options);
  } catch (error) {
    if (hasReason(error, "KEY_NOT_FOUND")) return undefined;
    throw error;
  }
}

export async function put(transport: Transport, key: string, value: Value, options: PutOptions): Promise<Written> {
  checkExpiry(options);
  const { ttl, expiresAt, keepTtl } = options;
  const { path, query } = locate(transport, key, options);
  const expiry = {
    ttl: ttl && `${Math.ceil(ttl)}ms`,
    expires_at_ms: expiresAt?.getTime(),
    keep_ttl: keepTtl || undefined,
  };
  const request: Request<Written> = {
    method: "PUT",
    path,
    query: { ...query, ...expiry },
    headers: safeguards(options),
    body: encode(value),
    write: true,
    read: (response) => ({
      version: requireHeader(response, "PairDB-Version"),
      duplicate: response.headers.get("PairDB-Duplicate") === "true",
    }),
  };
  return transport.send(request, options);
}

export async function remove(transport: Transport, key: string, options: DeleteOptions): Promise<void> {
  const request = { ...locate(transport, key, options), headers: safeguards(options), write: true };
  return transport.send({ method: "DELETE", ...request, read: requireNoContent }, options);
}

/** Lists a range page by page. Without `values`, the items are empty. */
export async function* list(transport: Transport, options: RangeOptions, values: boolean): AsyncGenerator<Item, void> {
  type Page = { keys: string[]; values?: string[]; types?: Item["type"][]; next_page_token?: string };
  const { prefix, start, end, reverse, limit = Infinity } = options;
  if (limit < 0 || Math.floor(limit) !== limit) throw invalid(`limit is ${limit}, want a whole number`);
  let page_token: string | undefined;
  for (let left = limit; left > 0;) {
    const page_size = Math.min(left, PAGE_SIZE);
    const query = { prefix, start, end, reverse, include_values: values, page_size, page_token };
    const page = await transport.send({ method: "GET", path: "keys", query, read: readJson<Page> }, options);
    for (const [i, key] of page.keys.entries())
      yield new Item(key, fromBase64(page.values?.[i] ?? ""), page.types?.[i]);
    left -= page.keys.length;
    if (!(page_token = page.next_page_token)) return;
  }
}

/** Puts the key in the query, because fetch and proxies rewrite the paths of keys such as `..`. */
function locate(transport: Transport, key: string, { consistency = transport.consistency }: KeyOptions) {
  return { path: "keys/", query: { key: wellFormed("the key", key), consistency } };
}

function safeguards(options: PutOptions): Record<string, string | undefined> {
  const { ifAbsent, ifPresent, ifVersion, idempotencyKey = randomUUID() } = options;
  if ("ifVersion" in options && !/^[^"]+$/.test(ifVersion ?? "")) {
    throw invalid(`ifVersion is ${JSON.stringify(ifVersion)}, want the version of an entry`);
  }
  if ([ifAbsent, ifPresent, ifVersion].filter(Boolean).length > 1) {
    throw invalid("more than one of ifAbsent, ifPresent and ifVersion is set");
  }
  return {
    "Idempotency-Key": idempotencyKey,
    "If-None-Match": ifAbsent ? "*" : undefined,
    "If-Match": ifPresent ? "*" : ifVersion && `"${ifVersion}"`,
  };
}
