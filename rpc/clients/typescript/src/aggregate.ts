// Counts, sums, minimums and maximums of the entries that a query finds.

import type { GroupField, NumberField } from "./fields.js";
import type { Reply } from "./http.js";
import { parse } from "./json.js";
import { decodeSums, type Sums } from "./patch.js";
import { AT_ONCE, type CountOptions, Selection } from "./selection.js";
import type { Transport } from "./transport.js";

/** A field's value, as `Entry.json` would return it. A missing field is null. */
type Plain = string | number | bigint | boolean | null;

export interface CountByOptions<T = unknown> extends CountOptions<T> {
  /** One to three fields. One of them may have `[]`, and a key then counts once for each distinct element. */
  fields: readonly GroupField<T>[];
}

/** A value for each field of `countBy`, and how many keys have these values. */
export type Group = [values: Plain[], count: number];

/** `sum`, `min` and `max` have up to eight fields together. */
export interface AggregateOptions<T = unknown> extends CountOptions<T> {
  /** Up to three fields. One of them may have `[]`, and a key then counts once for each distinct element. */
  by?: readonly GroupField<T>[] | undefined;
  sum?: readonly NumberField<T>[] | undefined;
  min?: readonly GroupField<T>[] | undefined;
  max?: readonly GroupField<T>[] | undefined;
}

/** One group in the result of `aggregate`. */
export interface Aggregate {
  /** A value for each field of `by`. */
  values: Plain[];
  count: number;
  /** The exact sum of each field, as `Entry.json` would return that number. */
  sum: Sums;
  /** The lowest value of each field, or null if no entry has one. */
  min: Record<string, Plain>;
  max: Record<string, Plain>;
}

type GroupBody = Pick<Aggregate, "values" | "count"> &
  Partial<Pick<Aggregate, "min" | "max">> & { sum?: Record<string, string> };

interface CountBody {
  count: number;
  groups?: GroupBody[];
  next_page_token?: string;
  advice?: string;
}

export async function aggregate(transport: Transport, options: AggregateOptions): Promise<Aggregate[]> {
  const lists = [options.by, options.sum, options.min, options.max];
  const [count_by, sum, min, max] = lists.map((fields) => (fields?.length ? [...fields] : undefined));
  const body = await whole(new Selection(transport, options, { count: true, count_by, sum, min, max }));
  const groups = (count_by ?? sum ?? min ?? max) ? (body.groups ?? []) : [{ values: [], count: body.count }];
  return groups.map(aggregateOf);
}

/** Returns the whole count. Without a timeout, a first request finds out whether that is long. */
async function whole(selection: Selection): Promise<CountBody> {
  const { transport, options } = selection;
  function read({ value }: Reply): CountBody {
    const body = parse(String(value)) as CountBody; // JSON.parse would round a group's number.
    selection.logAdvice(body);
    return body;
  }
  const ask = (limit?: number) => transport.send({ ...selection.query({ limit }, !limit), read }, options);
  const first = options.timeout === undefined ? await ask(AT_ONCE) : undefined;
  return first && !first.next_page_token ? first : ask();
}

function aggregateOf({ values, count, sum, min = {}, max = {} }: GroupBody): Aggregate {
  return { values, count, sum: decodeSums(sum), min, max };
}
