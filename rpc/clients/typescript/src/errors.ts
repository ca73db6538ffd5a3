import { brand } from "./brand.js";

/**
 * Whether a failed write has had no effect and never will, or may take effect at most once.
 * Only `RECORD_NOT_KEPT` is `applied`.
 */
export type Outcome = "not_applied" | "in_doubt" | "applied";

/** Reasons that may pass. The client retries until its deadline before it reports one. */
const TEMPORARY = [
  "CONTENTION",
  "DEADLINE_EXCEEDED",
  "IDEMPOTENCY_UNAVAILABLE",
  "INDEX_BUILDING",
  "METADATA_UNAVAILABLE",
  "OVERLOADED",
  "QUORUM_NOT_REACHED",
  "RATE_LIMIT_EXCEEDED",
  "SHUTTING_DOWN",
  "STARTING",
  "TENANT_CLOSED",
  "TOKEN_UNAVAILABLE", // The token function has failed.
  "UNAVAILABLE", // No coordinator has responded.
] as const;

/** Reasons that the coordinator stores with the idempotency key, and that therefore hold for all attempts. */
export const STORED = ["CONDITION_NOT_MET", "NOT_A_NUMBER", "OUT_OF_BOUNDS"] as const;

/** Why a call has failed. `ops/docs/errors.md` explains the coordinator's reasons. Later releases may add more. */
export type Reason =
  | (typeof TEMPORARY)[number]
  | (typeof STORED)[number]
  | "BAD_CERTIFICATE" // The settings for TLS fit no coordinator.
  | "UNEXPECTED_RESPONSE" // Something other than a coordinator has responded, as with a redirect.
  | "CANCELED" // The caller's signal has aborted.
  | "CHANGES_MISSED" // A watch without `relist` would have to list all keys again.
  | "CLOSED" // The client or the mirror was closed.
  | "FORBIDDEN"
  | "IDEMPOTENCY_KEY_CONFLICT"
  | "INDEX_NOT_FOUND"
  | "INTERNAL"
  | "INVALID_REPLICATION_FACTOR"
  | "INVALID_REQUEST"
  | "KEY_NOT_FOUND"
  | "LEASE_HELD"
  | "LEASE_LOST" // The lease has ended before its callback.
  | "NOT_COMPARABLE"
  | "NOT_UNIQUE"
  | "OUTCOME_UNKNOWN"
  | "QUERY_TOO_COSTLY"
  | "QUOTA_EXCEEDED"
  | "RECORD_NOT_KEPT" // A patch is applied, but its record is too large to be returned.
  | "TENANT_EXISTS"
  | "TENANT_FROZEN"
  | "TENANT_NOT_FOUND"
  | "UNAUTHENTICATED"
  | "UPGRADE_UNFINISHED";

type Details = Partial<Omit<PairDBError, "name" | "message" | "stack" | "reason" | "temporary">>;

/** The error of a call. Base decisions on `reason` and `outcome`, not on the message. */
export class PairDBError extends Error {
  static {
    brand(this, "PairDBError");
  }

  override readonly name: string = "PairDBError";
  readonly reason: Reason;
  /**
   * The outcome of all attempts of this call together.
   * An earlier call with the same idempotency key stays in doubt.
   */
  declare readonly outcome?: Outcome;
  /** How often the request was tried. */
  declare readonly attempts?: number;
  /** Milliseconds that the coordinator asks clients to wait. */
  declare readonly retryAfter?: number;
  /** Identifies the request in the coordinator's log. */
  declare readonly requestId?: string;
  /** With `CONDITION_NOT_MET`: the key's version, unless the key is absent. */
  declare readonly version?: string;
  /** With `LEASE_HELD`: who has the lease. */
  declare readonly holder?: string;
  /** The index of the step that has ended a transaction. */
  declare readonly step?: number;
  /** The key of that step, if it comes from the function of `transact`. With `NOT_UNIQUE`: the refused key. */
  declare readonly key?: string;
  /** With `NOT_UNIQUE`: the fields of the unique index. */
  declare readonly fields?: readonly string[];
  /** How many keys `patchWhere`, `deleteWhere`, `deleteMany` or `deleteRange` has certainly changed. */
  declare readonly count?: number;
  /** The error is the stored response to an earlier request with the same idempotency key. */
  declare readonly duplicate?: boolean;

  constructor(reason: Reason, message: string, { cause, ...details }: Details = {}) {
    super(message, cause === undefined ? {} : { cause });
    this.reason = reason;
    Object.assign(this, Object.fromEntries(Object.entries(details).filter(([, value]) => value !== undefined)));
  }

  /** Whether the same call may succeed later. Repeat a write that is `in_doubt` only with its idempotency key. */
  get temporary(): boolean {
    return hasReason(this, ...TEMPORARY);
  }
}

/** The error of a `putMany` in which some keys have failed. All other keys were written. */
export class BatchError extends PairDBError {
  static {
    brand(this, "BatchError");
  }

  override readonly name = "BatchError";
  /** The error of each key that has failed, with the key's own outcome. */
  readonly failed: ReadonlyMap<string, PairDBError>;

  constructor(failed: ReadonlyMap<string, PairDBError>, total: number) {
    const [key, first] = [...failed][0]!;
    const untouched = failed.size === total && [...failed.values()].every((e) => e.outcome === "not_applied");
    super(first.reason, `${failed.size} of ${total} keys have failed; ${JSON.stringify(key)}: ${first.message}`, {
      outcome: untouched ? "not_applied" : "in_doubt",
    });
    this.failed = failed;
  }
}

/** Returns a copy of an error with other details. Concurrent calls may share the original. */
export function amend(error: PairDBError, details: Details): PairDBError {
  return new PairDBError(error.reason, error.message, { ...error, cause: error.cause, ...details });
}

export function invalid(message: string, cause?: unknown): PairDBError {
  return new PairDBError("INVALID_REQUEST", message, { outcome: "not_applied", cause });
}

/** Returns the error of a patch whose `returning` gets no record, because a receipt or a response had no room. */
export function recordNotKept(key: string): PairDBError {
  const message = `${JSON.stringify(key)} is patched, but too large to be returned: get the key`;
  return new PairDBError("RECORD_NOT_KEPT", message, { outcome: "applied", key, count: 1 });
}

export function hasReason(error: unknown, ...reasons: Reason[]): error is PairDBError {
  return error instanceof PairDBError && reasons.includes(error.reason);
}
