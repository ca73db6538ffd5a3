import type { Scope } from "./scope.js";

/** Admits a limited number of holders, in the order of their arrival. */
export class Semaphore {
  holders = 0;
  readonly #waiters = new Set<() => void>();

  constructor(private readonly limit: number) {}

  /** Waits for a place, which the caller must release. Throws the scope's reason if the scope aborts first. */
  async acquire(scope: Scope): Promise<void> {
    scope.throwIfAborted();
    if (this.holders < this.limit) {
      this.holders++;
      return;
    }
    await new Promise<void>((resolve, reject) => {
      const admit = () => {
        this.#waiters.delete(admit);
        unsubscribe();
        resolve();
      };
      this.#waiters.add(admit);
      const unsubscribe = scope.onAbort(() => {
        this.#waiters.delete(admit);
        reject(scope.reason);
      });
    });
  }

  release(): void {
    const [next] = this.#waiters;
    if (next) next();
    else this.holders--;
  }
}
