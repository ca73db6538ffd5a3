import { expect } from "./arguments.js";
import { Contention } from "./contention.js";
import { Coordinator } from "./coordinator.js";
import { invalid } from "./errors.js";
import type { ClientOptions } from "./options.js";

/** Spreads requests over the coordinators that work. */
export class Coordinators {
  readonly contention: Contention;
  readonly #all: Coordinator[];
  #turn: number;

  constructor({ addresses, ca, cert }: ClientOptions) {
    const list = [addresses ?? []].flat().flatMap((text) => expect("an address", text).split(","));
    this.#all = list.map((address) => new Coordinator(address.trim(), ca || cert ? "https" : "http"));
    this.contention = new Contention(this.#all);
    if (this.#all.length === 0) throw invalid("addresses is empty, want at least one");
    this.#turn = Math.floor(Math.random() * this.#all.length);
  }

  get count(): number {
    return this.#all.length;
  }

  /** Returns the coordinator at which updates of some keys meet, if one of the keys is contended. */
  favorite(keys: readonly string[]): Coordinator | undefined {
    return this.contention.order(keys).find((each) => each.avoidedUntil <= performance.now());
  }

  pick(favorite?: Coordinator): Coordinator {
    const now = performance.now();
    const usable = this.#all.filter((each) => each.avoidedUntil <= now);
    if (usable.length === 0) usable.push(this.#all.reduce((a, b) => (a.avoidedUntil <= b.avoidedUntil ? a : b)));
    const picked = favorite && usable.includes(favorite) ? favorite : usable[this.#turn++ % usable.length]!;
    if (picked.avoidedUntil > 0) picked.avoid(); // Only one request tries a suspect, which may be silent.
    return picked;
  }
}
