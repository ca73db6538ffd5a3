// One watch over many tenants.

import { entriesOf } from "./arguments.js";
import { invalid, PairDBError } from "./errors.js";
import { events, reconnecting } from "./events.js";
import { decodeError, type ErrorBody } from "./http.js";
import type { CallOptions } from "./options.js";
import type { Transport } from "./transport.js";
import { type Change, changesMissed, type UpdateBody } from "./watch.js";

export interface WatchTenantsOptions extends CallOptions {
  prefix?: string | undefined;
  /** A pattern such as `shop-*`. The default is `*`. */
  tenants?: string | undefined;
  /** The last token of each tenant. A tenant without one begins with all its keys. */
  resumeTokens?: ReadonlyMap<string, string> | Readonly<Record<string, string>> | undefined;
  /** The part of the tenants that this watch follows, counted from 0. */
  shard?: number | undefined;
  /** Into how many parts the tenants are divided. The default is 1. */
  shards?: number | undefined;
  /** As in `watch`. Without it, the whole watch fails as soon as one tenant would have to be listed again. */
  relist?: boolean | undefined;
}

/** A group of one tenant's changes, or else the tenant's deletion, or else an error. */
export interface TenantUpdate {
  tenant: string;
  changes: Change[];
  /** A listing of the tenant's keys begins with this update: at the start, or again with `relist`. */
  reset: boolean;
  /** The listing continues. Once it has ended, the tenant's keys that were not listed no longer exist. */
  resync: boolean;
  /** Continues the tenant after this update, or restarts its listing. Undefined only for a deletion or an error. */
  resumeToken: string | undefined;
  /** The tenant was deleted. Drop its keys and its token. A new tenant with the same id may follow. */
  tenantDeleted: boolean;
  /** Why the tenant's changes are delayed. The watch keeps trying, and an update follows once the tenant works. */
  error: PairDBError | undefined;
}

interface EventBody {
  tenant_id: string;
  update?: UpdateBody & { resume_token: string };
  reset?: boolean;
  tenant_deleted?: boolean;
  error?: ErrorBody;
}

export async function* watchTenants(
  transport: Transport,
  options: WatchTenantsOptions,
): AsyncGenerator<TenantUpdate, void> {
  const { prefix, tenants = "*", resumeTokens = {}, shard = 0, shards = 1 } = options;
  if (shard >= shards) throw invalid(`shard is ${shard}, want less than shards, which is ${shards}`);
  const selection = { tenants, prefix, include_values: true, shard, shards };
  // The token of each tenant's last update that the caller has received.
  const tokens = new Map<string, string>(entriesOf(resumeTokens));
  // The tenants of which the caller may know a key, whose deletion a new listing would hide.
  const known = new Set(tokens.keys());

  /** Yields the updates of one connection, and undefined for a heartbeat, which shows that the stream has begun. */
  async function* connect(): AsyncGenerator<TenantUpdate | undefined, void> {
    const body = JSON.stringify({ ...selection, resume_tokens: Object.fromEntries(tokens) });
    const request = { method: "POST", path: "/v1/watch", body } as const;
    for await (const { data } of events(transport, request, options)) {
      const event: EventBody | undefined = data ? JSON.parse(data) : undefined;
      if (event?.error) {
        yield updateOf(event.tenant_id, { error: decodeError(event.error) });
      } else if (event?.tenant_deleted) {
        tokens.delete(event.tenant_id);
        known.delete(event.tenant_id);
        yield updateOf(event.tenant_id, { tenantDeleted: true });
      } else if (event) {
        const update = decodeUpdate(transport, event);
        if (update.reset && known.has(update.tenant) && !options.relist) throw changesMissed(update.tenant);
        if (update.changes.length > 0) known.add(update.tenant);
        if (update.resumeToken) tokens.set(update.tenant, update.resumeToken);
        yield update;
      } else {
        yield undefined;
      }
    }
  }

  for await (const update of reconnecting(transport, options, connect)) {
    if (update) yield update;
  }
}

function updateOf(tenant: string, fields: Partial<TenantUpdate>): TenantUpdate {
  const flags = { reset: false, resync: false, tenantDeleted: false };
  return { tenant, changes: [], resumeToken: undefined, error: undefined, ...flags, ...fields };
}

function decodeUpdate(transport: Transport, event: EventBody): TenantUpdate {
  const { changes: bodies = [], resync = false, resume_token: resumeToken } = event.update!;
  const changes = bodies.map(({ key, deleted, expired, value_omitted, ...body }): Change => {
    if (value_omitted) throw new PairDBError("INTERNAL", `the coordinator has sent no value for the key ${key}`);
    return { key, entry: deleted ? undefined : transport.values.entry(key, body), expired };
  });
  return updateOf(event.tenant_id, { changes, reset: event.reset ?? false, resync, resumeToken });
}
