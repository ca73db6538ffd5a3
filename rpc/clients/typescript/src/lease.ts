import { randomUUID } from "node:crypto";
import { hasReason, invalid, isTemporary, PairDBError } from "./errors.js";
import { events, reconnecting } from "./events.js";
import { type Attempt, readJson, requireNoContent } from "./http.js";
import type { CallOptions } from "./options.js";
import { backoff, Scope } from "./scope.js";
import type { Transport } from "./transport.js";
import { wellFormed } from "./value.js";

/** Milliseconds for which one request waits at a coordinator. A silent coordinator is noticed only afterwards. */
const WAIT = 10_000;
/** Milliseconds for a release. A lease that is not released expires. */
const RELEASE_TIMEOUT = 2000;

export interface LeaseOptions extends CallOptions {
  /** Milliseconds for which the lease stays taken after its holder dies. The default is 15,000. */
  ttl?: number | undefined;
  /** A lease that cannot be renewed counts as lost this many milliseconds early, which leaves time to stop. */
  margin?: number | undefined;
  /** The default is a random name. Two callers with the same name have the lease together. */
  holder?: string | undefined;
  /** Up to 1 KiB of text that others see, such as the holder's address. */
  value?: string | undefined;
  /** By default, the call outwaits holders, outages and `timeout`. With false, a taken lease fails with `LEASE_HELD`. */
  wait?: boolean | undefined;
}

/** A lease that this process holds. */
export interface Lease {
  /**
   * The fencing token, which is greater than that of every earlier holder. Send it with each request that the lease
   * protects, and let the receiver reject lower tokens than it has seen. Otherwise a paused holder can do harm.
   */
  readonly token: bigint;
  /** Aborts when the lease is lost, when the caller's signal aborts, and when the client is closed. */
  readonly signal: AbortSignal;
  /** Throws the reason of `signal`. This reads the clock, so it is right even just after the event loop was blocked. */
  check(): void;
}

export interface LeaseHolder {
  holder: string;
  value: string;
  token: bigint;
  /** Milliseconds for which the holder has the lease at most without a renewal. */
  left: number;
}

interface Grant {
  token: bigint;
  /** The monotonic time from which the TTL counts. It is earlier than the coordinator's. */
  since: number;
}

/** The requests of one holder for one lease. The holder's name makes each of them safe to repeat. */
class Claim {
  /** Milliseconds for which a grant counts. */
  readonly usable: number;
  readonly #transport: Transport;
  readonly #name: string;
  readonly #terms: object;

  constructor(transport: Transport, name: string, { ttl = 15_000, margin = 0, holder, value }: LeaseOptions) {
    if (!(margin >= 0 && margin < ttl && ttl < Infinity)) {
      throw invalid(`ttl is ${ttl} and margin is ${margin}, want 0 <= margin < ttl < Infinity`);
    }
    this.usable = ttl - margin;
    this.#transport = transport;
    this.#name = wellFormed("the name", name);
    this.#terms = { holder: wellFormed("holder", holder || randomUUID()), ttl_ms: Math.ceil(ttl), value };
  }

  async acquire(options: LeaseOptions): Promise<Grant> {
    using scope = this.#transport.scope(options.signal);
    const wait = options.wait === false ? 0 : WAIT;
    for (let failures = 1; ; failures++) {
      const began = performance.now();
      try {
        const body = JSON.stringify({ ...this.#terms, wait_ms: wait });
        const grant = await this.#transport.send(
          { method: "POST", ...this.#route(), body, wait, read: grantOf },
          options,
        );
        if (performance.now() < grant.since + this.usable) return grant;
        throw new PairDBError("DEADLINE_EXCEEDED", "the lease was granted too late to be of use", {
          outcome: "in_doubt",
        });
      } catch (error) {
        if (wait === 0 || !(isTemporary(error) || hasReason(error, "LEASE_HELD"))) throw error;
        await scope.sleep(began + backoff(failures) - performance.now());
      }
    }
  }

  renew(token: bigint, signal: AbortSignal): Promise<Grant> {
    const body = JSON.stringify({ ...this.#terms, fencing_token: String(token) });
    const options = { signal, timeout: this.usable / 4 }; // A renewal that hangs leaves time for two more.
    return this.#transport.send({ method: "PUT", ...this.#route(), body, detached: true, read: grantOf }, options);
  }

  release(token: bigint): Promise<void> {
    const route = this.#route({ fencing_token: String(token) });
    return this.#transport.send(
      { method: "DELETE", ...route, detached: true, read: requireNoContent },
      { timeout: RELEASE_TIMEOUT },
    );
  }

  #route(query?: object) {
    return { path: "leases/", query: { name: this.#name, ...query }, write: true, urgent: true };
  }
}

async function grantOf(response: Response, { sentAt }: Attempt): Promise<Grant> {
  const { fencing_token, waited_ms } = await readJson<{ fencing_token: string; waited_ms: number }>(response);
  return { token: BigInt(fencing_token), since: sentAt + waited_ms };
}

/** Renews a grant until it is lost or disposed of. A timer reports the loss, however long a renewal hangs. */
class Tenure implements Disposable {
  readonly #scope = new Scope();
  /** Aborts with the reason `LEASE_LOST`. */
  readonly signal: AbortSignal = this.#scope.signal;
  readonly #claim: Claim;
  #lastFailure: unknown;

  constructor(claim: Claim, grant: Grant) {
    this.#claim = claim;
    void this.#keep(grant);
  }

  /** Reports the loss by the clock, even if the timer has not fired yet. */
  check(): void {
    if (this.#scope.left <= 0) this.#scope.abort(this.#expired());
    this.signal.throwIfAborted();
  }

  [Symbol.dispose](): void {
    this.#scope.abort(lost("it was released"));
    this.#scope[Symbol.dispose]();
  }

  async #keep({ token, since }: Grant): Promise<void> {
    const { usable } = this.#claim;
    while (!this.signal.aborted) {
      this.#scope.expireIn(since + usable - performance.now(), () => this.#expired());
      await this.#scope.sleep(Math.max(since + usable / 3 - performance.now(), usable / 20));
      try {
        this.check();
        const renewed = await this.#claim.renew(token, this.signal);
        this.check();
        if (renewed.token !== token) this.#scope.abort(lost("it had ended before its renewal"));
        since = renewed.since;
        this.#lastFailure = undefined;
      } catch (error) {
        if (hasReason(error, "LEASE_HELD", "CONDITION_NOT_MET")) this.#scope.abort(lost(error.message, error));
        this.#lastFailure = error;
      }
    }
  }

  #expired(): PairDBError {
    return lost(`it was not renewed within ${this.#claim.usable} ms`, this.#lastFailure);
  }
}

function lost(why: string, cause?: unknown): PairDBError {
  return new PairDBError("LEASE_LOST", `the lease has ended: ${why}`, { cause });
}

export async function withLease<T>(
  transport: Transport,
  name: string,
  fn: (lease: Lease) => T | Promise<T>,
  options: LeaseOptions,
): Promise<T> {
  const claim = new Claim(transport, name, options);
  const grant = await claim.acquire(options);
  try {
    // The caller's signal only asks the function to stop. The renewals protect the function until it has.
    using tenure = new Tenure(claim, grant);
    using caller = transport.scope(options.signal);
    using work = new Scope(tenure.signal, caller.signal);
    const check = () => {
      tenure.check();
      work.signal.throwIfAborted();
    };
    try {
      check();
      const result = await fn({ token: grant.token, signal: work.signal, check });
      tenure.check();
      return result;
    } catch (error) {
      // Node's own functions wrap the reason of a signal in an AbortError.
      throw work.signal.aborted && error instanceof Error && error.cause === work.signal.reason ? error.cause : error;
    } finally {
      work.abort(lost("it was released"));
    }
  } finally {
    await claim.release(grant.token).catch(() => {});
  }
}

type HolderBody =
  { held: false } | { held: true; holder: string; value?: string; fencing_token: string; left_ms: number };

function holderOf(body: HolderBody): LeaseHolder | undefined {
  if (!body.held) return undefined;
  return { holder: body.holder, value: body.value ?? "", token: BigInt(body.fencing_token), left: body.left_ms };
}

export async function leaseHolder(transport: Transport, name: string, options: CallOptions) {
  return holderOf(
    await transport.send({ method: "GET", path: "leases/", query: { name }, read: readJson<HolderBody> }, options),
  );
}

export async function* followLease(transport: Transport, name: string, options: CallOptions) {
  const connect = () => events(transport, { path: "leases/", query: { name, follow: true } }, options);
  let last: LeaseHolder | undefined;
  let first = true;
  for await (const event of reconnecting(transport, options, connect)) {
    const holder = holderOf(JSON.parse(event.data));
    if (first || holder?.token !== last?.token || holder?.value !== last?.value) yield holder;
    [first, last] = [false, holder];
  }
}
