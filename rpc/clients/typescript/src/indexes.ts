// The management of secondary indexes. An index has no name: it is its tenants, its prefix and its fields.

import { expect, FIELD_LIST } from "./arguments.js";
import { hasReason, PairDBError } from "./errors.js";
import { readJson, type Reply } from "./http.js";
import type { CallOptions } from "./options.js";
import { backoff } from "./scope.js";
import { sharingTimeout, slackOf, type Transport } from "./transport.js";

export interface IndexOptions extends CallOptions {
  /** An id, or a pattern such as `shop-*` or `*`, which includes future tenants. The default is the client's tenant. */
  tenants?: string | undefined;
}

/** A secondary index on fields of JSON values. */
export interface Index {
  tenants: string;
  prefix: string;
  fields: readonly string[];
  /** Enough storage nodes have built the index. */
  usable: boolean;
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
type IndexBody = Omit<Index, "nodes"> & { nodes: ProgressBody[] };

const ROUTE = { path: "/v1/indexes", since: "0.6.0" };

export async function createIndex(
  transport: Transport,
  prefix: string,
  fields: readonly string[],
  options: IndexOptions,
): Promise<Index> {
  const body = definitionOf(options.tenants ?? transport.tenant, prefix, fields);
  const remaining = sharingTimeout(options);
  const read = (reply: Reply) => indexOf(readJson<{ index: IndexBody }>(reply).index);
  let index = await transport.send({ method: "POST", ...ROUTE, body, write: true, read }, options);

  const name = `the index on ${JSON.stringify(prefix)}`;
  using scope = transport.scope(options.signal);
  for (let polls = 1; !index.usable; polls++) {
    const pause = backoff(polls);
    if (options.timeout && remaining().timeout! - pause <= slackOf(options.timeout)) {
      throw new PairDBError("INDEX_BUILDING", `${name} is declared, but not yet built; see: coordinator index list`);
    }
    await scope.sleep(pause);

    const all = await listIndexes(transport, remaining());
    const listed = all.find((each) => definitionOf(each.tenants, each.prefix, each.fields) === body);
    if (!listed) throw new PairDBError("INDEX_NOT_FOUND", `${name} was deleted during its build`);
    index = listed;
  }
  return index;
}

export function listIndexes(transport: Transport, options: CallOptions): Promise<Index[]> {
  const read = (reply: Reply) => readJson<{ indexes: IndexBody[] }>(reply).indexes.map(indexOf);
  return transport.send({ method: "GET", ...ROUTE, read }, options);
}

export async function deleteIndex(
  transport: Transport,
  prefix: string,
  fields: readonly string[],
  options: IndexOptions,
): Promise<void> {
  const body = definitionOf(options.tenants ?? transport.tenant, prefix, fields);
  try {
    await transport.send({ method: "DELETE", ...ROUTE, body, write: true, read: readJson }, options);
  } catch (error) {
    // An earlier attempt, whose response was lost, may have deleted the index.
    const repeated = hasReason(error, "INDEX_NOT_FOUND") && error.attempts! > 1;
    if (!repeated) throw error;
  }
}

function definitionOf(tenants: string, prefix: string, fields: readonly string[]): string {
  return JSON.stringify({
    tenants,
    prefix: expect("the prefix", prefix),
    fields: expect("fields", fields, FIELD_LIST),
  });
}

function indexOf({ tenants, prefix, fields, usable, bytes, nodes }: IndexBody): Index {
  return { tenants, prefix, fields, usable, bytes, nodes: nodes.map(progressOf) };
}

function progressOf({ node_id, crowded_keys, ...rest }: ProgressBody): IndexProgress {
  return { nodeId: node_id, crowdedKeys: crowded_keys, ...rest };
}
