import { checked, checkedDeletion } from "./arguments.js";
import { invalid } from "./errors.js";
import { readJson, type Reply } from "./http.js";
import type { KeyRange } from "./key-range.js";
import type { Expiry, WriteOptions } from "./options.js";
import { decodeSums, EncodedPatch, type Patch, type Sums } from "./patch.js";
import { type Duration, millisecondsOf, unixMsOf } from "./time.js";
import type { Transport } from "./transport.js";
import type { Entry, EntryBody, Value, Values } from "./value.js";

/** A declared transaction. If all comparisons hold, `then` runs, and if not, `otherwise`. */
export interface Program {
  compare?: readonly Comparison[];
  then?: readonly Step[];
  otherwise?: readonly Step[];
}

type Test = { absent: true } | { present: true } | { version: string };

/** A range is absent if it has no key. A lease has its token until it is released, or given to another holder. */
export type Comparison =
  | ({ key: string } & (Test | { value: Value }))
  | ({ range: KeyRange } & Test)
  | { lease: string; fencingToken: bigint };

export type Step =
  | { get: string }
  | ({ put: string; value: Value } & Expiry)
  | { delete: string }
  | { getRange: KeyRange; values?: boolean | undefined }
  | { deleteRange: KeyRange }
  | ({ patch: string; returning?: boolean | undefined } & Patch)
  | Increment;

type Increment = { increment: string } & IncrementOptions;

/** All numbers are 64-bit integers. A result outside `min` and `max` fails with `OUT_OF_BOUNDS`. */
export interface IncrementOptions {
  /** What to add. The default is 1. */
  by?: bigint | number | undefined;
  /** What an absent key counts as. The default is 0. */
  initial?: bigint | number | undefined;
  min?: bigint | number | undefined;
  max?: bigint | number | undefined;
  /** Milliseconds until a counter that this increment creates expires, rounded up to seconds. */
  ttl?: Duration | undefined;
}

export interface Committed {
  /** All comparisons have held. */
  matched: boolean;
  /** One result for each step that has run. */
  results: StepResult[];
  /** An earlier request with the same idempotency key has run the transaction. */
  duplicate: boolean;
}

/** What `transact` learns from a commit. */
export interface Verdict extends Committed {
  /** The first comparison that did not hold. */
  failed: Comparison | undefined;
}

export interface StepResult {
  /**
   * What a `get` has found, the sum of an `increment`, or the new value of a `patch` with `returning`.
   * The version is empty if the transaction wrote the key.
   */
  entry: Entry | undefined;
  /**
   * The key has a value, but the response had no room for it: 4 MiB, or 64 KiB in a duplicate.
   * `entry` then has the version, and using its value throws a RangeError.
   * A transaction fails with `INVALID_REQUEST` instead of omitting a value that it deletes or overwrites.
   */
  omitted: boolean;
  /** The sums of a `patch`. No other step has this field. */
  sums?: Sums;
  /** What a `getRange` has found. Only the steps of ranges have this field and the following ones. */
  entries?: RangeEntry[];
  /** The range's version, for a comparison. It is empty if an earlier step has changed the range. */
  version?: string;
  deleted?: number;
  /** The last key that was read or deleted. The next higher key is `lastKey + "\x01"`. */
  lastKey?: string;
}

/** A value is omitted if the response had no room for it, or with `values: false`. Using it throws a RangeError. */
export type RangeEntry = Entry & { omitted: boolean };

interface RangeBody {
  entries?: (EntryBody & { key: string; value_omitted?: boolean })[];
  version?: string;
  deleted?: number;
  last_key?: string;
}

interface CommittedBody {
  matched: boolean;
  results: (EntryBody & RangeBody & { absent: boolean; value_omitted: boolean; sums?: Record<string, string> })[];
  is_duplicate: boolean;
  failed_comparison?: number;
}

export async function commit(transport: Transport, program: Program, options: WriteOptions): Promise<Verdict> {
  const { values } = transport;
  const compare = Array.from(program.compare ?? [], (comparison) => encodeComparison(values, comparison));
  const then = Array.from(program.then ?? [], (step) => encodeStep(values, step));
  const otherwise = Array.from(program.otherwise ?? [], (step) => encodeStep(values, step));
  const write = [...then, ...otherwise].some((step) => !step.kind.startsWith("KIND_READ"));
  const guard = write ? transport.guard(options, undefined, receiptTag([...then, ...otherwise])) : undefined;
  const contends = [...new Set([...then, ...otherwise, ...compare].flatMap(({ key }) => key ?? []))];

  function read(response: Reply): Verdict {
    const { matched, results, is_duplicate: duplicate, failed_comparison = -1 } = readJson<CommittedBody>(response);
    const decode = ({ kind, key, include_values, returning }: EncodedStep, i: number): StepResult => {
      if (key === undefined) return decodeRange(values, results[i]!, !include_values);
      const { absent, value_omitted: omitted, sums, ...body } = results[i]!;
      const ofPatch = kind === "KIND_PATCH" ? { sums: decodeSums(sums) } : undefined;
      if (ofPatch && !returning) return { entry: undefined, omitted: false, ...ofPatch };
      const hasValue = (kind === "KIND_READ" || kind === "KIND_INCREMENT" || returning) && !absent;
      const entry = hasValue ? values.entry(key, body) : undefined;
      return { entry: entry && omitted ? withoutValue(entry) : entry, omitted, ...ofPatch };
    };
    const failed = program.compare?.[failed_comparison];
    return { matched, results: (matched ? then : otherwise).map(decode), duplicate, failed };
  }
  const transaction = { compare, then, otherwise };
  const body = JSON.stringify(transaction);
  const call = () => ({ op: "transact", transaction });
  const range = [...compare, ...then, ...otherwise].find((part) => part.range)?.range;
  const subject = contends[0] ?? (range && (range.prefix || range.start || ""));
  const request = { path: "transactions", guard, subject, contends, body, call, write, read };
  return transport.send({ method: "POST", ...request }, options);
}

/** Runs one increment. With the caller's idempotency key, it is the request that Go and the command line make. */
export async function increment(transport: Transport, step: Increment, options: WriteOptions): Promise<bigint> {
  if (options.idempotencyKey) {
    const { kind: _, ...fields } = encodeStep(transport.values, step);
    return incrementAlone(transport, step.increment, fields, options);
  }

  // A transaction has a certain outcome even on a busy key.
  const { results } = await commit(transport, { then: [step] }, options);
  return results[0]!.entry!.bigint();
}

/** Sends an increment outside a transaction. */
function incrementAlone(transport: Transport, key: string, fields: Encoded, options: WriteOptions): Promise<bigint> {
  const read = (reply: Reply) => BigInt(readJson<{ value: string }>(reply).value);
  const call = () => ({ op: "increment", increment: fields });
  const request = { path: "increments", body: JSON.stringify(fields), subject: key, contends: [key], call, read };
  return transport.send({ method: "POST", ...request, write: true, guard: transport.guard(options) }, options);
}

/**
 * Returns the first hash tag of a step that is short and printable ASCII, with its braces.
 * A receipt without a stamp is placed by its idempotency key. With the tag, it needs only the nodes of the step.
 */
function receiptTag(steps: EncodedStep[]): string | undefined {
  const names = steps.flatMap(({ key, range }) => [key, range?.prefix, range?.start]);
  return names.map((name) => /^[^{]*(\{[ -|~]{1,200}\})/.exec(name ?? "")?.[1]).find(Boolean);
}

function decodeRange(values: Values, body: RangeBody, namesOnly: boolean): StepResult {
  const entries = (body.entries ?? []).map(({ key, value_omitted = false, ...rest }) => {
    const entry = Object.assign(values.entry(key, rest), { omitted: namesOnly || value_omitted });
    return entry.omitted ? withoutValue(entry) : entry;
  });
  const { version, deleted = 0, last_key: lastKey = "" } = body;
  return { entry: undefined, omitted: false, entries, version, deleted, lastKey };
}

/** Makes each use of an entry's value throw. */
export function withoutValue<T extends Entry>(entry: T): T {
  const get = () => {
    // The commit has succeeded. A PairDBError would tell a handler that it has failed, and may be sent again.
    throw new RangeError(
      `the call has succeeded, but did not include the value of ${JSON.stringify(entry.key)}: get the key`,
    );
  };
  return Object.defineProperty(entry, "bytes", { get, enumerable: false });
}

type Encoded = { key?: string; range?: KeyRange; [field: string]: unknown };

function encodeRange(given: KeyRange): KeyRange {
  const range = checked("range of a commit", given);
  return { ...range, limit: range.limit && Math.min(range.limit, 2 ** 31 - 1) }; // The field has 32 bits.
}

function encodeComparison(values: Values, given: Comparison): Encoded {
  const subject = (["range", "lease"] as const).find((each) => each in Object(given));
  const comparison = checked(subject ? `${subject} comparison` : "comparison", given);
  if ("lease" in comparison) return { lease: comparison.lease, fencing_token: comparison.fencingToken?.toString() };
  if ("range" in comparison) return { ...comparison, range: encodeRange(comparison.range) };
  const { key, ...test } = comparison;
  if (Object.keys(test).length !== 1) throw invalid("a comparison needs one of absent, present, version and value");
  return "value" in test ? { key, value: values.encode(key, test.value).toString("base64") } : { key, ...test };
}

type EncodedStep = Encoded & {
  kind: `KIND_${"READ" | "WRITE" | "DELETE" | "INCREMENT" | "PATCH" | `${"READ" | "DELETE"}_RANGE`}`;
};

const VERBS = ["get", "put", "delete", "increment", "patch", "getRange", "deleteRange"] as const;

function encodeStep(values: Values, given: Step): EncodedStep {
  if (given instanceof EncodedPatch) {
    return { kind: "KIND_PATCH", key: given.patch, patch: given.text, returning: given.returning || undefined };
  }
  const verb = VERBS.find((each) => each in Object(given));
  if (!verb) throw invalid(`a step has none of ${VERBS.join(", ")}`);
  const step = checked(`${verb} step`, given);
  if ("get" in step) return { kind: "KIND_READ", key: step.get };
  if ("delete" in step) return { kind: "KIND_DELETE", key: step.delete };
  if ("patch" in step) return encodeStep(values, new EncodedPatch(step.patch, step, step.returning));
  if ("deleteRange" in step)
    return { kind: "KIND_DELETE_RANGE", range: encodeRange(checkedDeletion(step.deleteRange)) };
  if ("getRange" in step) {
    return { kind: "KIND_READ_RANGE", range: encodeRange(step.getRange), include_values: step.values ?? true };
  }
  const { ttl, expiresAt, keepTtl }: Expiry = step;
  const ttl_seconds = ttl && Math.max(Math.ceil(millisecondsOf(ttl) / 1000), 1); // 0 would mean never.
  const expiry = { ttl_seconds, expires_at_ms: expiresAt && unixMsOf(expiresAt), keep_ttl: keepTtl };
  if ("put" in step) {
    const value = values.encode(step.put, step.value).toString("base64");
    return { kind: "KIND_WRITE", key: step.put, value, ...expiry };
  }
  // JSON does not round text.
  const [delta, initial, min, max] = [step.by ?? 1, step.initial, step.min, step.max].map((n) => n?.toString());
  return { kind: "KIND_INCREMENT", key: step.increment, delta, initial, min, max, ...expiry };
}
