import { inspect } from "node:util";
import { fitsHeader } from "./arguments.js";
import { PairDBError } from "./errors.js";
import type { ClientOptions } from "./options.js";
import type { Scope } from "./scope.js";

/** The least milliseconds between calls of the token function while there is a token. */
const RENEWAL = 1000;
/** The same after a failure, while there is none. */
const RETRY = 100;
/** Milliseconds for which calls with an expired token wait for the function. */
const GRACE = 1000;

/** The times of a token are those of the wall clock, which goes on while the machine sleeps. */
export interface Token {
  readonly text: string | undefined;
  /** Which call of the token function has returned it. */
  readonly serial: number;
  readonly renewAt: number;
  readonly expiresAt: number;
}

/** One call of the token function. */
type Renewal = { began: number; running?: Promise<void>; failure?: PairDBError };

/**
 * Keeps a token in use until a newer one arrives, or until a coordinator rejects it. The token function runs in the
 * background, so neither its failure nor its delay harms a request with a valid token. Requests share its calls.
 */
export class Tokens {
  /** How often the function has been called. */
  calls = 0;
  readonly #source: (() => string | Promise<string>) | undefined;
  readonly #patience: number;
  #current: Token;
  #last: Renewal = { began: -Infinity };

  constructor(source: ClientOptions["token"], timeout: number) {
    this.#source = typeof source === "function" ? source : undefined;
    this.#patience = timeout / 2; // A request outlasts one call that hangs.
    const text = typeof source === "string" ? source.trim() : undefined;
    this.#current = { text, serial: 0, renewAt: Infinity, expiresAt: Infinity };
  }

  get refreshable(): boolean {
    return this.#source !== undefined;
  }

  /** Returns a token whose serial is above `rejected`, or throws a temporary error. */
  async get(scope: Scope, rejected: number): Promise<Token> {
    if (!this.#source) return this.#current;
    scope.throwIfAborted();

    if (this.#current.serial > rejected) {
      this.#renewIfDue();
      // An expired token is still worth a try if the function fails, because coordinators allow a leeway.
      if (Date.now() >= this.#current.expiresAt) await wait(this.#last, GRACE, scope);
      return this.#current;
    }

    const renewal = this.#renew(this.#last.failure ? RETRY : 0);
    await wait(renewal, this.#patience, scope);
    if (this.#current.serial > rejected) return this.#current;
    throw renewal.failure ?? unavailable("has not returned in time");
  }

  /** Keeps the token fresh until the scope ends, for work that waits and will need a token afterwards. */
  renewDuring(scope: Scope): Disposable {
    const timer = this.#source && setInterval(() => this.#renewIfDue(), RENEWAL);
    timer?.unref?.(); // Deno's timers may be numbers.
    scope.onAbort(() => clearInterval(timer));
    return { [Symbol.dispose]: () => clearInterval(timer) };
  }

  #renewIfDue(): void {
    if (Date.now() >= this.#current.renewAt) this.#renew(RENEWAL);
  }

  /** Returns the latest call of the function. Begins one, unless the last is under way or younger than `pause`. */
  #renew(pause: number): Renewal {
    const now = performance.now();
    if (now - this.#last.began < (this.#last.running ? this.#patience : pause)) return this.#last;

    const renewal: Renewal = { began: now };
    this.#last = renewal;
    renewal.running = this.#call(renewal).finally(() => delete renewal.running);
    return renewal;
  }

  async #call(renewal: Renewal): Promise<void> {
    const source = this.#source!;
    const serial = ++this.calls;
    try {
      const token = tokenOf((await source()).trim(), serial);
      if (serial > this.#current.serial) this.#current = token;
    } catch (cause) {
      renewal.failure = unavailable(`has failed: ${cause instanceof Error ? cause : inspect(cause)}`, cause);
    }
  }
}

/** Waits until a call of the function has ended or reached an age. It leaves some of the scope's time for a request. */
async function wait({ began, running }: Renewal, age: number, scope: Scope): Promise<void> {
  const left = Math.min(began + age - performance.now(), scope.left * 0.75);
  if (running && left > 0) await scope.sleep(left, running);
  scope.throwIfAborted();
}

function unavailable(what: string, cause?: unknown): PairDBError {
  return new PairDBError("TOKEN_UNAVAILABLE", `the token function ${what}`, { cause, retryAfter: RETRY });
}

function tokenOf(text: string, serial: number): Token {
  if (!text || !fitsHeader(text)) throw new Error("the token is empty, or has control characters");
  const expiry = expiryOf(text);
  const now = Date.now();
  // If a new token seems expired, this machine's clock may be ahead. Only a coordinator can tell.
  return { text, serial, renewAt: (now + expiry) / 2, expiresAt: expiry > now ? expiry : Infinity };
}

function expiryOf(jwt: string): number {
  try {
    const { exp } = JSON.parse(Buffer.from(jwt.split(".")[1] ?? "", "base64url").toString());
    return typeof exp === "number" ? exp * 1000 : Infinity;
  } catch {
    return Infinity;
  }
}
