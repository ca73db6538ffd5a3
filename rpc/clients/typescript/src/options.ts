import type { Duration, Time } from "./time.js";
import type { Codec } from "./value.js";

export const DEFAULT_TIMEOUT = 10_000;

/** How many replicas take part in a read or a write. */
export type Consistency = "one" | "quorum" | "all";

/**
 * Without `addresses`, the client reads `COORDINATOR_HTTP_ADDR`, and takes the defaults of `tenant`, `token` and `ca`
 * from `COORDINATOR_TENANT`, `COORDINATOR_TOKEN` and `COORDINATOR_CA`.
 */
export interface ClientOptions extends Idempotence {
  /** The coordinators' HTTP addresses, as URLs or `HOST:PORT`, in a list or with commas. `ca` and `cert` imply TLS. */
  addresses?: string | readonly string[] | undefined;
  /** The tenant that owns the keys. The default is `default`. */
  tenant?: string | undefined;
  /**
   * A bearer token, or a function that returns one. The function is called again after half of the token's life, when
   * a coordinator rejects the token, and when it has failed.
   */
  token?: string | (() => string | Promise<string>) | undefined;
  /** The certificates to trust instead of the system's, as PEM or the path of a PEM file. */
  ca?: string | Uint8Array | undefined;
  /** The client's certificate, likewise. */
  cert?: string | Uint8Array | undefined;
  /** The private key of `cert`, likewise. */
  key?: string | Uint8Array | undefined;
  /** Milliseconds for a call with all its retries. The default is 10,000. */
  timeout?: Duration | undefined;
  /** The default is the coordinator's, normally `quorum`. Instead of `one`, conditions and `keepTtl` use `quorum`. */
  consistency?: Consistency | undefined;
  codec?: Codec | undefined;
  /** Sends the requests instead of `node:http`. The function is then responsible for certificates and for DNS. */
  fetch?: ((url: string, init: RequestInit) => Promise<Response>) | undefined;
}

export interface Idempotence {
  /** With false, writes get no automatic idempotency key. They cost less, but are not retried once in doubt. */
  idempotent?: boolean | undefined;
}

export interface CallOptions {
  /** Ends the call with the reason `CANCELED`. The error of a write says whether the write may have taken effect. */
  signal?: AbortSignal | undefined;
  /** Milliseconds for the call with all its retries, or for each page or connection of a longer call. */
  timeout?: Duration | undefined;
}

export interface KeyOptions extends CallOptions {
  consistency?: Consistency | undefined;
}

export interface WriteOptions extends CallOptions, Idempotence {
  /**
   * Calls with the same key take effect at most once, and get the same response. The default is a random key, which
   * covers the retries of one call. Choose a key if your application may repeat the call, as after a crash.
   */
  idempotencyKey?: string | undefined;
}

/** When a written value expires. Set at most one field. The default is never. */
export interface Expiry {
  /** Milliseconds until the value expires. Transactions round up to seconds. */
  ttl?: Duration | undefined;
  expiresAt?: Time | undefined;
  /** Keeps the expiry of the value that is replaced. */
  keepTtl?: boolean | undefined;
}
