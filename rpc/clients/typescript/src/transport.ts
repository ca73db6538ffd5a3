import { type Coordinator, Coordinators } from "./coordinators.js";
import { type Fetch, fetcher, Tokens } from "./credentials.js";
import { amend, hasReason, invalid, outcomeOf, PairDBError } from "./errors.js";
import { breakageOf, headersOf, isUntrusted, rejectionOf, type Request, targetOf } from "./http.js";
import type { CallOptions, ClientOptions, Consistency } from "./options.js";
import { backoff, Scope } from "./scope.js";
import { Semaphore } from "./semaphore.js";
import { wellFormed } from "./value.js";

/** Each request in flight needs a connection of its own. Further requests queue. */
const MAX_IN_FLIGHT = 64;
/** Milliseconds after which a coordinator counts as silent, if there is another. */
const SILENCE = 3000;
/** The slowest transfer that does not count as silence. */
const BYTES_PER_MILLISECOND = 1000;

/** What the attempts of one call have in common. */
interface Call<T> {
  readonly request: Request<T>;
  readonly target: string;
  readonly scope: Scope;
  /** The last milliseconds of the scope, in which no attempt begins. */
  readonly reserve: number;
  /** The coordinators whose certificates have failed the verification. */
  readonly untrusted: Set<Coordinator>;
  /** The limit for silence. It doubles whenever it is reached, in case the request is just slow. */
  patience: number;
  inDoubt: boolean;
}

/** Sends requests with retries and failover, and keeps track of whether a write may have taken effect. */
export class Transport {
  readonly consistency: Consistency | undefined;
  readonly #options: ClientOptions;
  readonly #root: string;
  readonly #coordinators: Coordinators;
  readonly #tokens: Tokens;
  readonly #inFlight = new Semaphore(MAX_IN_FLIGHT);
  readonly #open = new Scope();
  #fetch: Promise<Fetch> | undefined;

  constructor(options: ClientOptions) {
    if (!options.cert !== !options.key) throw invalid("only one of cert and key is set, want both or neither");
    if (options.ca === "" || options.cert === "") throw invalid("ca or cert is empty, want PEM");
    this.consistency = options.consistency;
    this.#options = { ...options };
    this.#root = `/v1/tenants/${encodeURIComponent(wellFormed("tenant", options.tenant ?? "default"))}/`;
    this.#coordinators = new Coordinators(options);
    this.#tokens = new Tokens(options.token);
  }

  close(): void {
    this.#open.abort(new PairDBError("CLOSED", "the client is closed"));
  }

  /** Returns a scope that ends with a signal or with the client. */
  scope(signal: AbortSignal | undefined): Scope {
    return new Scope(signal, this.#open.signal);
  }

  timeout({ timeout = this.#options.timeout ?? 10_000 }: CallOptions): number {
    if (!(timeout > 0)) throw invalid(`timeout is ${timeout}, want a positive number of milliseconds`);
    return timeout;
  }

  /** Tries a request until it succeeds, fails for good, or has no time left for another attempt. */
  async send<T>(request: Request<T>, options: CallOptions): Promise<T> {
    const timeout = this.timeout(options);
    let last: PairDBError | undefined;
    using scope = request.detached ? new Scope(options.signal) : this.scope(options.signal);
    scope.expireIn(timeout + (request.wait ?? 0), () => {
      return new PairDBError("DEADLINE_EXCEEDED", `no response within ${Math.round(timeout)} ms`, { cause: last });
    });
    const [target, reserve] = [targetOf(request), reserveOf(timeout)];
    const call: Call<T> = { request, target, scope, reserve, untrusted: new Set(), patience: SILENCE, inDoubt: false };

    for (let attempts = 1; ; attempts++) {
      try {
        return await this.#attempt(call);
      } catch (error) {
        if (!(error instanceof PairDBError)) throw error;
        const refresh = error.reason === "UNAUTHENTICATED" && this.#tokens.refreshable && last?.reason !== error.reason;
        const pause = Math.max(error.retryAfter ?? 0, Math.min(backoff(attempts), scope.left / 2));
        // A hasty last attempt would only turn a certain outcome into doubt.
        const hasTime = !scope.signal.aborted && scope.left - pause > reserve;
        if (!(error.temporary || refresh) || !hasTime) {
          throw amend(error, { attempts, outcome: request.write ? outcomeOf(error, call.inDoubt) : undefined });
        }
        last = error;
        await scope.sleep(pause);
      }
    }
  }

  async #attempt<T>(call: Call<T>): Promise<T> {
    const { request, scope } = call;
    const fetch = await (this.#fetch ??= fetcher(this.#options));
    if (!request.urgent) await this.#inFlight.acquire(scope.signal);
    let token: string | undefined;
    try {
      token = await this.#tokens.get(scope);
      scope.signal.throwIfAborted();
      if (request.write && scope.left < call.reserve) {
        throw new PairDBError("DEADLINE_EXCEEDED", "the write has waited too long to be sent, as behind other calls");
      }
      return await this.#exchange(call, fetch, headersOf(request, token));
    } catch (error) {
      if (hasReason(error, "UNAUTHENTICATED")) this.#tokens.reject(token);
      throw error;
    } finally {
      if (!request.urgent) this.#inFlight.release();
    }
  }

  /** Sends the request to one coordinator. From here on, a failure is in doubt unless it says otherwise. */
  async #exchange<T>(call: Call<T>, fetch: Fetch, headers: Record<string, string>): Promise<T> {
    const { request, scope } = call;
    const { method, body, wait = 0 } = request;
    const coordinator = this.#coordinators.pick();
    using exchange = new Scope(scope.signal);
    const allow = (delay: number) =>
      exchange.expireIn(this.#coordinators.count > 1 ? call.patience + delay : Infinity, () => {
        call.patience *= 2;
        return new PairDBError("UNAVAILABLE", `${coordinator.url} is silent`);
      });

    allow(wait + (body?.length ?? 0) / BYTES_PER_MILLISECOND);
    // The coordinator gives up a little before the client does, and can then often report a certain outcome.
    const left = Math.min(scope.left, 3_600_000);
    headers["PairDB-Timeout-Ms"] = String(Math.max(1, Math.floor(left - reserveOf(left) / 2)));
    const attempt = { coordinator, sentAt: performance.now(), afterDoubt: call.inDoubt };
    try {
      const url = coordinator.url + this.#root + call.target;
      const response = await fetch(url, { method, headers, body, redirect: "manual", signal: exchange.signal });
      allow(Number(response.headers.get("Content-Length")) / BYTES_PER_MILLISECOND || 0);
      if (!response.ok) throw await rejectionOf(response, coordinator);
      const result = await request.read(response, attempt);
      coordinator.trust();
      return result;
    } catch (cause) {
      let error = cause instanceof PairDBError ? cause : breakageOf(cause, coordinator);
      if (exchange.signal.aborted) error = scope.signal.reason ?? exchange.signal.reason;
      exchange.abort(error); // An unread body would keep its connection.
      call.inDoubt ||= error.outcome !== "not_applied";
      if (blamesCoordinator(error)) coordinator.avoid();
      else if (!scope.signal.aborted) coordinator.trust();
      if (isUntrusted(error.cause) && call.untrusted.add(coordinator).size === this.#coordinators.count) {
        throw new PairDBError("BAD_CERTIFICATE", error.message, { cause: error.cause });
      }
      throw error;
    }
  }
}

/** Returns the last milliseconds of a timeout, in which no attempt begins. */
export function reserveOf(timeout: number): number {
  return Math.min(timeout / 8, 250);
}

/** Reports whether another coordinator may do better. */
function blamesCoordinator(error: PairDBError): boolean {
  if (error.reason === "CANCELED") return error.cause instanceof Error && error.cause.name === "TimeoutError";
  return hasReason(
    error,
    "UNAVAILABLE",
    "UNEXPECTED_RESPONSE",
    "DEADLINE_EXCEEDED",
    "QUORUM_NOT_REACHED",
    "SHUTTING_DOWN",
    "STARTING",
  );
}
