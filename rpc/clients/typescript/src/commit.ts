import { checked } from "./arguments.js";
import { invalid } from "./errors.js";
import { readJson, type Reply } from "./http.js";
import type { Expiry, WriteOptions } from "./options.js";
import type { Transport } from "./transport.js";
import type { Entry, EntryBody, Value, Values } from "./value.js";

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
  const { values } = transport;
  const compare = Array.from(program.compare ?? [], (comparison) => encodeComparison(values, comparison));
  const then = Array.from(program.then ?? [], (step) => encodeStep(values, step));
  const otherwise = Array.from(program.otherwise ?? [], (step) => encodeStep(values, step));
  const write = [...then, ...otherwise].some((step) => step.kind !== "KIND_READ");
  const guard = write ? transport.guard(options) : undefined;
  const contends = [...new Set([...then, ...otherwise, ...compare].map(({ key }) => key))];

  function read(response: Reply): Committed {
    const { matched, results, is_duplicate: duplicate } = readJson<CommittedBody>(response);
    const decode = ({ kind, key }: EncodedStep, i: number): StepResult => {
      const { absent, value_omitted: omitted, ...body } = results[i]!;
      const hasValue = (kind === "KIND_READ" || kind === "KIND_INCREMENT") && !absent && !omitted;
      return { entry: hasValue ? values.entry(key, body) : undefined, omitted };
    };
    return { matched, results: (matched ? then : otherwise).map(decode), duplicate };
  }
  const transaction = { compare, then, otherwise };
  const body = JSON.stringify(transaction);
  const call = () => ({ op: "transact", transaction });
  return transport.send({ method: "POST", path: "transactions", guard, contends, body, call, write, read }, options);
}

function encodeComparison(values: Values, given: Comparison) {
  const { key, ...test } = checked("comparison", given);
  if (Object.keys(test).length !== 1) throw invalid("a comparison needs one of absent, present, version and value");
  return "value" in test ? { key, value: values.encode(key, test.value).toString("base64") } : { key, ...test };
}

type EncodedStep = { kind: `KIND_${"READ" | "WRITE" | "DELETE" | "INCREMENT"}`; key: string; [field: string]: unknown };

function encodeStep(values: Values, given: Step): EncodedStep {
  const verb = (["get", "put", "delete", "increment"] as const).find((each) => each in Object(given));
  if (!verb) throw invalid("a step has none of get, put, delete and increment");
  const step = checked(`${verb} step`, given);
  if ("get" in step) return { kind: "KIND_READ", key: step.get };
  if ("delete" in step) return { kind: "KIND_DELETE", key: step.delete };
  const { ttl, expiresAt, keepTtl }: Expiry = step;
  const expiry = { ttl_seconds: ttl && Math.ceil(ttl / 1000), expires_at_ms: expiresAt?.getTime(), keep_ttl: keepTtl };
  if ("put" in step) {
    const value = values.encode(step.put, step.value).toString("base64");
    return { kind: "KIND_WRITE", key: step.put, value, ...expiry };
  }
  // JSON does not round text.
  const [delta, initial, min, max] = [step.by ?? 1, step.initial, step.min, step.max].map((n) => n?.toString());
  return { kind: "KIND_INCREMENT", key: step.increment, delta, initial, min, max, ...expiry };
}
