import { createHash } from "node:crypto";
import type { Coordinator } from "./coordinator.js";

const MAX_KEYS = 1024;
const MAX_KEYS_OF_CALL = 16;
/** Milliseconds for which a report counts. */
const LIFE = 10_000;

/** Remembers which keys are contended, so that all clients send their updates to the same coordinator. */
export class Contention {
  readonly #reports = new Map<string, { token: string; order: Coordinator[]; until: number }>();

  constructor(private readonly members: readonly Coordinator[]) {}

  /** Notes the token that a coordinator has reported for the keys of a call. */
  report(keys: readonly string[], token: string): void {
    for (const key of keys.slice(0, MAX_KEYS_OF_CALL)) {
      const last = this.#reports.get(key);
      const order = last?.token === token ? last.order : rank(this.members, token);
      this.#reports.delete(key);
      this.#reports.set(key, { token, order, until: performance.now() + LIFE });
      if (this.#reports.size > MAX_KEYS) this.#reports.delete(this.#reports.keys().next().value!);
    }
  }

  /** Returns the members for a call, best first, or none if no key is contended. The smallest token decides. */
  order(keys: readonly string[]): Coordinator[] {
    let best;
    for (const key of keys) {
      const report = this.#reports.get(key);
      if (report && report.until > performance.now() && (!best || report.token < best.token)) best = report;
    }
    return best?.order ?? [];
  }
}

/** Sorts by the rendezvous hash of all clients. The host counts first, so that clients of gRPC and HTTP meet. */
function rank(members: readonly Coordinator[], token: string): Coordinator[] {
  const hash = (name: string) => createHash("sha256").update(`${token}\n${name}`).digest("hex");
  const scored = members.map((member) => {
    const { port, protocol } = new URL(member.url);
    const { host, ip = "" } = member;
    return { member, score: hash(host) + hash(`${host}:${port || (protocol === "https:" ? 443 : 80)}`) + hash(ip) };
  });
  return scored.sort((a, b) => (a.score < b.score ? 1 : -1)).map(({ member }) => member);
}
