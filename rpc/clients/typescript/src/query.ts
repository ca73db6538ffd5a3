// Queries on the fields of JSON values.

import { expect } from "./arguments.js";
import { readJson, type Reply } from "./http.js";
import { type Page, PAGE_SIZE, paged, rowsOf, SHORT_PAGE_SIZE } from "./keys.js";
import type { CallOptions } from "./options.js";
import { sharingTimeout, type Transport } from "./transport.js";
import type { Entry } from "./value.js";
import { encodeWhere, type Where } from "./where.js";

export interface CountOptions extends CallOptions {
  prefix: string;
  /** An explicit `undefined` is an error, so that a missing variable cannot select every key. */
  where?: Where;
  /** Reads all values with the prefix instead of an index. It excludes `orderBy`. */
  scan?: boolean | undefined;
}

export interface QueryOptions extends CountOptions {
  /** The fields that order the entries before their keys do. Without any, the order is not defined. */
  orderBy?: string | readonly string[] | undefined;
  reverse?: boolean | undefined;
  /** The most entries to return. The default is all, and 100 for `queryPage`. */
  limit?: number | undefined;
}

export interface QueryPageOptions extends QueryOptions {
  /** The cursor of the previous page of the same query. */
  cursor?: string | undefined;
}

export interface QueryPage {
  entries: Entry[];
  /** Where the next page begins. It is undefined at the end. */
  cursor: string | undefined;
}

const DEFAULT_PAGE_SIZE = 100;

export async function* query(transport: Transport, options: QueryOptions): AsyncGenerator<Entry, void> {
  const ask = prepare(transport, options, { include_values: true });
  yield* paged(options.limit, async (size, token) => {
    const { entries, cursor } = await ask(size, token, options);
    return [entries, cursor];
  });
}

export async function queryPage(transport: Transport, options: QueryPageOptions): Promise<QueryPage> {
  const { limit = DEFAULT_PAGE_SIZE, signal } = options;
  const ask = prepare(transport, options, { include_values: true });
  const remaining = sharingTimeout({ signal, timeout: transport.timeout(options) });

  const entries: Entry[] = [];
  let cursor = options.cursor;
  do {
    const page = await ask(Math.min(limit - entries.length, PAGE_SIZE), cursor, remaining());
    entries.push(...page.entries);
    cursor = page.cursor;
  } while (cursor && entries.length < limit);
  return { entries, cursor };
}

export async function count(transport: Transport, options: CountOptions): Promise<number> {
  const ask = prepare(transport, options, { count: true });
  const remaining = sharingTimeout(options);

  let total = 0;
  let cursor: string | undefined;
  do {
    const page = await ask(undefined, cursor, remaining());
    total += page.count;
    cursor = page.cursor;
  } while (cursor);
  return total;
}

/** Checks and copies a query, and returns the function that sends one request for it. */
function prepare(transport: Transport, query: QueryOptions, wanted: { include_values: true } | { count: true }) {
  const { orderBy, reverse, scan } = query;
  const prefix = expect("prefix", query.prefix);
  const common = { prefix, order_by: orderBy?.slice(), reverse, scan, ...wanted };
  const exact = encodeWhere("where" in query ? query.where! : {});
  // A shared request passes through JSON.stringify, which has no way to write a large bigint.
  const where: unknown = JSON.parse(exact);
  const shareable = JSON.stringify(where) === exact;

  function read(reply: Reply) {
    const page = readJson<Page & { count: number }>(reply);
    const entries = rowsOf(page).map((row) => transport.values.entry(row.key, row));
    return { entries, count: page.count, cursor: page.next_page_token || undefined };
  }
  return (limit: number | undefined, page_token: string | undefined, options: CallOptions) => {
    const fields = { ...common, limit, page_token };
    const body = `{"where":${exact},${JSON.stringify(fields).slice(1)}`;
    const short = !page_token && limit !== undefined && limit <= SHORT_PAGE_SIZE;
    const call = short && shareable ? () => ({ op: "query", where, ...fields }) : undefined;
    return transport.send(
      { method: "POST", path: "query", since: "0.6.0", body, subject: prefix, call, read },
      options,
    );
  };
}
