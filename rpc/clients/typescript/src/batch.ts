import { randomUUID } from "node:crypto";
import { amend, BatchError, type ErrorBody, fromBody, outcomeOf, PairDBError, rejectIdempotencyKey } from "./errors.js";
import { type Attempt, readJson } from "./http.js";
import type { Expiry, KeyOptions } from "./options.js";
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

const MAX_JOBS = 1000;
/** The most characters of JSON in a batch of several jobs. */
const MAX_LENGTH = 1 << 20;

/** The read or write of one key. A job ends with a result, or else with an error. */
interface Job {
  readonly key: string;
  /** The job's element of the request, as JSON. */
  readonly json: string;
  result?: EntryBody;
  error?: PairDBError;
  inDoubt?: boolean;
}

export async function getMany(transport: Transport, keys: Iterable<string>, options: KeyOptions) {
  const jobs = [...new Set(keys)].map((key): Job => ({ key, json: JSON.stringify(wellFormed("a key", key)) }));
  await run(transport, "read", jobs, options);
  const entries = new Map<string, Entry>();
  for (const { key, result, error } of jobs) {
    if (result) entries.set(key, entryOf(key, result));
    else if (error?.reason !== "KEY_NOT_FOUND") throw error;
  }
  return entries;
}

export async function putMany(
  transport: Transport,
  values: Iterable<readonly [string, Value]>,
  options: KeyOptions & Expiry,
) {
  rejectIdempotencyKey(options);
  const expiry = expiryFields(options);
  const jobs = [...new Map(values)].map(([key, value]): Job => {
    const item = { key: wellFormed("a key", key), value: toBase64(encode(value)), idempotency_key: randomUUID() };
    return { key, json: JSON.stringify({ ...item, ...expiry }) };
  });
  await run(transport, "write", jobs, options);
  const failed = new Map<string, PairDBError>();
  for (const { key, result, error, inDoubt = false } of jobs) {
    if (!result && error) failed.set(key, amend(error, { outcome: outcomeOf(error, inDoubt) }));
  }
  if (failed.size > 0) throw new BatchError(failed, jobs.length);
}

/** Sends batches until all jobs have ended. A batch that fails as a whole ends all remaining jobs. */
async function run(transport: Transport, kind: "read" | "write", jobs: Job[], options: KeyOptions): Promise<void> {
  using scope = transport.scope(options.signal);
  for (let pending = jobs; pending.length > 0;) {
    const batch = firstBatch(pending);
    try {
      const again = await send(transport, kind, batch, options);
      pending = again.concat(pending.slice(batch.length));
      if (again.length > 0) await scope.sleep(Math.min(adviceOf(again), transport.timeout(options)));
    } catch (error) {
      if (!(error instanceof PairDBError)) throw error;
      for (const job of batch) job.inDoubt ||= error.outcome === "in_doubt";
      for (const job of pending) job.error = error;
      return;
    }
  }
}

function firstBatch(jobs: Job[]): Job[] {
  let length = 0;
  const end = jobs.findIndex((job, i) => i === MAX_JOBS || (length += job.json.length) > MAX_LENGTH);
  return end < 0 ? jobs : jobs.slice(0, Math.max(end, 1));
}

/** Sends a batch until at least one job has ended, and returns the jobs to try again. */
function send(transport: Transport, kind: "read" | "write", batch: Job[], options: KeyOptions): Promise<Job[]> {
  const { consistency = transport.consistency ?? "" } = options;
  const elements = batch.map((job) => job.json).join();
  const body = `{"${kind === "read" ? "keys" : "items"}":[${elements}],"consistency":${JSON.stringify(consistency)}}`;

  async function read(response: Response, { afterDoubt }: Attempt): Promise<Job[]> {
    const { results } = await readJson<{ results: (EntryBody & { error?: ErrorBody })[] }>(response);
    if (results.length !== batch.length) throw new Error(`${results.length} results for ${batch.length} keys`);
    for (const [i, job] of batch.entries()) {
      const { error, ...result } = results[i]!;
      job.error = error && fromBody(error);
      job.result = error ? undefined : result;
      job.inDoubt ||= afterDoubt || error?.outcome !== "not_applied";
    }
    const again = batch.filter((job) => job.error?.temporary);
    if (again.length < batch.length) return again;
    throw amend(again[0]!.error!, { outcome: "not_applied", retryAfter: adviceOf(again) }); // Each job has noted its own doubt.
  }
  return transport.send({ method: "POST", path: `batch/${kind}`, body, write: kind === "write", read }, options);
}

function adviceOf(jobs: Job[]): number {
  return Math.max(...jobs.map((job) => job.error?.retryAfter ?? 0));
}
