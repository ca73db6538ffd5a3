// A patch as JSON, and its sums. The coordinator checks the paths, and applies the patch.

import { expect, type Rule } from "./arguments.js";
import { invalid, type PairDBError } from "./errors.js";
import { isExactNumber } from "./exact-number.js";
import type { Closed, Having, Path, PathOf, SingleFields, ValueOf } from "./fields.js";
import { parse, stringify } from "./json.js";
import type { Value } from "./value.js";
import { encodeObject, encodeWhere, isPlain, type Filter } from "./where.js";

/**
 * Changes some fields of a JSON object, such as `status` or `address.city`. Its up to 64 edits must not
 * overlap. Values become JSON without the client's codec. An explicit `undefined` is an error.
 * With a record's type as `T`, the compiler checks the fields and their values.
 */
export interface Edits<T = unknown> {
  set?: unknown extends T ? Readonly<Record<string, Value>> : Closed<SettableFieldsOf<T>>;
  /** Of a record's type, only optional fields can be removed. */
  remove?: readonly (unknown extends T ? string : PathOf<Having<SingleFields<T>, undefined>> | Path)[];
  /** Adds exactly, in decimals. A missing field and null count as 0. */
  add?: unknown extends T ? Readonly<Record<string, number | bigint>> : Closed<NumberFieldsOf<T>>;
  /** Adds one element to each array. A missing field and null count as an empty array. */
  append?: unknown extends T ? Readonly<Record<string, Value>> : Closed<ArrayFieldsOf<T>>;
}

/** The edits of one key. */
export interface Patch<T = unknown> extends Edits<T> {
  /** Conditions as in a query. */
  where?: Filter<T>;
  /** What an absent key counts as, also for `where`. Without it, the patch of an absent key fails. */
  initial?: unknown extends T ? object : Partial<T>;
}

// The compiler's errors show these names, as in "'note' does not exist in type 'NumberFieldsOf<Order>'".
type SettableFieldsOf<T> = { readonly [F in SingleFields<T> as PathOf<F>]?: ValueOf<F> };
type NumberFieldsOf<T> = { readonly [F in Having<SingleFields<T>, number | bigint> as PathOf<F>]?: number | bigint };
type ArrayFieldsOf<T> = {
  readonly [F in Having<SingleFields<T>, readonly unknown[]> as PathOf<F>]?: ElementOf<ValueOf<F>>;
};
type ElementOf<V> = unknown extends V ? Value : V extends readonly (infer Element)[] ? Element : never;

/** The new number in each field of `add`, as `Entry.json` would return it, and so with all its digits. */
export type Sums = Record<string, number | bigint>;

const EDITS: Rule = ['a plain object that maps fields to values, such as { "address.zip": 1 }', isPlain];
const INITIAL: Rule = ["a plain object", isPlain];
// A larger number may have been rounded already.
const DELTA: Rule = [
  "a bigint, or a number of at most Number.MAX_SAFE_INTEGER in size",
  (v) => typeof v === "bigint" || isExactNumber(v) || (typeof v === "number" && Math.abs(v) <= Number.MAX_SAFE_INTEGER),
];

/** A step whose patch is text already, so that later changes of the caller's objects do not reach it. */
export class EncodedPatch {
  readonly text: string;

  constructor(
    /** The key, as in any patch step. */
    readonly patch: string,
    parts: Patch,
    readonly returning?: boolean,
  ) {
    this.text = encodePatch(parts);
  }
}

export function encodePatch({ where, initial, set, remove, add, append }: Patch): string {
  const parts: string[] = [];
  if (where !== undefined) parts.push(`"where":${encodeWhere(where)}`);
  if (initial !== undefined) parts.push(`"initial":${encodeValue("initial", expect("initial", initial, INITIAL))}`);
  if (set !== undefined) parts.push(encodeEdits("set", set, encodeValue));
  if (remove !== undefined) parts.push(`"remove":${JSON.stringify(remove)}`);
  if (add !== undefined) parts.push(encodeEdits("add", add, encodeDelta));
  if (append !== undefined) parts.push(encodeEdits("append", append, encodeValue));
  return `{${parts.join()}}`;
}

function encodeEdits(operator: string, edits: object, encode: (what: string, value: unknown) => string): string {
  const encodeField = (field: string, value: unknown) =>
    encode(`${operator}: the value for the field ${JSON.stringify(field)}`, value);
  return `"${operator}":${encodeObject(operator, expect(operator, edits, EDITS), encodeField)}`;
}

function encodeValue(what: string, value: unknown): string {
  try {
    return stringify(value);
  } catch (error) {
    const { message, cause } = error as PairDBError;
    throw invalid(`${what}: ${cause ?? message}; want plain data, or an object with toJSON`, cause);
  }
}

function encodeDelta(what: string, delta: unknown): string {
  return String(expect(what, delta, DELTA));
}

export function decodeSums(sums: Record<string, string> = {}): Sums {
  return Object.fromEntries(Object.entries(sums).map(([field, text]) => [field, parse(text) as number | bigint]));
}
