import { setImmediate, setTimeout } from "node:timers";
import type { Connections } from "./connections.js";
import type { Coordinator } from "./coordinator.js";
import type { Coordinators } from "./coordinators.js";
import { PairDBError } from "./errors.js";
import type { Envelope, Message, Reply } from "./http.js";
import { Scope } from "./scope.js";

/** The most calls of a tenant in all shared requests together. The route takes as many in one request. */
export const MAX_GATHERED = 256;
/** The most shared requests in flight, each of which needs a connection. */
const MAX_REQUESTS = 256;
/** A group closes at this size of its bodies. With keys and base64, it stays below the default limit of nginx. */
const MAX_BYTES = 256 << 10;
/** A busy client waits up to `LINGER` milliseconds until a group has this share of the calls in flight. */
const SHARE = 1 / 3;
const LINGER = 4;
/** Milliseconds for which an address without the route gets single requests. */
const PAUSE = 60_000;

interface Member {
  readonly tenant: string;
  readonly fields: object;
  readonly scope: Scope;
  resolve(reply?: Reply): void;
  reject(error: unknown): void;
}

type Group = { to: Coordinator; members: Member[]; bytes: number; token?: string };

/** Lets concurrent attempts share a request. Deadlines, retries and outcomes remain the business of each call. */
export class Gatherer {
  /** The open groups, by the coordinator that their calls favor. */
  readonly #groups = new Map<Coordinator | undefined, Group>();
  #requests = 0;

  constructor(
    private readonly coordinators: Coordinators,
    private readonly connections: Connections,
  ) {}

  /** Adds an attempt to a group. A reply of undefined means that the attempt needs a request of its own. */
  join(request: Message, envelope: Envelope, scope: Scope, inFlight: number, favorite?: Coordinator) {
    const { tenant, token, ...ofCall } = envelope;
    const group: Group = this.#groups.get(favorite) ?? { to: this.coordinators.pick(favorite), members: [], bytes: 0 };
    if (group.to.singleUntil > performance.now()) return { to: group.to, reply: Promise.resolve(undefined) };
    this.#groups.set(favorite, group);
    group.token = token; // An earlier member may have the token that this call has just replaced.
    const fields = Object.assign(request.call!(), request.guard, ofCall);
    const reply = new Promise<Reply | undefined>((resolve, reject) => {
      group.members.push({ tenant, fields, scope, resolve, reject });
    });
    const flush = () => {
      if (this.#groups.get(favorite) !== group) return;
      this.#groups.delete(favorite);
      const members = group.members.filter(({ scope }) => !scope.reason);
      const mayMix = group.to.unmixedUntil <= performance.now();
      for (const part of mayMix ? [members] : byTenant(members)) {
        if (part.length > 1 && this.#requests < MAX_REQUESTS) void this.#send(group.to, part, group.token);
        else part.forEach((member) => member.resolve());
      }
    };
    group.bytes += request.body?.length ?? 0;
    if (group.bytes > MAX_BYTES || group.members.length === MAX_GATHERED) flush();
    else if (group.members.length >= inFlight * SHARE) setImmediate(flush);
    else if (group.members.length === 1) setTimeout(flush, LINGER);
    return { to: group.to, reply };
  }

  async #send(to: Coordinator, members: Member[], token: string | undefined): Promise<void> {
    using scope = new Scope();
    const unwanted = () => new PairDBError("CANCELED", "no call waits for the response");
    const waiting = new Map(members.entries());
    function leave(index: number, grace = 0): void {
      if (waiting.delete(index) && waiting.size === 0) scope.expireIn(grace, unwanted);
    }
    members.forEach((member, index) => member.scope.onAbort(() => leave(index)));

    // The calls of one tenant take that tenant's route, which more proxies know.
    const { tenant } = members[0]!;
    const mixed = members.some((member) => member.tenant !== tenant);
    const path = mixed ? "/v1/batch/calls" : "batch/calls";
    const calls = members.map(({ tenant, fields }) => (mixed ? Object.assign(fields, { tenant_id: tenant }) : fields));
    this.#requests++;
    try {
      const body = JSON.stringify({ calls });
      const request: Message = { method: "POST", path, body, stream: "application/x-ndjson" };
      const response = await this.connections.send(to, request, { tenant, token }, scope);
      if (response.status !== 200) {
        const noRoute = [404, 405, 501].includes(response.status!) || (response.status === 403 && !response.error);
        if (noRoute) to[mixed ? "unmixedUntil" : "singleUntil"] = performance.now() + PAUSE;
        const fallBack = noRoute || [400, 413].includes(response.status!);
        return waiting.forEach((member) => member.resolve(fallBack ? undefined : response));
      }
      const decoder = new TextDecoder();
      let rest = "";
      for await (const chunk of response.chunks!) {
        const lines = (rest + decoder.decode(chunk, { stream: true })).split("\n");
        rest = lines.pop()!;
        for (const line of lines) {
          const { index = 0, value_omitted, ...reply } = JSON.parse(line);
          waiting.get(index)?.resolve(value_omitted ? undefined : reply);
          leave(index, 1000); // A response that can end keeps its connection.
        }
      }
      if (waiting.size > 0) throw new Error("the response has ended before the call's result");
    } catch (error) {
      waiting.forEach((member) => member.reject(error));
    } finally {
      this.#requests--;
    }
  }
}

function byTenant(members: Member[]): Iterable<Member[]> {
  const parts = new Map<string, Member[]>();
  for (const member of members) {
    if (!parts.has(member.tenant)) parts.set(member.tenant, []);
    parts.get(member.tenant)!.push(member);
  }
  return parts.values();
}
