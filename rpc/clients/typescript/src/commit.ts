import { randomUUID } from "node:crypto";
import { invalid } from "./errors.js";
import { readJson } from "./http.js";
import type { Expiry, WriteOptions } from "./options.js";
import type { Transport } from "./transport.js";
import {
  encode,
  type Entry,
  type EntryBody,
  entryOf,
  expiryFields,
  toBase64,
  type Value,
  wellFormed,
} from "./value.js";

/** A declared transaction. If all comparisons hold, `then` runs, and if not, `otherwise`. */
export interface Program {
  compare?: readonly Comparison[];
  then?: readonly Step[];
  otherwise?: readonly Step[];
}

export type Comparison = { key: string } & (
  { absent: true } | { present: true } | { version: string } | { value: Value }
);

export type Step =
  | { get: string }
  | ({ put: string; value: Value } & Expiry)
  | { delete: string }
  | ({ increment: string } & IncrementOptions);

/** All numbers are 64-bit integers. A result outside `min` and `max` fails with `OUT_OF_BOUNDS`. */
export interface IncrementOptions {
  /** What to add. The default is 1. */
  by?: bigint | number | undefined;
  /** What an absent key counts as. The default is 0. */
  initial?: bigint | number | undefined;
  min?: bigint | number | undefined;
  max?: bigint | number | undefined;
  /** Milliseconds until a counter that this increment creates expires, rounded up to seconds. */
  ttl?: number | undefined;
}

export interface Committed {
  /** All comparisons have held. */
  matched: boolean;
  /** One result for each step that has run. */
  results: StepResult[];
  /** An earlier request with the same idempotency key has run the transaction. */
  duplicate: boolean;
}

export interface StepResult {
  /** What a `get` has found, or the sum of an `increment`. The version is empty if the transaction wrote the key. */
  entry: Entry | undefined;
  /** The key has a value, but the response had no room for it: 4 MiB, or 64 KiB if the transaction writes. */
  omitted: boolean;
}

interface CommittedBody {
  matched: boolean;
  results: (EntryBody & { absent: boolean; value_omitted: boolean })[];
  is_duplicate: boolean;
}

export async function commit(transport: Transport, program: Program, options: WriteOptions): Promise<Committed> {
  const compare = (program.compare ?? []).map(encodeComparison);
  const then = (program.then ?? []).map(encodeStep);
  const otherwise = (program.otherwise ?? []).map(encodeStep);
  const write = [...then, ...otherwise].some((step) => step.kind !== "KIND_READ");
  const headers = { "Idempotency-Key": options.idempotencyKey ?? randomUUID() };

  async function read(response: Response): Promise<Committed> {
    const { matched, results, is_duplicate: duplicate } = await readJson<CommittedBody>(response);
    const decode = ({ kind, key }: EncodedStep, i: number): StepResult => {
      const { absent, value_omitted: omitted, ...body } = results[i]!;
      const hasValue = (kind === "KIND_READ" || kind === "KIND_INCREMENT") && !absent && !omitted;
      return { entry: hasValue ? entryOf(key, body) : undefined, omitted };
    };
    return { matched, results: (matched ? then : otherwise).map(decode), duplicate };
  }
  const body = JSON.stringify({ compare, then, otherwise });
  return transport.send({ method: "POST", path: "transactions", headers, body, write, read }, options);
}

function encodeComparison(comparison: Comparison): object {
  const encoded = { ...comparison, key: wellFormed("a key", comparison.key) };
  return "value" in comparison ? { ...encoded, value: toBase64(encode(comparison.value)) } : encoded;
}

interface EncodedStep {
  kind: `KIND_${"READ" | "WRITE" | "DELETE" | "INCREMENT"}`;
  key: string;
}

function encodeStep(step: Step): EncodedStep {
  const of = (kind: EncodedStep["kind"], key: string, fields?: object) => ({
    kind,
    key: wellFormed("a key", key),
    ...fields,
  });
  if ("get" in step) return of("KIND_READ", step.get);
  if ("delete" in step) return of("KIND_DELETE", step.delete);
  if ("put" in step) return of("KIND_WRITE", step.put, { value: toBase64(encode(step.value)), ...expiryFields(step) });
  if (!("increment" in step)) throw invalid("a step has none of get, put, delete and increment");
  return of("KIND_INCREMENT", step.increment, {
    delta: int64("by", step.by ?? 1),
    initial: int64("initial", step.initial),
    min: int64("min", step.min),
    max: int64("max", step.max),
    ...expiryFields({ ttl: step.ttl }),
  });
}

/** Returns an integer as text, which JSON does not round. */
function int64(name: string, n: bigint | number | undefined): string | undefined {
  if (n === undefined) return undefined;
  if (typeof n === "bigint" ? BigInt.asIntN(64, n) === n : Number.isSafeInteger(n)) return String(n);
  throw invalid(`${name} is ${n}, want a safe integer or a bigint of 64 bits`);
}
