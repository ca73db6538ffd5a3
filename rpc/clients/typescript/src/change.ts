// Patches and deletions of all keys that a query finds.

import { withoutValue } from "./commit.js";
import { amend, PairDBError } from "./errors.js";
import { readJson, type Reply } from "./http.js";
import { MAX_NUMBER } from "./keys.js";
import type { WriteOptions } from "./options.js";
import { type Edits, encodePatch } from "./patch.js";
import { type OrderOptions, type RecordBody, Selection } from "./selection.js";
import type { Transport } from "./transport.js";
import type { Entry } from "./value.js";
import type { Filter } from "./where.js";

export interface DeleteWhereOptions<T = unknown> extends OrderOptions<T>, WriteOptions {
  /** It must not be empty. */
  where: Filter<T>;
  /** The most keys to change. The default is all. `orderBy` needs a limit of at most 2,500. */
  limit?: number | undefined;
  /** The result has the entries. */
  returning?: boolean | undefined;
}

export interface PatchWhereOptions<T = unknown> extends DeleteWhereOptions<T>, Edits<T> {}

export interface Changed {
  /** How many keys were patched or deleted. */
  count: number;
  /** With `returning`: the new entries, or the deleted ones. They have no version. */
  entries: Entry[];
}

interface PortionBody {
  count: number;
  next_page_token?: string;
  records?: RecordBody[];
  advice?: string;
}

export function patchWhere(transport: Transport, options: PatchWhereOptions): Promise<Changed> {
  const { set, remove, add, append } = options;
  return change(transport, "patch-where", options, `"patch":${encodePatch({ set, remove, add, append })}`);
}

export function deleteWhere(transport: Transport, options: DeleteWhereOptions): Promise<Changed> {
  return change(transport, "delete-where", options);
}

/** Sends the request, and repeats it for each further portion. */
async function change(transport: Transport, path: string, options: DeleteWhereOptions, ...patch: string[]) {
  const { limit, prefix, returning, idempotencyKey: chosen } = options;
  const selection = new Selection(transport, options, { returning });
  const done: Changed = { count: 0, entries: [] };
  let page_token = "";
  for (let number = 0; number === 0 || page_token; number++) {
    // Before cluster version 9, no token numbers its portion, and a coordinator may split any call.
    const idempotencyKey = chosen && /^\d/.test(page_token) ? `${chosen}/${number}` : chosen;
    const fields = { limit: limit && Math.min(limit - done.count, MAX_NUMBER), page_token: page_token || undefined };
    const guard = transport.guard({ ...options, idempotencyKey });
    const request = { ...selection.request(path, fields, ...patch), write: true, guard, contends: [prefix] };
    const portion = await transport.send({ ...request, read: readPortion }, options).catch((error: unknown) => {
      const { count } = done;
      throw error instanceof PairDBError ? amend(error, { count, outcome: count ? "in_doubt" : error.outcome }) : error;
    });
    selection.logAdvice(portion);
    done.count += portion.count;
    for (const record of portion.records ?? []) {
      const entry = transport.values.entry(record.key, record);
      done.entries.push(record.value_omitted ? withoutValue(entry) : entry);
    }
    page_token = portion.next_page_token ?? "";
  }
  return done;
}

/** A proxy's page may have the status 200, and be JSON too. */
function readPortion(reply: Reply): PortionBody {
  const portion = readJson<PortionBody>(reply);
  if (typeof portion.count !== "number") throw new Error("the response has no count");
  return portion;
}
