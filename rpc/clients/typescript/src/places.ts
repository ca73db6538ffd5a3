import type { Scope } from "./scope.js";
import { Semaphore } from "./semaphore.js";

/** All tenants together have this many times the places of one. */
const SHARES = 4;

/** Limits the attempts in flight, so that a slow tenant leaves room for the others. An idle tenant takes no memory. */
export class Places {
  readonly #all: Semaphore;
  readonly #byTenant = new Map<string, Semaphore>();

  constructor(private readonly perTenant: number) {
    this.#all = new Semaphore(SHARES * perTenant);
  }

  get holders(): number {
    return this.#all.holders;
  }

  /** Waits for a place, which the caller must release. Throws the scope's reason if the scope aborts first. */
  async acquire(tenant: string, scope: Scope): Promise<void> {
    scope.throwIfAborted(); // A semaphore without a holder would never be deleted.
    const own = this.#byTenant.get(tenant) ?? new Semaphore(this.perTenant);
    this.#byTenant.set(tenant, own);
    await own.acquire(scope);
    try {
      await this.#all.acquire(scope);
    } catch (error) {
      this.#releaseOwn(tenant);
      throw error;
    }
  }

  release(tenant: string): void {
    this.#all.release();
    this.#releaseOwn(tenant);
  }

  #releaseOwn(tenant: string): void {
    const own = this.#byTenant.get(tenant)!;
    own.release();
    if (own.holders === 0) this.#byTenant.delete(tenant);
  }
}
