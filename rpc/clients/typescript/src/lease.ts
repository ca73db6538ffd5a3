import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { amend, hasReason, invalid, PairDBError } from "./errors.js";
import { events, reconnecting } from "./events.js";
import { type Attempt, readJson, type Reply, type Request, requireNoContent } from "./http.js";
import type { CallOptions } from "./options.js";
import { backoff, Scope } from "./scope.js";
import { type Duration, millisecondsOf } from "./time.js";
import type { Transport } from "./transport.js";

/** Milliseconds for which one request waits at a coordinator. A silent coordinator is noticed only afterwards. */
const WAIT = 10_000;
/** Milliseconds for a release. A lease that is not released expires. */
const RELEASE_TIMEOUT = 2000;
/** Milliseconds between looks at the clock. Timers do not count the time for which the machine sleeps. */
const TICK = 250;

export interface LeaseOptions extends CallOptions {
  /** Milliseconds for which the lease stays taken after its holder dies. The default is 15,000. */
  ttl?: Duration | undefined;
  /** A lease that cannot be renewed counts as lost this many milliseconds early, which leaves time to stop. */
  margin?: Duration | undefined;
  /** The default is a random name. Two callers with the same name have the lease together. */
  holder?: string | undefined;
  /** Up to 1 KiB of text that others see, such as the holder's address. */
  value?: string | undefined;
  /**
   * By default, the call outwaits holders, outages and `timeout`.
   * With false, a taken lease fails with `LEASE_HELD`.
   */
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
  /** Returns the milliseconds of the TTL that have passed. The coordinator counts fewer. */
  age(): number;
}

/** The requests of one holder for one lease. The holder's name makes each of them safe to repeat. */
class Claim {
  /** Milliseconds for which a grant counts. */
  readonly usable: number;
  readonly #terms: { holder: string; ttl_ms: number; value?: string };

  constructor(
    private readonly transport: Transport,
    private readonly name: string,
    { holder, value, ...durations }: LeaseOptions,
  ) {
    const ttl = millisecondsOf(durations.ttl) ?? 15_000;
    const margin = millisecondsOf(durations.margin) ?? 0;
    if (margin < 0 || margin >= ttl) throw invalid(`margin is ${margin}, want 0 <= margin < ttl, which is ${ttl}`);
    this.usable = ttl - margin;
    this.#terms = { holder: holder ?? randomUUID(), ttl_ms: Math.ceil(ttl), value };
  }

  async acquire(options: LeaseOptions): Promise<Grant> {
    using scope = this.transport.scope(options.signal);
    using _renewals = this.transport.renewTokenDuring(scope);
    const wait = options.wait === false ? 0 : WAIT;
    const request = this.#acquisition(wait);
    let inDoubt = false;
    for (let failures = 1; ; failures++) {
      const began = performance.now();
      try {
        const grant = await this.transport.send(request, options);
        if (grant.age() < this.usable) return grant;
        throw new PairDBError("DEADLINE_EXCEEDED", "the lease was granted too late to be of use");
      } catch (error) {
        if (!(error instanceof PairDBError)) throw error;
        inDoubt ||= error.outcome !== "not_applied";
        if (wait === 0 || !(error.temporary || error.reason === "LEASE_HELD")) {
          if (inDoubt && !options.holder) void this.#withdraw(); // A chosen name may belong to a live holder, too.
          throw amend(error, { outcome: inDoubt ? "in_doubt" : "not_applied" });
        }
        await scope.sleep(began + backoff(failures) - performance.now());
      }
    }
  }

  /** Returns a request that keeps its place in the line, however often it is sent. */
  #acquisition(wait: number): Request<Grant> {
    const began = performance.now();
    const body = (wait_ms: number) => JSON.stringify({ ...this.#terms, wait_ms });
    const request: Request<Grant> = { method: "POST", ...this.#route(), body: body(wait), wait, read: this.#grant };
    request.headers = {
      "PairDB-Waits-Again": wait > 0 ? "true" : undefined,
      get "PairDB-Waited-Ms"() {
        return String(Math.floor(performance.now() - began));
      },
    };
    request.onFailure = (error, coordinator) => {
      request.favorite = error.reason === "LEASE_HELD" ? coordinator : undefined;
      request.body = body(error.reason === "OVERLOADED" ? 0 : wait); // A free lease needs no room for a waiter.
    };
    return request;
  }

  /** Releases a grant that has not reached the caller. Behind a proxy, an abandoned request can go on waiting. */
  async #withdraw(): Promise<void> {
    for (const pause of [0, 1000, 2000, WAIT - 2000]) {
      await sleep(pause, undefined, { ref: pause === 0 });
      const seen = await leaseHolder(this.transport, this.name, { timeout: RELEASE_TIMEOUT }, true).catch(() => {});
      if (seen?.holder === this.#terms.holder) return this.release(seen.token);
    }
  }

  renew(token: bigint, signal: AbortSignal): Promise<Grant> {
    const body = JSON.stringify({ ...this.#terms, fencing_token: String(token) });
    const options = { signal, timeout: this.usable / 4 }; // A renewal that hangs leaves time for two more.
    return this.transport.send({ method: "PUT", ...this.#route(), body, detached: true, read: this.#grant }, options);
  }

  release(token: bigint): Promise<void> {
    const request = { ...this.#route({ fencing_token: String(token) }), detached: true, read: requireNoContent };
    return this.transport.send({ method: "DELETE", ...request }, { timeout: RELEASE_TIMEOUT }).catch(() => {});
  }

  readonly #grant = (response: Reply, { sent }: Attempt): Grant => {
    const body = readJson<{ holder: string; fencing_token: string; waited_ms: number }>(response);
    if (body.holder !== this.#terms.holder) throw new Error("the request has lost its terms on the way");
    return { token: BigInt(body.fencing_token), age: () => sent.age - body.waited_ms };
  };

  #route(query?: object) {
    return { path: "leases/", query: { name: this.name, ...query }, write: true, urgent: true };
  }
}

/** Renews a grant until it aborts with `LEASE_LOST`. A timer reports the loss, however long a renewal hangs. */
class Tenure extends Scope {
  #lastFailure: unknown;

  constructor(
    private readonly claim: Claim,
    private grant: Grant,
  ) {
    super();
    void this.#awaitAge(claim.usable).then(() => this.abort(this.#expired()));
    void this.#keep(grant.token);
  }

  /** Reports the loss by the clock, even if the timer has not fired yet. */
  check(): void {
    if (this.grant.age() >= this.claim.usable) this.abort(this.#expired());
    this.throwIfAborted();
  }

  async #awaitAge(age: number): Promise<void> {
    const left = () => age - this.grant.age();
    while (!this.reason && left() > 0) await this.sleep(Math.min(left(), TICK));
  }

  async #keep(token: bigint): Promise<void> {
    const { usable } = this.claim;
    const signal = this.newSignal();
    while (!this.reason) {
      await this.#awaitAge(Math.max(usable / 3, this.grant.age() + usable / 20));
      try {
        this.check();
        const renewed = await this.claim.renew(token, signal);
        this.check();
        if (renewed.token !== token) this.abort(lost("it had ended before its renewal"));
        this.grant = renewed;
        this.#lastFailure = undefined;
      } catch (error) {
        if (hasReason(error, "LEASE_HELD", "CONDITION_NOT_MET")) this.abort(lost(error.message, error));
        this.#lastFailure = error;
      }
    }
  }

  #expired(): PairDBError {
    return lost(`it was not renewed within ${this.claim.usable} ms`, this.#lastFailure);
  }
}

function lost(why: string, cause?: unknown): PairDBError {
  return new PairDBError("LEASE_LOST", `the lease has ended: ${why}`, { cause });
}

export async function withLease<T>(transport: Transport, name: string, fn: (lease: Lease) => T, options: LeaseOptions) {
  const claim = new Claim(transport, name, options);
  const grant = await claim.acquire(options);
  // The caller's signal only asks the function to stop. The renewals protect the function until it has.
  const tenure = new Tenure(claim, grant);
  using caller = transport.scope(options.signal);
  using work = new Scope(tenure, caller);
  const check = () => {
    tenure.check();
    work.throwIfAborted();
  };
  try {
    check();
    const result = await fn({ token: grant.token, signal: work.newSignal(), check });
    tenure.check();
    return result;
  } catch (error) {
    // Node's own functions wrap the reason of a signal in an AbortError.
    throw work.reason && error instanceof Error && error.cause === work.reason ? error.cause : error;
  } finally {
    tenure.abort(lost("it was released"));
    await claim.release(grant.token);
  }
}

type HolderBody =
  { held: false } | { held: true; holder: string; value?: string; fencing_token: string; left_ms: number };

function holderOf(body: HolderBody): LeaseHolder | undefined {
  if (!body.held) return undefined;
  return { holder: body.holder, value: body.value ?? "", token: BigInt(body.fencing_token), left: body.left_ms };
}

export async function leaseHolder(transport: Transport, name: string, options: CallOptions, detached = false) {
  const request = { path: "leases/", query: { name }, detached, urgent: detached, read: readJson<HolderBody> };
  return holderOf(await transport.send({ method: "GET", ...request }, options));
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
