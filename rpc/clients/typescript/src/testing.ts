/// <reference lib="esnext.disposable" preserve="true" />

import { type ChildProcessByStdio, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import type { Socket } from "node:net";
import { createInterface } from "node:readline";
import { Client } from "./client.js";
import type { IndexOptions } from "./indexes.js";
import type { ClientOptions } from "./options.js";
import { type Duration, millisecondsOf } from "./time.js";

export type StorageNode = "storage-1" | "storage-2" | "storage-3";

/** A real cluster of three storage nodes, in memory. Its faults affect all tenants. */
export interface Cluster extends AsyncDisposable {
  /** The address of each protocol, as `HOST:PORT`. */
  readonly addresses: Readonly<Record<"http" | "grpc" | "redis" | "ops", string>>;
  /** A client of the tenant `default`. */
  readonly client: Client;
  /** Returns another client, which is closed with the cluster. */
  connect(options?: ClientOptions): Client;
  /** Creates a tenant and returns its client, so that tests without faults can share a cluster. */
  newTenant(tenant?: string): Promise<Client>;
  /** Declares an index for all present and future tenants, and waits until queries can use it. */
  createIndex(prefix: string, fields: readonly string[], options?: Pick<IndexOptions, "unique">): Promise<void>;
  /** Makes a storage node unreachable. With two stopped, there is no quorum. */
  stopNode(node: StorageNode): Promise<void>;
  startNode(node: StorageNode): Promise<void>;
  /** Lets the next writes take effect but fail as `in_doubt`. Retries count, too. */
  loseResponses(count: number): Promise<void>;
  /** Ages values, leases and idempotency keys by some milliseconds, or by a `Temporal.Duration`. */
  advance(duration: Duration): Promise<void>;
  /** Restores the state after the start: no keys, only the tenant `default`, no faults. */
  reset(): Promise<void>;
  /** Closes the clients, and waits until the cluster has ended. */
  close(): Promise<void>;
}

export interface ClusterOptions {
  /** The default is `$PAIRDB_COORDINATOR`, or else `coordinator` from the PATH. */
  program?: string | undefined;
  /** Further arguments, such as `["-config", "limits.hcl"]`. */
  args?: readonly string[] | undefined;
}

/** Starts `coordinator -dev -test`. The cluster ends with this process at the latest. */
export async function startCluster(options: ClusterOptions = {}): Promise<Cluster> {
  const { program = process.env.PAIRDB_COORDINATOR || "coordinator", args = [] } = options;
  const server = spawn(program, ["-dev", "-test", ...args]) as ChildProcessByStdio<Socket, Socket, Socket>;
  const addresses = await addressesOf(server).catch((cause: Error) => {
    server.kill();
    throw new Error(`cannot start ${program}; set PAIRDB_COORDINATOR or the PATH: ${cause.message}`, { cause });
  });
  const ended = new Promise((resolve) => server.once("exit", resolve));
  for (const handle of [server, server.stdin, server.stdout, server.stderr]) handle.unref();

  const clients: Client[] = [];
  const connect = (options?: ClientOptions) => {
    const client = new Client({ addresses: addresses.http, ...options });
    clients.push(client);
    return client;
  };
  const dev = (route: string) => post(`http://${addresses.ops}/dev/${route}`);
  const close = async () => {
    for (const client of clients.splice(0)) client.close();
    server.ref();
    server.kill("SIGKILL"); // The cluster has nothing to save.
    await ended;
  };
  return {
    addresses,
    client: connect(),
    connect,
    async newTenant(tenant = `test-${randomUUID()}`) {
      await post(`http://${addresses.http}/v1/tenants`, JSON.stringify({ tenant_id: tenant }));
      return connect({ tenant });
    },
    async createIndex(prefix, fields, options) {
      using admin = new Client({ addresses: addresses.http });
      await admin.createIndex(prefix, fields, { ...options, tenants: "*" });
    },
    stopNode: (node) => dev(`nodes/${node}/stop`),
    startNode: (node) => dev(`nodes/${node}/start`),
    loseResponses: (count) => dev(`lose-responses?count=${count}`),
    advance: (duration) => dev(`clock?advance=${millisecondsOf(duration)}ms`),
    reset: () => dev("reset"),
    close,
    [Symbol.asyncDispose]: close,
  };
}

/** Waits for the line that the server prints when it can serve. Fails with the end of the server's log. */
async function addressesOf(server: ChildProcessByStdio<Socket, Socket, Socket>): Promise<Cluster["addresses"]> {
  let log = "";
  server.stderr.on("data", (chunk) => (log = (log + chunk).slice(-4096)));
  const [line] = await Promise.race([
    once(createInterface(server.stdout), "line"),
    once(server, "close").then(([code]) => Promise.reject(new Error(`it has ended with the status ${code}\n${log}`))),
  ]);
  return JSON.parse(line);
}

async function post(url: string, body?: string): Promise<void> {
  const headers = body ? { "Content-Type": "application/json" } : undefined;
  const response = await fetch(url, { method: "POST", body, headers });
  const text = await response.text();
  if (!response.ok) throw new Error(`POST ${url}: ${response.status} ${text}`);
}
