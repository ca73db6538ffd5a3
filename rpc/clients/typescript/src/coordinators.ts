import { expect } from "./arguments.js";
import { Contention } from "./contention.js";
import { invalid } from "./errors.js";
import type { ClientOptions } from "./options.js";

/** Milliseconds for which a coordinator gets no requests after a failure, unless all have failed. */
const AVOIDANCE = 10_000;

export class Coordinator {
  readonly url: string;
  /** The time of the next trial by the monotonic clock, or 0 while the coordinator is healthy. */
  avoidedUntil = 0;
  /** The monotonic time until which calls do not share requests. */
  singleUntil = 0;
  hasResponded = false;

  constructor(address: string, scheme: string) {
    const text = address.includes("://") ? address : `${scheme}://${address}`;
    const url = URL.canParse(text) ? new URL(text) : undefined;
    if (!url || !["http:", "https:"].includes(url.protocol) || url.username || url.search || url.hash) {
      throw invalid(`the address is ${JSON.stringify(address)}, want HOST:PORT or an HTTP URL`);
    }
    if (scheme === "https" && url.protocol === "http:") throw invalid(`${address} has no TLS, but ca or cert is set`);
    this.url = url.href.replace(/\/$/, "");
  }

  avoid(): void {
    this.avoidedUntil = performance.now() + AVOIDANCE;
  }

  trust(): void {
    this.avoidedUntil = 0;
  }
}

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
