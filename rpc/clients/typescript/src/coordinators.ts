import { invalid } from "./errors.js";
import type { ClientOptions } from "./options.js";

/** Milliseconds for which a coordinator gets no requests after a failure, unless all have failed. */
const AVOIDANCE = 10_000;

export class Coordinator {
  readonly url: string;
  /** The time of the next trial by the monotonic clock, or 0 while the coordinator is healthy. */
  avoidedUntil = 0;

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
  readonly #all: Coordinator[];
  #turn: number;

  constructor({ addresses, ca, cert }: ClientOptions) {
    this.#all = [addresses ?? []].flat().map((address) => new Coordinator(address, ca || cert ? "https" : "http"));
    if (this.#all.length === 0) throw invalid("addresses is empty, want at least one");
    this.#turn = Math.floor(Math.random() * this.#all.length);
  }

  get count(): number {
    return this.#all.length;
  }

  pick(): Coordinator {
    const now = performance.now();
    const usable = this.#all.filter((each) => each.avoidedUntil <= now);
    const picked =
      usable[this.#turn++ % usable.length] ?? this.#all.reduce((a, b) => (a.avoidedUntil <= b.avoidedUntil ? a : b));
    if (picked.avoidedUntil > 0) picked.avoid(); // One request tries a suspect, so that a silent one delays only that request.
    return picked;
  }
}
