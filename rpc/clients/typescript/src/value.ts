import { expect } from "./arguments.js";
import { parse, stringify } from "./json.js";
import { tagOf } from "./type-tag.js";

/** What can be stored: bytes as they are, a string as UTF-8, and plain data as JSON. */
export type Value = Uint8Array | string | number | bigint | boolean | object | null;

/** Converts between an application's objects and stored values. Its exceptions reach the caller unchanged. */
export interface Codec {
  /** Is called for each value that is written or compared, except for bytes. */
  encode(value: Value, key: string): Value;
  /** Is called by `Entry.decode`. */
  decode(entry: Entry): unknown;
}

const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

type Included = Readonly<Record<string, Entry | undefined>>;

/** A key with its value. */
export class Entry {
  /** The type of a collection of the Redis protocol, whose value is its members as JSON. Otherwise `string`. */
  readonly type: "string" | "hash" | "set" | "zset" | "list";
  /**
   * Identifies this state of the key, for `ifVersion`.
   * It is empty in a range without `metadata`, and for a transaction's own change.
   */
  readonly version: string;
  /** When the value expires. Undefined means never, unless `version` is empty. */
  readonly expiresAt: Date | undefined;
  /** When the key was last written. Undefined if `version` is empty. */
  readonly updatedAt: Date | undefined;
  readonly #codec: Codec | undefined;
  readonly #included: Included | undefined;

  constructor(
    readonly key: string,
    readonly bytes: Uint8Array,
    { version = "", expires_at_ms, updated_at, type = "string" }: EntryBody,
    codec?: Codec,
    included?: Included,
  ) {
    this.type = type;
    this.version = version;
    this.expiresAt = dateOf(expires_at_ms);
    this.updatedAt = dateOf(updated_at);
    this.#codec = codec;
    this.#included = included;
  }

  /** For each name in the `include` of a query: the entry to which this one refers, if there is one. */
  get included(): Included {
    return this.#included ?? {};
  }

  /** Returns what the client's codec makes of the value, without checking `T`. The default is `json`. */
  decode<T = unknown>(): T {
    return this.#codec ? (this.#codec.decode(this) as T) : this.json();
  }

  /** Returns the value as text. Throws a TypeError if the value is not UTF-8. */
  text(): string {
    return utf8.decode(this.bytes);
  }

  /**
   * Parses the value as JSON, without checking `T`. An integer that a number would round becomes a bigint.
   * Any other such number becomes a Number object, which is printed and stored with all its digits.
   */
  json<T = unknown>(): T {
    return parse(this.text().replace(/^\ufeff/, "")) as T; // Queries skip a byte order mark too.
  }

  /** Returns the value of a counter. Throws a SyntaxError if the value is not a decimal integer. */
  bigint(): bigint {
    const text = this.text();
    if (!/^[-+]?\d+$/.test(text)) throw new SyntaxError(`the value of ${JSON.stringify(this.key)} is not an integer`);
    return BigInt(text);
  }
}

/** An entry as the coordinator sends it in JSON. */
export interface EntryBody {
  /** Text is base64. */
  value?: string | Uint8Array;
  version?: string;
  expires_at_ms?: number;
  updated_at?: number;
  type?: Entry["type"];
}

/** Converts the values of one client. */
export class Values {
  constructor(private readonly codec: Codec | undefined) {}

  /** Returns the bytes of a value. They are a copy, so that every attempt of a write sends the same. */
  encode(key: string, given: Value): Buffer {
    const value = this.codec && !viewOf(given) ? this.codec.encode(given, key) : given;
    return Buffer.from(viewOf(value) ?? (typeof value === "string" ? expect("the value", value) : stringify(value)));
  }

  entry(key: string, body: EntryBody, included?: Included): Entry {
    return new Entry(key, bytesOf(body.value), body, this.codec, included);
  }
}

export function dateOf(unixMs: number | undefined): Date | undefined {
  return unixMs ? new Date(unixMs) : undefined;
}

function viewOf(value: Value): Uint8Array | undefined {
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  return tagOf(value) === "ArrayBuffer" ? new Uint8Array(value as ArrayBuffer) : undefined;
}

/** Returns a copy, which frees small values from Node's shared pool. */
function bytesOf(value: EntryBody["value"] = ""): Uint8Array {
  return new Uint8Array(typeof value === "string" ? Buffer.from(value, "base64") : value);
}
