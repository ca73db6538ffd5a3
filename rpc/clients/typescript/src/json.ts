// JSON with exact numbers. Node 20 has neither JSON.rawJSON nor the source text in revivers,
// so a long number passes through the built-in functions as a string with a random prefix.

import { randomUUID } from "node:crypto";
import { tagOf } from "./arguments.js";
import { invalid } from "./errors.js";
import { ExactNumber, isExactNumber, isRounded } from "./exact-number.js";

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
/** A double holds any number with up to 15 digits, and an exponent of up to two. */
const LONG_NUMBER = /[\d.]{16}|\d[eE][+-]?\d{3}/;

export function stringify(value: unknown): string {
  let prefix: string | undefined;
  function replace(this: Record<string, unknown>, name: string, part: unknown) {
    if (typeof part === "bigint" || isExactNumber(part)) return (prefix ??= randomUUID()) + String(part);
    if (survives(part, this[name]) || (part === undefined && name && !Array.isArray(this))) return part;
    throw new TypeError(`JSON would lose a value of the type ${this[name]?.constructor?.name}`);
  }
  try {
    const text = JSON.stringify(value, replace);
    return prefix ? text.replace(new RegExp(`"${prefix}([^"]+)"`, "g"), "$1") : text;
  } catch (cause) {
    throw invalid(`${cause}; pass bytes or plain data, or use toJSON or a codec`, cause);
  }
}

export function parse(text: string): unknown {
  if (!LONG_NUMBER.test(text)) return JSON.parse(text);
  const prefix = randomUUID();
  const quoted = text.replace(STRING_OR_NUMBER, (token) => (needsDigits(token) ? `"${prefix}${token}"` : token));
  if (quoted.length === text.length) return JSON.parse(text);
  return JSON.parse(quoted, (_, part: unknown) =>
    typeof part === "string" && part.startsWith(prefix) ? numberOf(part.slice(prefix.length)) : part,
  );
}

function needsDigits(token: string): boolean {
  return needsBigint(token) || isRounded(token);
}

function numberOf(token: string): bigint | ExactNumber {
  return needsBigint(token) ? BigInt(token) : new ExactNumber(token);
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
