/** A moment by two clocks: the monotonic clock stops while the machine sleeps, and the wall clock can be set back. */
export class Instant {
  readonly #monotonic = performance.now();
  readonly #wall = Date.now();

  /** Milliseconds since the moment, by the clock that has advanced more. */
  get age(): number {
    return Math.max(performance.now() - this.#monotonic, Date.now() - this.#wall);
  }

  /** Milliseconds by which the clocks disagree about the age. */
  get skew(): number {
    return Math.abs(performance.now() - this.#monotonic - (Date.now() - this.#wall));
  }
}
