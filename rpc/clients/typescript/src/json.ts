// JSON with exact numbers.

import { invalid } from "./errors.js";
import { ExactNumber, isRounded } from "./exact-number.js";
import { tagOf } from "./type-tag.js";

/**
 * A double holds any number with up to 15 digits, and an exponent of up to two. This finds the others, where a value
 * can begin. A match within a string costs only time.
 */
const LONG_NUMBER = /(?:^|[:,[\s])-?(?:[\d.]{16}[\d.eE+-]*|[\d.]+[eE][+-]?\d{3,})/g;

export function stringify(value: unknown): string {
  try {
    return JSON.stringify(value, replace);
  } catch (cause) {
    throw invalid(`${cause}; pass bytes or plain data, or use toJSON or a codec`, cause);
  }
}

export function parse(text: string): unknown {
  const long = text.match(LONG_NUMBER)?.map((found) => found.replace(/^[^-\d]/, ""));
  // A reviver costs several times as much as the parse.
  return long?.some((token) => needsBigint(token) || isRounded(token)) ? JSON.parse(text, revive) : JSON.parse(text);
}

function replace(this: Record<string, unknown>, name: string, part: unknown): unknown {
  if (typeof part === "bigint") return JSON.rawJSON(String(part));
  if (survives(part, this[name]) || (part === undefined && name && !Array.isArray(this))) return part;
  const lost = typeof part === "number" ? String(part) : `a value of the type ${this[name]?.constructor?.name}`;
  throw new TypeError(`JSON would lose ${lost}${name && ` in ${JSON.stringify(name)}`}`);
}

function revive(_name: string, part: unknown, { source }: { source?: string }): unknown {
  if (typeof part !== "number" || source === undefined) return part;
  if (needsBigint(source)) return BigInt(source);
  return isRounded(source) ? new ExactNumber(source) : part;
}

/** Reports whether JSON keeps a part of a value. The original is the part before its `toJSON`. */
function survives(part: unknown, original: unknown): boolean {
  if (part === null) return tagOf(original) !== "Date";
  return ["string", "boolean"].includes(typeof part) || Number.isFinite(part) || Array.isArray(part) || isData(part);
}

/** Reports whether an object has its state in public fields. Only the source of a class reveals private ones. */
export function isData(value: any): boolean {
  if (tagOf(value) !== "Object" || value[Symbol.iterator] || value[Symbol.asyncIterator]) return false;
  const parent = Object.getPrototypeOf;
  for (let type = parent(value); type && parent(type); type = parent(type)) {
    if (Object.keys(value).length === 0 || String(type.constructor).includes("this.#")) return false;
  }
  return true;
}

function needsBigint(token: string): boolean {
  return /^-?[1-9]\d{15,}$/.test(token) && !Number.isSafeInteger(Number(token));
}
