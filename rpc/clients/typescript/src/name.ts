import dns from "node:dns";
import { isIP } from "node:net";
import type { Coordinator } from "./coordinator.js";

/** Milliseconds between lookups. */
const INTERVAL = 10_000;
/** The same after a coordinator has failed, because it may have moved. */
const URGENT = 1000;

/** A configured address, and the coordinators that it stands for: one at each IP address. */
export class Name {
  members: Coordinator[];
  #lookedUpAt = -Infinity;
  #running = false;

  constructor(
    private readonly configured: Coordinator,
    resolvable: boolean,
  ) {
    this.members = [configured];
    if (!resolvable || isIP(configured.host)) this.#lookedUpAt = Infinity;
  }

  isStale(now: number): boolean {
    const age = now - this.#lookedUpAt;
    if (age < URGENT || this.#running) return false;
    return age >= INTERVAL || this.members.some((each) => each.avoidedUntil > now);
  }

  /** Updates the members. They outlast an outage of DNS. */
  async lookUp(): Promise<void> {
    this.#lookedUpAt = performance.now();
    this.#running = true;
    const ips = await addressesOf(this.configured.host).catch(() => []);
    this.#running = false;

    // A name with one address stays a name, which each new connection resolves.
    if (ips.length === 0 || (ips.length === 1 && this.members[0] === this.configured)) return;
    const known = new Map(this.members.map((each) => [each.ip, each]));
    this.members = ips.map((ip) => known.get(ip) ?? this.configured.at(ip));
  }
}

function addressesOf(host: string): Promise<string[]> {
  return new Promise((resolve, reject) => {
    dns.lookup(host, { all: true }, (error, found) => {
      if (error) reject(error);
      else resolve([...new Set(found.map(({ address }) => address))].sort());
    });
  });
}
