import { invalid } from "./errors.js";
import { parse, stringify } from "./json.js";
import type { Expiry } from "./options.js";

/** What can be stored: bytes as they are, a string as UTF-8, and anything else as JSON. */
export type Value = Uint8Array | string | number | bigint | boolean | object | null;

const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** A key with its value. */
export class Item {
  constructor(
    readonly key: string,
    readonly bytes: Uint8Array,
    /** The type of a collection of the Redis protocol, whose value is its members as JSON. Otherwise `string`. */
    readonly type: "string" | "hash" | "set" | "zset" | "list" = "string",
  ) {}

  /** Returns the value as text. Throws a TypeError if the value is not UTF-8. */
  text(): string {
    return utf8.decode(this.bytes);
  }

  /** Parses the value as JSON, without checking `T`. A 64-bit integer that a number would round becomes a bigint. */
  json<T = unknown>(): T {
    return parse(this.text()) as T;
  }

  /** Returns the value of a counter. Throws a SyntaxError if the value is not a decimal integer. */
  bigint(): bigint {
    const text = this.text();
    if (!/^[-+]?\d+$/.test(text)) throw new SyntaxError(`the value of ${JSON.stringify(this.key)} is not an integer`);
    return BigInt(text);
  }
}

/** A key with its value, version and expiry. */
export class Entry extends Item {
  /** Identifies this state of the key, for `ifVersion`. */
  readonly version: string;
  readonly expiresAt: Date | undefined;

  constructor(key: string, bytes: Uint8Array, { version = "", expires_at_ms, type }: EntryBody) {
    super(key, bytes, type);
    this.version = version;
    this.expiresAt = expires_at_ms ? new Date(expires_at_ms) : undefined;
  }
}

/** An entry as the coordinator sends it in JSON. */
export interface EntryBody {
  value?: string;
  version?: string;
  expires_at_ms?: number;
  type?: Item["type"];
}

export function entryOf(key: string, body: EntryBody): Entry {
  return new Entry(key, fromBase64(body.value ?? ""), body);
}

/** Returns the bytes of a value. They are a copy, so that every attempt of a write sends the same. */
export function encode(value: Value): Uint8Array {
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength).slice();
  if (value instanceof ArrayBuffer) return new Uint8Array(value.slice(0));
  return new TextEncoder().encode(typeof value === "string" ? wellFormed("the value", value) : stringify(value));
}

export function toBase64(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString("base64");
}

export function fromBase64(text: string): Uint8Array {
  return new Uint8Array(Buffer.from(text, "base64")); // The copy frees small values from Node's shared pool.
}

/** Rejects text that has no UTF-8 form. Replacing the lone surrogates would make different keys the same. */
export function wellFormed(what: string, text: string): string {
  if (typeof text !== "string") throw invalid(`${what} has the type ${typeof text}, want a string`);
  if (!text.isWellFormed()) throw invalid(`${what} has a lone surrogate, want well-formed Unicode`);
  return text;
}

/** Rejects an expiry that the coordinator would read as "never". */
export function checkExpiry({ ttl, expiresAt }: Expiry): void {
  if (ttl !== undefined && !(ttl > 0 && ttl < Infinity)) throw invalid(`ttl is ${ttl}, want positive milliseconds`);
  if (expiresAt !== undefined && !(expiresAt.getTime() > 0))
    throw invalid(`expiresAt is ${expiresAt}, want after 1970`);
}

/** Returns an expiry as the fields of a transaction's step or a batch's item. */
export function expiryFields(expiry: Expiry): object {
  checkExpiry(expiry);
  const { ttl, expiresAt, keepTtl } = expiry;
  return { ttl_seconds: ttl && Math.ceil(ttl / 1000), expires_at_ms: expiresAt?.getTime(), keep_ttl: keepTtl };
}
