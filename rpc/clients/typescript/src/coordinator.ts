import { invalid } from "./errors.js";

/** Milliseconds for which a coordinator gets no requests after a failure, unless all have failed. */
const AVOIDANCE = 10_000;

export class Coordinator {
  readonly url: string;
  /** The time of the next trial by the monotonic clock, or 0 while the coordinator is healthy. */
  avoidedUntil = 0;
  /** The monotonic time until which calls do not share requests. */
  singleUntil = 0;
  /** The same for calls of different tenants. */
  unmixedUntil = 0;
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
