/** How many replicas take part in a read or a write. */
export type Consistency = "one" | "quorum" | "all";

export interface ClientOptions {
  /** The HTTP addresses of coordinators, as URLs or `HOST:PORT`. The latter uses TLS if `ca` or `cert` is set. */
  addresses: string | readonly string[];
  /** The tenant that owns the keys. The default is `default`. */
  tenant?: string | undefined;
  /** A bearer token, or a function that is called for the first request and whenever a token is rejected. */
  token?: string | (() => string | Promise<string>) | undefined;
  /** The certificates to trust instead of the system's, in PEM format. */
  ca?: string | Uint8Array | undefined;
  /** The client's certificate, in PEM format. */
  cert?: string | Uint8Array | undefined;
  /** The private key of `cert`, in PEM format. */
  key?: string | Uint8Array | undefined;
  /** Milliseconds for a call with all its retries. The default is 10,000. */
  timeout?: number | undefined;
  /** The default is the coordinator's, normally `quorum`. */
  consistency?: Consistency | undefined;
}

export interface CallOptions {
  /** Ends the call with the reason `CANCELED`. The error of a write says whether the write may have taken effect. */
  signal?: AbortSignal | undefined;
  /** Milliseconds for the call with all its retries, or for each page, batch or connection of a longer call. */
  timeout?: number | undefined;
}

export interface KeyOptions extends CallOptions {
  consistency?: Consistency | undefined;
}

export interface WriteOptions extends CallOptions {
  /**
   * Calls with the same key take effect at most once, and get the same response. The default is a random key, which
   * covers the retries of one call. Choose a key if your application may repeat the call, as after a crash.
   */
  idempotencyKey?: string | undefined;
}

/** When a written value expires. Set at most one field. The default is never. */
export interface Expiry {
  /** Milliseconds until the value expires. Transactions and batches round up to seconds. */
  ttl?: number | undefined;
  expiresAt?: Date | undefined;
  /** Keeps the expiry of the value that is replaced. */
  keepTtl?: boolean | undefined;
}
