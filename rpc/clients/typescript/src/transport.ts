import { randomUUID } from "node:crypto";
import { SLOW } from "./comparisons.js";
import type { Coordinator } from "./coordinator.js";
import type { Token } from "./credentials.js";
import { amend, hasReason, PairDBError, STORED } from "./errors.js";
import { breakageOf, type Envelope, type Guard, mistakeOf, rejectionOf, type Reply, type Request } from "./http.js";
import { Instant } from "./instant.js";
import {
  type CallOptions,
  type ClientOptions,
  type Consistency,
  DEFAULT_TIMEOUT,
  type WriteOptions,
} from "./options.js";
import { Pool } from "./pool.js";
import { backoff, Scope } from "./scope.js";
import type { Semaphore } from "./semaphore.js";
import { millisecondsOf } from "./time.js";
import { startSpan } from "./trace.js";
import { Values } from "./value.js";

/** A call with a longer body does not share a request. */
const MAX_SHARED_BODY = 64 << 10;
/** The least milliseconds after which a coordinator counts as silent. A short call to the only one has less. */
const SILENCE = 3000;
/** The slowest transfer that does not count as silence. */
const BYTES_PER_MILLISECOND = 1000;
const NO_TENANT = "; the client has no tenant, so it uses the tenant default";

/** The milliseconds between the moments at which bulk jobs retry, and over which each such round is spread. */
const BULK_INTERVAL = 700;
const BULK_SPREAD = 100;

/** The options of a call that may be one of the many concurrent calls of a bulk job. */
export type SendOptions = CallOptions & { bulk?: boolean };

/** What the attempts of one call have in common. */
interface Call<T> {
  readonly request: Request<T>;
  readonly scope: Scope;
  /** The last milliseconds of the scope, in which no attempt begins. */
  readonly slack: number;
  readonly traceparent: string | undefined;
  /** The URLs that the client's configuration does not fit. */
  readonly unfit: Set<string>;
  /** The limit for silence. It doubles whenever it is reached, in case the request is just slow. */
  patience: number;
  inDoubt?: boolean;
  /** How often the token function had been called when a coordinator first rejected a token. */
  callsAtRejection?: number;
  /** Whether a new token may help after the last rejection. */
  mayRefresh?: boolean;
  /** The coordinator of the current attempt, once it is chosen. */
  to?: Coordinator;
}

/** Sends a tenant's requests with retries and failover, and keeps track of whether a write may have taken effect. */
export class Transport {
  readonly consistency: Consistency | undefined;
  readonly values: Values;
  readonly tenant: string;
  readonly #options: ClientOptions;
  readonly #pool: Pool;
  /** The lifetime of a handle. It is undefined in the client that owns the pool. */
  readonly #handle: Scope | undefined;
  /** The serial of the last token that a coordinator has rejected. It may still be good for other tenants. */
  #rejected = 0;

  constructor(options: ClientOptions, borrowed?: Pool) {
    this.consistency = options.consistency;
    this.values = new Values(options.codec);
    this.#options = options;
    this.tenant = options.tenant ?? "default";
    this.#pool = borrowed ?? new Pool(options);
    this.#handle = borrowed && new Scope();
  }

  forTenant(tenant: string): Transport {
    return new Transport({ ...this.#options, tenant }, this.#pool);
  }

  close(): void {
    const closed = new PairDBError("CLOSED", "the client is closed");
    if (this.#handle) return this.#handle.abort(closed);
    this.#pool.open.abort(closed);
    this.#pool.connections.close();
  }

  /** Returns a scope that ends with a signal, with the handle or with the client. */
  scope(signal: AbortSignal | undefined): Scope {
    return new Scope(signal, this.#handle, this.#pool.open);
  }

  renewTokenDuring(scope: Scope): Disposable {
    return this.#pool.tokens.renewDuring(scope);
  }

  get turns(): Map<string, Semaphore> {
    return this.#pool.turns;
  }

  get loggedAdvice(): Set<string> {
    return this.#pool.advice;
  }

  /** Learns from the error of a call, or of an item of a batch. */
  observe({ error }: Reply): void {
    if (error?.late_stamp) this.#pool.connections.stamps.pause();
  }

  /** Returns a name for a key that no key of another tenant has. */
  qualify(key: string): string {
    return `${this.tenant.length}:${this.tenant}${key}`;
  }

  timeout(options: CallOptions): number {
    return millisecondsOf(options.timeout ?? this.#options.timeout) ?? DEFAULT_TIMEOUT;
  }

  /** Returns the guard for all attempts of a new write. An automatic key without a stamp ends with `tag`. */
  guard(options: WriteOptions, consistency?: Consistency, tag = ""): Guard {
    if (options.idempotencyKey) return { idempotency_key: options.idempotencyKey };
    if ((options.idempotent ?? this.#options.idempotent) === false) return {};
    const stamp_ms = consistency === "one" ? undefined : this.#pool.connections.stamps.next(this.timeout(options));
    return { idempotency_key: randomUUID() + (stamp_ms ? "" : tag), stamp_ms };
  }

  /** Tries a request until it succeeds, fails for good, or has no time left for another attempt. */
  async send<T>(request: Request<T>, options: SendOptions): Promise<T> {
    const timeout = this.timeout(options);
    let last: PairDBError | undefined;
    using scope = request.detached ? new Scope(options.signal) : this.scope(options.signal);
    scope.expireIn(timeout + (request.wait ?? 0), () => {
      return new PairDBError("DEADLINE_EXCEEDED", `no response within ${Math.round(timeout)} ms`, { cause: last });
    });
    const slack = slackOf(timeout);
    using span = startSpan(`pairdb ${request.method} ${request.path}`);
    const { traceparent } = span;
    const call: Call<T> = { request, scope, slack, traceparent, unfit: new Set(), patience: SILENCE };
    let shareable = request.call && (request.body?.length ?? 0) <= MAX_SHARED_BODY;

    for (let attempts = 1; ; attempts++) {
      try {
        call.to = undefined;
        const shared = shareable ? await this.#attempt(call, true) : undefined;
        // An omitted value counts in the tenant's byte rate, so sharing again could get each single request rejected.
        shareable = shared !== undefined;
        return (shared ?? (await this.#attempt(call, false)))!.result;
      } catch (error) {
        if (!(error instanceof PairDBError)) throw error;
        const { reason } = error;
        const refresh = reason === "UNAUTHENTICATED" && call.mayRefresh;
        if (error.temporary) call.callsAtRejection = undefined; // A long call may outlive the new token too.
        const asked = error.retryAfter ?? 0;
        const yields = options.bulk && reason === "RATE_LIMIT_EXCEEDED" && timeout > 3 * BULK_INTERVAL;
        const pause = yields ? untilBulkRetry(asked) : Math.max(asked, Math.min(backoff(attempts), scope.left / 2));
        // A hasty last attempt would only turn a certain outcome into doubt.
        const hasTime = !scope.reason && scope.left - pause > slack;
        const unsafe = call.inDoubt && !isRepeatable(request);
        if (!(error.temporary || refresh) || !hasTime || unsafe) {
          const usesDefault = !this.#options.tenant && !request.path.startsWith("/");
          if (usesDefault && hasReason(error, "TENANT_NOT_FOUND", "FORBIDDEN")) error.message += NO_TENANT;
          if (!hasReason(error, "KEY_NOT_FOUND", "CONDITION_NOT_MET", "LEASE_HELD")) span.fail(reason);
          const outcome = call.inDoubt ? "in_doubt" : "not_applied";
          // A wait for a lease goes on after a temporary error, and then brings a new token.
          const final = refresh && request.wait ? new PairDBError("TOKEN_UNAVAILABLE", error.message) : error;
          throw amend(final, { attempts, outcome: request.write ? outcome : undefined });
        }
        last = error;
        await scope.sleep(pause);
      }
    }
  }

  /** A shared attempt returns undefined if it has had no effect, and must continue as a single request. */
  async #attempt<T>(call: Call<T>, shared: boolean): Promise<{ result: T } | undefined> {
    const { request, scope } = call;
    const places = shared ? this.#pool.gathered : this.#pool.single;
    if (!request.urgent) await places.acquire(this.tenant, scope);
    try {
      const token = await this.#pool.tokens.get(scope, this.#rejected);
      const searching = !call.to && !scope.reason && this.#pool.coordinators.refresh(scope);
      if (searching) await searching;
      scope.throwIfAborted();
      if (request.write && scope.left < call.slack) {
        throw new PairDBError("DEADLINE_EXCEEDED", "the write has waited too long to be sent, as behind other calls");
      }
      return await this.#exchange(call, shared, token);
    } finally {
      if (!request.urgent) places.release(this.tenant);
    }
  }

  /** Sends the request to one coordinator. From here on, a failure is in doubt unless it says otherwise. */
  async #exchange<T>(call: Call<T>, shared: boolean, token: Token) {
    const { request, scope } = call;
    const { connections, coordinators, gatherer, gathered, single } = this.#pool;
    const contends = request.contends?.map((key) => this.qualify(key)) ?? [];
    // The coordinator gives up a little before the client does, and can then often report a certain outcome.
    const left = Math.min(scope.left, 3_600_000);
    const timeout_ms = Math.max(1, Math.floor(left - slackOf(left) / 2));
    const envelope = { tenant: this.tenant, token: token.text, timeout_ms, traceparent: call.traceparent };
    const favorite = request.favorite ?? coordinators.favorite(contends);
    using exchange = new Scope(scope);
    const inFlight = gathered.holders + single.holders;
    const joined = shared ? gatherer.join(request, envelope, exchange, inFlight, favorite) : undefined;
    const coordinator = joined?.to ?? call.to ?? coordinators.pick(favorite);
    call.to = coordinator;
    using silence = this.#watch(call, coordinator, envelope, exchange);
    const hangUp = () => exchange.abort(new PairDBError("CANCELED", "the response is no longer needed"));
    const attempt = { coordinator, sent: new Instant(), hangUp };
    try {
      const pending = joined?.reply ?? connections.send(coordinator, request, envelope, exchange, silence?.reset);
      const reply = await exchange.race(pending);
      if (!reply) return undefined;
      if (reply.follow) coordinators.contention.report(contends, reply.follow);
      this.observe(reply);
      if (reply.error || reply.status! >= 300) throw rejectionOf(reply, coordinator);
      const result = request.read(reply, attempt);
      coordinator.trust();
      return { result };
    } catch (cause) {
      let error = cause instanceof PairDBError ? cause : breakageOf(cause, coordinator);
      if (exchange.reason) error = scope.reason ?? exchange.reason;
      exchange.abort(error); // An unread body would keep its connection.
      if (hasReason(error, ...STORED)) call.inDoubt = false;
      call.inDoubt ||= error.outcome !== "not_applied";
      if (error.reason === "UNAUTHENTICATED") this.#reject(call, token, attempt.sent);
      request.onFailure?.(error, coordinator);
      if (blamesCoordinator(error)) coordinator.avoid();
      else if (!scope.reason) coordinator.trust();
      const mistake = !scope.reason && mistakeOf(error.cause);
      if (mistake) call.unfit.add(coordinator.url);
      if (!mistake || !coordinators.allFailed(call.unfit)) throw error;
      throw new PairDBError(mistake.reason, error.message, { cause: error.cause });
    }
  }

  /** Compares the coordinators while an attempt is slow, and ends the attempt once another one would do better. */
  #watch<T>(call: Call<T>, coordinator: Coordinator, envelope: Envelope, exchange: Scope) {
    const { comparisons, connections, coordinators } = this.#pool;
    const { body, wait = 0 } = call.request;
    // With one coordinator, only another connection can do better. A call that was silent on two is just slow.
    const alone = coordinators.count === 1;
    if (alone && (call.patience > SILENCE || !isRepeatable(call.request))) return undefined;
    const subject = call.request.subject ?? (alone ? "" : undefined);
    const silence = alone ? Math.min(SILENCE, Math.max((call.scope.left - wait) / 3, SLOW)) : call.patience;
    const patience = silence + wait + (body?.length ?? 0) / BYTES_PER_MILLISECOND;
    const lostAfter = alone ? patience : Math.min(4 * patience, (call.scope.left * 2) / 3);
    let waited = 0;

    function compare(): void {
      // A coordinator that has failed earlier may be the only way out for an attempt that has lost its patience.
      const members = coordinators.all.filter((each) => each.healthy || waited >= patience);
      if (subject === undefined || (members.length < 2 && waited < patience)) return;
      comparisons.start(members, subject, envelope);
    }
    function check(): void {
      // A firewall may have dropped this connection without a word. The comparison and the retry must not get its like.
      if (waited < patience && waited + SLOW >= patience) connections.dropIdle();
      waited += SLOW;
      compare();
      if (waited < patience || !isRepeatable(call.request)) return;
      // If the coordinator serves other requests at once, this one's connection may be dead.
      const lost = coordinator.prompt && waited >= lostAfter;
      if (subject !== undefined && !coordinator.slow && !lost) return;
      call.patience *= 2;
      exchange.abort(new PairDBError("UNAVAILABLE", `${coordinator.url} is silent`));
    }

    if (coordinators.all.some((each) => each.healthy && each.slow)) compare(); // It may have recovered.
    const timer = setInterval(check, SLOW);
    return { reset: () => void (waited = 0), [Symbol.dispose]: () => clearInterval(timer) };
  }

  /** Notes a rejected token. The rejection is final once the token function has had its chance to replace one. */
  #reject<T>(call: Call<T>, token: Token, sent: Instant): void {
    const { tokens } = this.#pool;
    this.#rejected = Math.max(this.#rejected, token.serial);

    // Such a token was good at first. A coordinator lets no request wait with a bad one.
    const outlived = Date.now() >= token.expiresAt || (call.request.wait && sent.age > 1000);
    if (call.callsAtRejection === undefined || outlived) call.callsAtRejection = tokens.calls;
    call.mayRefresh = tokens.refreshable && token.serial <= call.callsAtRejection;
  }
}

/** Returns the last milliseconds of a timeout, in which no attempt begins. */
export function slackOf(timeout: number): number {
  return Math.min(timeout / 8, 250);
}

/**
 * Returns the pause after the tenant's rate has rejected a call of a bulk job. If its many calls retried at random
 * times, they would take each token as soon as it arises. So they retry together, and others go first in between.
 * A coordinator saves up a second of the rate, so none is wasted.
 */
function untilBulkRetry(atLeast: number): number {
  const sinceLast = (Date.now() + atLeast) % BULK_INTERVAL;
  return atLeast + BULK_INTERVAL - sinceLast + Math.random() * BULK_SPREAD;
}

/** Reports whether a request may be sent again while it is in doubt. */
function isRepeatable<T>({ guard }: Request<T>): boolean {
  return !guard || guard.idempotency_key !== undefined;
}

/** Reports whether another coordinator may do better. */
function blamesCoordinator(error: PairDBError): boolean {
  if (error.reason === "CANCELED") return error.cause instanceof Error && error.cause.name === "TimeoutError";
  const unfit = hasReason(error, "QUORUM_NOT_REACHED", "SHUTTING_DOWN", "STARTING");
  return unfit || hasReason(error, "UNAVAILABLE", "UNEXPECTED_RESPONSE", "DEADLINE_EXCEEDED");
}

/** Returns a function that gives each request of a call what is left of the call's timeout, if it has one. */
export function sharingTimeout(options: CallOptions): () => CallOptions & { timeout: number | undefined } {
  const { signal } = options;
  const timeout = millisecondsOf(options.timeout);
  const began = performance.now();
  return () => ({ signal, timeout: timeout && Math.max(began + timeout - performance.now(), 0) });
}
