import { hasReason, PairDBError } from "./errors.js";

/** Node fires a timer with a longer delay at once. */
const MAX_DELAY = 2 ** 31 - 1;

/** All scopes share one listener on a signal, because Node warns about a signal with more than ten. */
const subscribers = new WeakMap<AbortSignal, Set<() => void>>();

function notify(this: AbortSignal): void {
  subscribers.get(this)?.forEach((callback) => callback());
}

/** Calls back when a signal aborts, or at once if it has. Returns the function that unsubscribes. */
function onAbort(signal: AbortSignal, callback: () => void): () => void {
  if (signal.aborted) callback();
  const callbacks = subscribers.get(signal) ?? new Set();
  subscribers.set(signal, callbacks.add(callback));
  signal.addEventListener("abort", notify);
  return () => {
    if (callbacks.delete(callback) && callbacks.size === 0) signal.removeEventListener("abort", notify);
  };
}

/**
 * The lifetime of some work, which ends with a parent or a timer.
 * Unlike `AbortSignal.any` and `AbortSignal.timeout`, a scope is cheap, and leaves nothing behind once disposed of.
 */
export class Scope implements Disposable {
  /** Why the scope was aborted, if it was. */
  reason: PairDBError | undefined;
  readonly #callbacks = new Set<() => void>();
  readonly #unsubscribe: (() => void)[] = [];
  #timer: NodeJS.Timeout | undefined;
  #due = Infinity;

  constructor(...parents: (Scope | AbortSignal | undefined)[]) {
    for (const parent of parents) {
      if (!parent) continue;
      const follow = () => this.abort(interruption(parent.reason));
      this.#unsubscribe.push(parent instanceof Scope ? parent.onAbort(follow) : onAbort(parent, follow));
    }
  }

  newSignal(): AbortSignal {
    const controller = new AbortController();
    this.onAbort(() => controller.abort(this.reason));
    return controller.signal;
  }

  onAbort(callback: () => void): () => void {
    if (this.reason) callback();
    else this.#callbacks.add(callback);
    return () => this.#callbacks.delete(callback);
  }

  throwIfAborted(): void {
    if (this.reason) throw this.reason;
  }

  /** Milliseconds until the timer fires, by the monotonic clock. */
  get left(): number {
    return this.#due - performance.now();
  }

  /** Sets or replaces the timer. */
  expireIn(delay: number, error: () => PairDBError): this {
    clearTimeout(this.#timer);
    this.#due = performance.now() + delay;
    if (delay <= 0) this.abort(error());
    else if (delay <= MAX_DELAY) this.#timer = setTimeout(() => this.abort(error()), delay);
    return this;
  }

  abort(reason: PairDBError): void {
    if (this.reason) return;
    this.reason = reason;
    for (const callback of this.#callbacks) callback();
  }

  /** Waits for a promise, but throws as soon as the scope ends. */
  race<T>(promise: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const unsubscribe = this.onAbort(() => reject(this.reason));
      promise.then(resolve, reject).then(unsubscribe);
    });
  }

  /** Waits for some milliseconds, or until the scope ends or `early` resolves. */
  async sleep(delay: number, early?: Promise<void>): Promise<void> {
    let timer: NodeJS.Timeout | undefined;
    const elapsed = new Promise((resolve) => (timer = setTimeout(resolve, Math.min(Math.max(delay, 0), MAX_DELAY))));
    await this.race(early ? Promise.race([elapsed, early]) : elapsed).catch(() => {});
    clearTimeout(timer);
  }

  /** Detaches the scope from its parents and its timer, without aborting. */
  [Symbol.dispose](): void {
    clearTimeout(this.#timer);
    for (const unsubscribe of this.#unsubscribe) unsubscribe();
  }
}

function interruption(cause: unknown): PairDBError {
  // The error of another call must not lend its reason and outcome to the work that it interrupts.
  if (hasReason(cause, "CANCELED", "CLOSED", "LEASE_LOST") && cause.outcome === undefined) return cause;
  return new PairDBError("CANCELED", "the call was canceled", { cause });
}

/** Returns the pause after a number of failures: it doubles up to a ceiling, and jitter shortens it by up to half. */
export function backoff(failures: number, first = 20, ceiling = 1000): number {
  return Math.min(first * 2 ** (failures - 1), ceiling) * (1 - Math.random() / 2);
}
