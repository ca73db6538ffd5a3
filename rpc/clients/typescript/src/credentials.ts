import { PairDBError } from "./errors.js";
import type { ClientOptions } from "./options.js";
import type { Scope } from "./scope.js";

/** Keeps the bearer token, so that concurrent requests share one call of the token function. */
export class Tokens {
  #pending: Promise<string> | undefined;
  #current: string | undefined;

  constructor(private readonly source: ClientOptions["token"]) {}

  get refreshable(): boolean {
    return typeof this.source === "function";
  }

  /** Asks for a new token if the current one is `rejected`. Other callers keep the current one meanwhile. */
  async get(scope: Scope, rejected: string | undefined): Promise<string | undefined> {
    if (typeof this.source !== "function") return this.source?.trim();
    if (this.#current !== undefined && this.#current !== rejected) return this.#current;
    const pending = (this.#pending ??= ask(this.source));
    try {
      return (this.#current = await scope.race(pending));
    } finally {
      if (this.#pending === pending) this.#pending = undefined; // A function that hangs must not block later calls.
    }
  }
}

async function ask(source: () => string | Promise<string>): Promise<string> {
  try {
    return (await source()).trim();
  } catch (cause) {
    throw new PairDBError("TOKEN_UNAVAILABLE", `the token function has failed: ${cause}`, { cause });
  }
}
