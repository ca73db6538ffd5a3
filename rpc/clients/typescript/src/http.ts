import type { Coordinator } from "./coordinators.js";
import { type ErrorBody, fromBody, invalid, PairDBError } from "./errors.js";
import { wellFormed } from "./value.js";

/** A request to a tenant's routes, and how to read the response. Every attempt sends the same request. */
export interface Request<T> {
  method: "GET" | "PUT" | "POST" | "DELETE";
  path: string;
  query?: Record<string, string | number | boolean | undefined>;
  headers?: Record<string, string | undefined>;
  /** A string is JSON. */
  body?: Uint8Array | string;
  /** The request changes something, and is safe to repeat. Its errors have an outcome. */
  write?: boolean;
  /** Milliseconds for which the coordinator may hold the request on purpose. */
  wait?: number;
  /** The request does not queue behind others, as a lease or a watch must not. */
  urgent?: boolean;
  /** The request is sent even after the client was closed. */
  detached?: boolean;
  /** Reads a successful response. A PairDBError fails the attempt, and any other error counts as a broken connection. */
  read(response: Response, attempt: Attempt): T | Promise<T>;
}

export interface Attempt {
  coordinator: Coordinator;
  /** The monotonic time before the request was sent. */
  sentAt: number;
  /** An earlier attempt may have taken effect. */
  afterDoubt: boolean;
}

export function targetOf({ path, query = {} }: Request<unknown>): string {
  const pairs = Object.entries(query)
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => `${name}=${encodeURIComponent(wellFormed(name, String(value)))}`);
  return pairs.length > 0 ? `${path}?${pairs.join("&")}` : path;
}

export function headersOf({ body, headers }: Request<unknown>, token: string | undefined): Record<string, string> {
  const all = {
    ...headers,
    Authorization: token && `Bearer ${token}`,
    "Content-Type": body && (typeof body === "string" ? "application/json" : "application/octet-stream"),
  };
  const encoded: Record<string, string> = {};
  for (const [name, value] of Object.entries(all)) {
    if (value === undefined) continue;
    // HTTP drops outer spaces, which would make two idempotency keys the same.
    if (/^ | $|[\0-\x1f\x7f]/.test(value)) throw invalid(`${name} has outer spaces or control characters`);
    encoded[name] = Buffer.from(wellFormed(name, value)).toString("latin1"); // Fetch sends a byte for each character.
  }
  return encoded;
}

export async function readJson<T>(response: Response): Promise<T> {
  return (await response.json()) as T;
}

/** Throws unless a response has a header that every coordinator sends. A proxy's page may have the status 200, too. */
export function requireHeader(response: Response, name: string): string {
  const value = response.headers.get(name);
  if (value === null) throw new Error(`the response has no header ${name}`);
  return value;
}

export function requireNoContent(response: Response): void {
  if (response.status !== 204) throw new Error(`the response has the status ${response.status}, want 204`);
}

/** Returns the error of a response whose status is not a success. */
export async function rejectionOf(response: Response, coordinator: Coordinator): Promise<PairDBError> {
  const { status, headers } = response;
  if (headers.get("Content-Type")?.includes("json")) {
    const body = await readJson<(ErrorBody & { status?: string }) | null>(response);
    if (body?.status === "error" && body.reason) return fromBody(body, headers.get("PairDB-Version") ?? undefined);
  }
  const reason = status >= 500 || status === 408 || status === 429 ? "UNAVAILABLE" : "UNEXPECTED_RESPONSE";
  return new PairDBError(reason, `${coordinator.url} sent the status ${status}, but not as PairDB 0.2.0 or newer does`);
}

/** Returns the error of a connection that has failed. */
export function breakageOf(error: unknown, coordinator: Coordinator): PairDBError {
  const cause = (error instanceof Error && error.cause) || error; // The message of fetch itself is only "fetch failed".
  const causes: NodeJS.ErrnoException[] = cause instanceof AggregateError ? cause.errors : [cause];
  return new PairDBError("UNAVAILABLE", `${coordinator.url}: ${causes.map((each) => each.message).join(", ")}`, {
    outcome: causes.every(neverConnected) ? "not_applied" : "in_doubt",
    cause,
  });
}

/** Reports whether a connection has failed because the client does not accept the server's certificate. */
export function isUntrusted(cause: unknown): boolean {
  return /CERT_|_CERT\b|LEAF_SIGNATURE/.test((cause as NodeJS.ErrnoException | undefined)?.code ?? "");
}

function neverConnected(cause: NodeJS.ErrnoException): boolean {
  const { syscall, code = "" } = cause;
  return (
    syscall === "connect" ||
    syscall === "getaddrinfo" ||
    /CONNECT_TIMEOUT|SSL_WRONG_VERSION/.test(code) ||
    isUntrusted(cause)
  );
}
