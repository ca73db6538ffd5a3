// JavaScript checks no types. An argument that the client would ignore or misread must fail its call instead.

import { invalid } from "./errors.js";
import { millisecondsOf, unixMsOf } from "./time.js";
import { tagOf } from "./type-tag.js";

/** Returns the entries of a Map or of a plain object. */
export const entriesOf = (value: any): [any, any][] => (tagOf(value) === "Map" ? [...value] : Object.entries(value));
export const fitsHeader = (text: string) => !/^ | $|[\0-\x1f\x7f]/.test(text);

export type Rule = readonly [want: string, holds: (value: any) => unknown];

export const TEXT: Rule = ["well-formed text", (v) => typeof v === "string" && v.isWellFormed()];
export const FUNCTION: Rule = ["a function", (v) => typeof v === "function"];
export const ITERABLE: Rule = ["an iterable other than text", (v) => typeof v === "object" && v?.[Symbol.iterator]];
export const PAIR: Rule = ["[key, value]", (v) => Array.isArray(v) && v.length === 2];
export const FIELD_LIST: Rule = ["an array of fields", (v) => Array.isArray(v) && Array.from(v).every(TEXT[1])];
// A URL cannot have these segments, even with escapes.
export const TENANT: Rule = ['text other than "", "." and ".."', (v) => TEXT[1](v) && !["", ".", ".."].includes(v)];
const optional = ([want, holds]: Rule): Rule => [want, (v) => v === undefined || holds(v)];
const either = (a: Rule, b: Rule): Rule => [`${a[0]}, or ${b[0]}`, (v) => a[1](v) || b[1](v)];
const text = optional(TEXT);
const name = optional(["text that is not empty", (v) => TEXT[1](v) && v]);
const callback = optional(FUNCTION);
const flag = optional(["true or false", (v) => typeof v === "boolean"]);
const list = optional(["an array", Array.isArray]);
const duration = ([want, holds]: Rule) => optional([`${want}, or such a Duration`, (v) => holds(millisecondsOf(v))]);
const ttl = duration(["positive, finite milliseconds", (v) => Number.isFinite(v) && v > 0]);
const timeout = duration(["positive milliseconds", (v) => typeof v === "number" && v > 0]);
const consistency = optional(["one, quorum or all", (v) => ["one", "quorum", "all"].includes(v)]);
const expiresAt = optional(["a Date or a time of Temporal after 1970", (v) => unixMsOf(v) > 0]);
const limit = optional(["a whole number", (v) => typeof v === "number" && v >= 0 && Math.floor(v) === v]);
const positiveLimit = optional(["a whole number of at least 1", (v) => limit[1](v) && v > 0]);
const margin = duration(["milliseconds", Number.isFinite]);
const isInt64 = (v: unknown) => (typeof v === "bigint" ? BigInt.asIntN(64, v) === v : Number.isSafeInteger(v));
export const INT64: Rule = ["a safe integer or a bigint of 64 bits", isInt64];
const int64 = optional(INT64);
const pem = either(name, ["bytes", (v) => tagOf(v) === "Uint8Array"]);
const codec = optional(["encode and decode", (v) => FUNCTION[1](v?.encode) && FUNCTION[1](v.decode)]);
const version: Rule = [
  "the version of an entry (from a range, only with metadata)",
  (v) => TEXT[1](v) && /^[^"]+$/.test(v),
];
const value: Rule = ["a value", (v) => v !== undefined];
// HTTP drops outer spaces, which would make two keys the same.
const idempotencyKey = optional(["printable text without outer spaces", (v) => name[1](v) && fitsHeader(v)]);
const positive = optional(["a positive integer", (v) => Number.isSafeInteger(v) && v > 0]);
const allowance = either(positive, ["unlimited or default", (v) => v === "unlimited" || v === "default"]);
const partitionBy = optional(["key, tag or tenant", (v) => ["key", "tag", "tenant"].includes(v)]);
const natural = optional(["an integer of at least 0", (v) => Number.isSafeInteger(v) && v >= 0]);
const isTokenOfTenant = (pair: unknown[]) => pair.every((each) => TEXT[1](each) && each);
const resumeTokens = optional([
  "a Map or an object from tenant ids to resume tokens that are not empty",
  (v) => ["Map", "Object"].includes(tagOf(v)) && entriesOf(v).every(isTokenOfTenant),
]);
const GROUP_FIELDS: Rule = ["an array of 1 to 3 fields", (v) => FIELD_LIST[1](v) && v.length > 0];
const fieldList = optional(FIELD_LIST);
const include = optional([
  'an object that maps names to a prefix and fields, as in { by: ["user/", "author"] }',
  (v) => tagOf(v) === "Object" && Object.values(v).every(FIELD_LIST[1]),
]);
const yes: Rule = ["true", (v) => v === true];

const call = { signal: optional(["an AbortSignal", (v) => typeof v?.aborted === "boolean"]), timeout };
const bounds = { prefix: text, start: text, end: text, reverse: flag, limit };
const listing = { ...call, ...bounds, after: text };
// An explicit `undefined` for `where` or `keys` would select more keys.
const count = { ...call, prefix: TEXT, where: value, scan: flag, maxVisited: positive, keys: ITERABLE };
const ordered = { ...count, orderBy: either(name, FIELD_LIST), reverse: flag };
const query = { ...ordered, limit, offset: natural, include };
const index = { ...call, tenants: name, unique: flag };
const transact = { ...call, idempotent: flag };
const commit = { ...transact, idempotencyKey };
const remove = { ...commit, consistency, ifPresent: flag, ifVersion: version };
const expiry = { ttl, expiresAt, keepTtl: flag };
const counter = { by: int64, initial: int64, min: int64, max: int64, ttl };
const edits = { set: value, remove: FIELD_LIST, add: value, append: value };
const patch = { ...edits, where: value, initial: value };
const deleteWhere = { ...commit, ...ordered, limit: positiveLimit, returning: flag };
const access = { tenant: name, token: either(text, FUNCTION), ca: pem, cert: pem, key: pem };

export const FIELDS = {
  client: { addresses: either(text, list), ...access, timeout, consistency, idempotent: flag, codec, fetch: callback },
  call,
  get: { ...call, consistency },
  put: { ...remove, ...expiry, ifAbsent: flag },
  putMany: { ...transact, ...expiry, consistency },
  delete: remove,
  deleteMany: { ...transact, consistency },
  deleteRange: { ...transact, consistency },
  "key range": bounds,
  // A limit of 0 and an empty end would count as no bound, although both select no key.
  "range of a commit": { ...bounds, limit: positiveLimit },
  "range to delete": { ...bounds, limit: positiveLimit, end: name },
  increment: { ...commit, ...counter },
  patch: { ...commit, ...patch, returning: flag },
  patchWhere: { ...deleteWhere, ...edits },
  deleteWhere,
  commit,
  transact,
  expiry,
  counter,
  edits: patch,
  range: { ...listing, metadata: flag, atomic: flag },
  keys: { ...listing, delimiter: text, atomic: flag },
  stats: { ...listing, delimiter: text },
  query,
  queryPage: { ...query, limit: positiveLimit, cursor: text, countUpTo: positive },
  count,
  countBy: { ...count, fields: GROUP_FIELDS },
  aggregate: { ...count, by: fieldList, sum: fieldList, min: fieldList, max: fieldList },
  createIndex: index,
  deleteIndex: index,
  watch: { ...call, fromNow: flag, resumeToken: name, relist: flag },
  watchTenants: { ...call, prefix: text, tenants: name, resumeTokens, shard: natural, shards: positive, relist: flag },
  mirror: { ...call, onChange: callback },
  lease: { ...call, ttl, margin, holder: name, value: text, wait: flag },
  createTenant: { ...call, replicationFactor: positive, partitionBy, audit: flag },
  limits: { operationsPerSecond: allowance, bytesPerSecond: allowance, concurrency: allowance, storedBytes: allowance },
  program: { compare: list, then: list, otherwise: list },
  comparison: { key: TEXT, absent: yes, present: yes, version, value },
  "range comparison": { range: value, absent: yes, present: yes, version },
  "lease comparison": { lease: TEXT, fencingToken: int64 },
  "getRange step": { getRange: value, values: flag },
  "deleteRange step": { deleteRange: value },
  "get step": { get: TEXT },
  "put step": { put: TEXT, value, ...expiry },
  "delete step": { delete: TEXT },
  "increment step": { increment: TEXT, ...counter },
  "patch step": { patch: TEXT, ...patch, returning: flag },
};

/** Returns an argument, or throws if it breaks a rule. The error shows no text, which may be a secret. */
export function expect<T>(what: string, given: T, [want, holds]: Rule = TEXT): T {
  if (holds(given)) return given;
  throw invalid(`${what} is ${typeof given === "number" ? given : `an invalid ${tagOf(given)}`}, want ${want}`);
}

/** Returns a copy of an object, or throws unless all its fields are allowed and valid. */
export function checked<T extends object>(kind: keyof typeof FIELDS, given: T, surplus?: unknown): T {
  const rules: Record<string, Rule> = FIELDS[kind];
  const refuse = (what: string) => invalid(`${kind} got ${what}, want { ${Object.keys(rules).join(", ")} }`);
  if (surplus !== undefined) throw refuse("one argument too many");
  if (tagOf(given) !== "Object") throw refuse(`a value of the type ${tagOf(given)}`);
  for (const field in given) if (!Object.hasOwn(rules, field)) throw refuse(`the field ${field}`);
  const copy: Record<string, any> = {};
  for (const field in rules) if (field in given) copy[field] = expect(field, given[field as keyof T], rules[field]);
  copy.expiresAt &&= new Date(unixMsOf(copy.expiresAt));
  return copy as T;
}

/** Returns a copy of a range to delete, or throws if an empty string would widen the range. */
export function checkedDeletion<T extends { prefix?: string | undefined; start?: unknown; end?: unknown }>(
  given: T,
): T {
  const range = checked("range to delete", given);
  if (range.prefix === "" && !(range.start && range.end)) {
    throw invalid("the prefix of a range to delete is empty; give it a value, or leave it out");
  }
  return range;
}
