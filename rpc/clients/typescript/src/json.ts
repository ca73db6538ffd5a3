// JSON with exact integers. Node 20 has neither JSON.rawJSON nor the source text in revivers,
// so an integer passes through the built-in functions as a string with a random prefix.

import { randomUUID } from "node:crypto";
import { tagOf } from "./arguments.js";
import { invalid } from "./errors.js";

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

export function stringify(value: unknown): string {
  let prefix: string | undefined;
  function replace(this: Record<string, unknown>, name: string, part: unknown) {
    if (typeof part === "bigint") return (prefix ??= randomUUID()) + part;
    if (survives(part, this[name]) || (part === undefined && name && !Array.isArray(this))) return part;
    throw new TypeError(`JSON would lose a value of the type ${this[name]?.constructor?.name}`);
  }
  try {
    const text = JSON.stringify(value, replace);
    return prefix ? text.replace(new RegExp(`"${prefix}(-?\\d+)"`, "g"), "$1") : text;
  } catch (cause) {
    throw invalid(`${cause}; pass bytes or plain data, or use toJSON or a codec`, cause);
  }
}

export function parse(text: string): unknown {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  const prefix = randomUUID();
  const quoted = text.replace(STRING_OR_NUMBER, (token) => (needsBigint(token) ? `"${prefix}${token}"` : token));
  return JSON.parse(quoted, (_, part: unknown) =>
    typeof part === "string" && part.startsWith(prefix) ? BigInt(part.slice(prefix.length)) : part,
  );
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
