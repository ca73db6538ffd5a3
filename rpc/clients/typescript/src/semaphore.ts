import { onAbort } from "./scope.js";

/** Admits a limited number of holders, in the order of their arrival. */
export class Semaphore {
  readonly #waiters = new Set<() => void>();
  readonly #limit: number;
  #holders = 0;

  constructor(limit: number) {
    this.#limit = limit;
  }

  get idle(): boolean {
    return this.#holders === 0;
  }

  /** Waits for a place, which the caller must release. Throws the signal's reason if the signal aborts first. */
  async acquire(signal: AbortSignal): Promise<void> {
    signal.throwIfAborted();
    if (this.#holders < this.#limit) {
      this.#holders++;
      return;
    }
    await new Promise<void>((resolve, reject) => {
      const admit = () => {
        unsubscribe();
        resolve();
      };
      this.#waiters.add(admit);
      const unsubscribe = onAbort(signal, () => {
        this.#waiters.delete(admit);
        reject(signal.reason);
      });
    });
  }

  release(): void {
    const [next] = this.#waiters;
    if (next) {
      this.#waiters.delete(next);
      next();
    } else {
      this.#holders--;
    }
  }
}
