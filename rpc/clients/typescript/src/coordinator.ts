import { invalid } from "./errors.js";

/** Milliseconds for which a coordinator gets no probe after a failure, unless all have failed. */
const AVOIDANCE = 10_000;

export class Coordinator {
  readonly url: string;
  readonly host: string;
  /** Where connections go, if the host has several addresses. TLS and the header Host still use the host. */
  ip: string | undefined;
  /** The monotonic time from which a coordinator that is new or has failed may be probed, or 0 for a healthy one. */
  avoidedUntil = 0;
  probedAt = -Infinity;
  /** The monotonic time until which calls do not share requests. */
  singleUntil = 0;
  /** The same for calls of different tenants. */
  unmixedUntil = 0;
  hasResponded = false;
  /** The last comparison has found the coordinator much slower than another. */
  slow = false;
  /** The coordinator has served the newest comparison at once. */
  prompt = false;

  constructor(address: string, scheme: string) {
    const text = address.includes("://") ? address : `${scheme}://${address}`;
    const url = URL.canParse(text) ? new URL(text) : undefined;
    if (!url || !["http:", "https:"].includes(url.protocol) || url.username || url.search || url.hash) {
      throw invalid(`the address is ${JSON.stringify(address)}, want HOST:PORT or an HTTP URL`);
    }
    if (scheme === "https" && url.protocol === "http:") throw invalid(`${address} has no TLS, but ca or cert is set`);
    this.url = url.href.replace(/\/$/, "");
    this.host = url.hostname.replace(/[[\]]/g, "");
  }

  /** Returns the coordinator at one address of the host. It is avoided until it has responded. */
  at(ip: string): Coordinator {
    const member = new Coordinator(this.url, "http");
    member.ip = ip;
    member.avoidedUntil = performance.now();
    return member;
  }

  get healthy(): boolean {
    return this.avoidedUntil === 0;
  }

  avoid(): void {
    this.avoidedUntil = performance.now() + AVOIDANCE;
  }

  trust(): void {
    this.avoidedUntil = 0;
  }
}
