import { Instant } from "./instant.js";

// All limits are in milliseconds.
const READING_LIFE = 3_600_000;
const MAX_SKEW = 1000;
const MAX_TIMEOUT = 20_000;
const MAX_DELAY = 5000;
const PAUSE = 600_000;

/** Tracks the cluster's time. An idempotency key with that time as its stamp lives for 90 s instead of a day. */
export class Stamps {
  #reading: { time: number; at: Instant } | undefined;
  #paused: Instant | undefined;

  /** Notes the time of a response. A slow response may have lain unread, as in a frozen process, and is ignored. */
  observe(time: number, status: number, sent: Instant): void {
    if (!(Number.isSafeInteger(time) && time > 0)) this.#reading = status < 300 ? undefined : this.#reading;
    else if (sent.age < MAX_DELAY) this.#reading = { time, at: new Instant() };
  }

  /** Stops stamping for a while, after a coordinator has found a stamp late. */
  pause(): void {
    this.#paused = new Instant();
  }

  /** Returns the stamp for a new call, or undefined if the call needs an ordinary key. */
  next(timeout: number): number | undefined {
    if (!this.#reading || timeout > MAX_TIMEOUT || (this.#paused && this.#paused.age < PAUSE)) return undefined;
    const { time, at } = this.#reading;
    return at.age < READING_LIFE && at.skew <= MAX_SKEW ? Math.floor(time + at.age) : undefined;
  }
}
