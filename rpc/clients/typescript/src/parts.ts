// Keys from parts. Their format is in users' data, and must never change. ops/docs/api.md defines it.

import { expect, INT64, type Rule, TEXT } from "./arguments.js";
import { brand } from "./brand.js";
import { amend, invalid, PairDBError } from "./errors.js";
import { isWholeMilliseconds, type Time, unixMsOf, yearOf } from "./time.js";

/** The part of a key that becomes its hash tag. Under the partition rule `tag`, its keys share their replicas. */
export class Tag {
  static {
    brand(this, "Tag");
  }

  // A class, so that no parsed JSON can pass for a tag. This field tells the compiler so.
  declare private readonly nominal: never;

  constructor(readonly text: string) {}
}

/** A number must be a safe integer. It gives the same key as the bigint with its value. */
export type KeyPart = string | number | bigint | Time | Tag;

/** A part as `splitKey` returns it. */
type ReadPart = string | bigint | Date | Tag;

const MAX_KEY_BYTES = 1024;
const EMPTY_TEXT = "~";
// What would be invalid, end the part, or look like a tag, an escape, an integer or a time.
// A URL would lose the segments "." and "..".
const RESERVED = /[\0-\x1f\x7f/{}~]|^[=@]|^\.(?=\.?$)/g;
const LETTERS = "abcdefghijklmnopqrstuvwxyz";
const PART: Rule = [
  "text, an integer, a Tag, or a time with a year from 1 to 9999",
  (v) => yearOf(v) >= 1 && yearOf(v) <= 9999,
];

/**
 * Builds a key from one or more parts. Different parts give different keys, the same as in Go and Python.
 * Integers and times sort by value, so a key also serves as the `start` or `end` of a range. Text does not.
 *
 * Throws `INVALID_REQUEST` for a lone surrogate, a number that is no safe integer, a bigint beyond 64 bits, an empty or
 * second tag, a time outside the years 1 to 9999 or finer than a millisecond, and a key of more than 1,024 bytes.
 */
export function makeKey(...parts: KeyPart[]): string {
  return join(parts, "");
}

/** Returns the prefix of exactly those keys that begin with these parts, and have more. Throws like `makeKey`. */
export function keyPrefix(...parts: KeyPart[]): string {
  return join(parts, "/");
}

/** Returns the parts of a key, with integers as bigints. Throws `INVALID_REQUEST` unless `makeKey` can return it. */
export function splitKey(key: string): ReadPart[] {
  try {
    const parts = expect("the key", key).split("/").map(verified);
    makeKey(...parts); // The length and the number of tags are limits of the whole key.
    return parts;
  } catch (error) {
    // The key may come from the result of a commit that was applied, so the error claims no outcome.
    throw error instanceof PairDBError ? amend(error, { outcome: undefined }) : error;
  }
}

function join(parts: KeyPart[], suffix: string): string {
  if (parts.length === 0) throw invalid("the key has no parts, want at least one");
  const tags = parts.flatMap((part, index) => (part instanceof Tag ? [index] : []));
  if (tags.length > 1) throw invalid(`${placeOf(tags[1]!)} is a second tag, want at most one`);

  const key = parts.map(encode).join("/") + suffix;
  const size = Buffer.byteLength(key);
  if (size > MAX_KEY_BYTES) throw invalid(`the key has ${size} bytes, want at most ${MAX_KEY_BYTES}`);
  return key;
}

const placeOf = (index: number) => `part ${index + 1} of the key`;
const ninesComplement = (digits: string) => digits.replace(/\d/g, (digit) => String(9 - Number(digit)));

function encode(part: KeyPart, index: number): string {
  const place = placeOf(index);
  if (typeof part === "string") return encodeText(expect(place, part));
  if (typeof part === "number" || typeof part === "bigint") return encodeInteger(BigInt(expect(place, part, INT64)));
  if (part instanceof Tag) {
    expect(place, part.text, ["a tag with well-formed text that is not empty", (text) => TEXT[1](text) && text]);
    return `{${encodeText(part.text)}}`;
  }
  expect(place, part, PART);
  expect(place, part, ['whole milliseconds, as from round("millisecond")', isWholeMilliseconds]);
  return `@${new Date(unixMsOf(part)).toISOString()}`; // A subclass of Date may format itself in its own time zone.
}

function encodeText(text: string): string {
  const escape = (found: string) => `~${found.charCodeAt(0).toString(16).toUpperCase().padStart(2, "0")}`;
  return text.replace(RESERVED, escape) || EMPTY_TEXT;
}

/** Puts a letter for the number of digits first. For negative numbers, letters and digits run backwards. */
function encodeInteger(integer: bigint): string {
  const digits = String(integer < 0n ? -integer : integer);
  if (integer < 0n) return `=-${LETTERS.at(-digits.length)}${ninesComplement(digits)}`;
  return `=${LETTERS.at(digits.length - 1)}${digits}`;
}

/** Returns the part that is encoded as exactly this segment. */
function verified(segment: string, index: number): ReadPart {
  let cause: unknown;
  try {
    const part = decode(segment);
    if (encode(part, index) === segment) return part;
  } catch (error) {
    cause = error;
  }
  const shown = JSON.stringify(segment.slice(0, 80));
  throw invalid(`${placeOf(index)} is ${shown}, want a part that makeKey has made`, cause);
}

function decode(segment: string): ReadPart {
  if (segment.startsWith("{")) return new Tag(decodeText(segment.slice(1, -1)));
  if (segment.startsWith("@")) return new Date(segment.slice(1));
  if (segment.startsWith("=-")) return -BigInt(ninesComplement(segment.slice(3)));
  if (segment.startsWith("=")) return BigInt(segment.slice(2));
  return decodeText(segment);
}

function decodeText(segment: string): string {
  if (segment === EMPTY_TEXT) return "";
  return segment.replace(/~([0-7][0-9A-F])/g, (_, code) => String.fromCharCode(parseInt(code, 16)));
}
