// The management of secondary indexes. An index has no name: it is its tenants, its prefix and its fields.

import { expect, FIELD_LIST } from "./arguments.js";
import { hasReason, invalid, PairDBError } from "./errors.js";
import { readJson, type Reply } from "./http.js";
import type { CallOptions } from "./options.js";
import { backoff } from "./scope.js";
import { sharingTimeout, slackOf, type Transport } from "./transport.js";

export interface IndexOptions extends CallOptions {
  /** An id, or a pattern such as `shop-*` or `*`, which includes future tenants. The default is the client's tenant. */
  tenants?: string | undefined;
  /** No two keys of a tenant may have the same value. */
  unique?: boolean | undefined;
}

/** A secondary index on fields of JSON values. */
export interface Index {
  tenants: string;
  prefix: string;
  fields: readonly string[];
  /** Enough storage nodes have built the index. */
  usable: boolean;
  /** Writes cannot make duplicates. */
  unique: boolean;
  /** The index is unique, and no older duplicates were found. */
  checked: boolean;
  bytes: number;
  nodes: IndexProgress[];
}

/** The state of an index on one storage node. */
export interface IndexProgress {
  nodeId: string;
  complete: boolean;
  /** An estimate of the finished part of the build, from 0 to 1. */
  done: number;
  keys: number;
  /** How many keys have too many elements for the index. Every query of their prefix reads them. */
  crowdedKeys: number;
  bytes: number;
  /** Why the node does not report or make progress. */
  problem?: string;
}

type ProgressBody = Omit<IndexProgress, "nodeId" | "crowdedKeys"> & { node_id: string; crowded_keys: number };
type Flags = "unique" | "checked";
type IndexBody = Omit<Index, "nodes" | Flags> & Partial<Pick<Index, Flags>> & { nodes: ProgressBody[] };
type Definition = Pick<Index, "tenants" | "prefix" | "fields">;
type Duplicate = { tenant_id: string; key: string; other_key?: string; problem?: string };
type PartBody = { next_page_token: string; duplicates: Duplicate[]; passed: boolean };

const PATH = "/v1/indexes";
/** One part of a declaration works for some seconds, which may be more than the client's own timeout. */
const PART_TIMEOUT = 30_000;
const MAX_LISTED_DUPLICATES = 10;

export async function createIndex(
  transport: Transport,
  prefix: string,
  fields: readonly string[],
  options: IndexOptions,
): Promise<Index> {
  const definition = definitionOf(options.tenants ?? ownTenant(transport), prefix, fields);
  const remaining = sharingTimeout(options);
  if (options.unique) await enforceUnique(transport, definition, remaining);

  const body = JSON.stringify(definition);
  const read = (reply: Reply) => indexOf(readJson<{ index: IndexBody }>(reply).index);
  let index = await transport.send({ method: "POST", path: PATH, body, write: true, read }, remaining());

  const name = `the index on ${JSON.stringify(prefix)}`;
  using scope = transport.scope(options.signal);
  for (let polls = 1; !index.usable; polls++) {
    const pause = backoff(polls);
    if (options.timeout && remaining().timeout! - pause <= slackOf(transport.timeout(options))) {
      throw new PairDBError("INDEX_BUILDING", `${name} is declared, but not yet built; see: coordinator index list`);
    }
    await scope.sleep(pause);

    const all = await listIndexes(transport, remaining());
    const listed = all.find((each) => matches(each, index));
    if (!listed) throw new PairDBError("INDEX_NOT_FOUND", `${name} was deleted during its build`);
    index = listed;
  }
  return index;
}

/** Runs all parts of the declaration of a unique index. */
async function enforceUnique(
  transport: Transport,
  definition: Definition,
  remaining: () => CallOptions,
): Promise<void> {
  const listed: Duplicate[] = [];
  let found = 0;
  let part: PartBody | undefined;
  do {
    const { signal, timeout = Math.max(transport.timeout({}), PART_TIMEOUT) } = remaining();
    const body: string = JSON.stringify({ ...definition, page_token: part?.next_page_token });
    part = await transport.send(
      { method: "POST", path: `${PATH}/unique`, body, read: readJson<PartBody> },
      { signal, timeout },
    );
    found += part.duplicates.length;
    listed.push(...part.duplicates.slice(0, MAX_LISTED_DUPLICATES - listed.length));
  } while (part.next_page_token);
  if (!part.passed) throw duplicatesError(definition, listed, found);
}

function duplicatesError({ prefix, fields }: Definition, listed: Duplicate[], found: number): PairDBError {
  const quote = JSON.stringify;
  const pairs = listed.map(({ key, other_key, problem, tenant_id }) => {
    return `${quote(key)} ${problem ? `(${problem})` : `and ${quote(other_key)}`} in the tenant ${quote(tenant_id)}`;
  });
  if (found > listed.length) pairs.push(`and ${found - listed.length} more`);
  const message = `the index on ${quote(prefix)} refuses new duplicates, but has older ones: ${pairs.join("; ")}`;
  return new PairDBError("NOT_UNIQUE", message, { fields });
}

export function listIndexes(transport: Transport, options: CallOptions): Promise<Index[]> {
  const read = (reply: Reply) => readJson<{ indexes: IndexBody[] }>(reply).indexes.map(indexOf);
  return transport.send({ method: "GET", path: PATH, read }, options);
}

export async function deleteIndex(
  transport: Transport,
  prefix: string,
  fields: readonly string[],
  options: IndexOptions,
): Promise<void> {
  const definition = definitionOf(options.tenants ?? ownTenant(transport), prefix, fields);
  const body = JSON.stringify(options.unique ? { ...definition, unique: true } : definition);
  try {
    await transport.send({ method: "DELETE", path: PATH, body, write: true, read: readJson }, options);
  } catch (error) {
    // An earlier attempt, whose response was lost, may have deleted the index.
    const repeated = hasReason(error, "INDEX_NOT_FOUND") && error.attempts! > 1;
    if (!repeated) throw error;
  }
}

/** Returns the pattern for only the client's tenant. An id with a `*` would also select others. */
function ownTenant({ tenant }: Transport): string {
  if (!tenant.includes("*")) return tenant;
  throw invalid(`no index can be for the tenant ${JSON.stringify(tenant)} alone, because its id has a *`);
}

function definitionOf(tenants: string, prefix: string, fields: readonly string[]): Definition {
  return { tenants, prefix: expect("the prefix", prefix), fields: [...expect("fields", fields, FIELD_LIST)] };
}

function matches(a: Index, b: Index): boolean {
  return a.tenants === b.tenants && a.prefix === b.prefix && JSON.stringify(a.fields) === JSON.stringify(b.fields);
}

function indexOf({ tenants, prefix, fields, usable, unique = false, checked = false, bytes, nodes }: IndexBody): Index {
  return { tenants, prefix, fields, usable, unique, checked, bytes, nodes: nodes.map(progressOf) };
}

function progressOf({ node_id, crowded_keys, ...rest }: ProgressBody): IndexProgress {
  return { nodeId: node_id, crowdedKeys: crowded_keys, ...rest };
}
