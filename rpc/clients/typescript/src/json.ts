// JSON with exact integers. Node 20 has neither JSON.rawJSON nor the source text in revivers,
// so an integer passes through the built-in functions as a string with a random mark.

import { randomUUID } from "node:crypto";
import { isPlain, tagOf } from "./arguments.js";
import { invalid, PairDBError } from "./errors.js";

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

export function stringify(value: unknown): string {
  let mark: string | undefined;
  let text: string | undefined;
  try {
    text = JSON.stringify(value, function (this: Record<string, unknown>, name, part: unknown) {
      if (typeof part === "bigint") return (mark ??= randomUUID()) + part;
      if (survives(part, this[name]) || (part === undefined && !Array.isArray(this))) return part;
      const type = this[name]?.constructor?.name;
      throw invalid(`JSON would lose a value of the type ${type}; pass bytes or plain data, or use toJSON or a codec`);
    });
  } catch (cause) {
    throw cause instanceof PairDBError ? cause : invalid(`the value has no JSON form: ${cause}`, cause);
  }
  if (text === undefined) throw invalid(`the value is ${typeof value}, want bytes, text or JSON`);
  return mark ? text.replace(new RegExp(`"${mark}(-?\\d+)"`, "g"), "$1") : text;
}

export function parse(text: string): unknown {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  const mark = randomUUID();
  const marked = text.replace(STRING_OR_NUMBER, (token) => (needsBigint(token) ? `"${mark}${token}"` : token));
  return JSON.parse(marked, (_, part: unknown) =>
    typeof part === "string" && part.startsWith(mark) ? BigInt(part.slice(mark.length)) : part,
  );
}

/** Reports whether JSON keeps a part of a value. The original is the part before its `toJSON`. */
function survives(part: unknown, original: unknown): boolean {
  if (part === null) return tagOf(original) !== "Date";
  return ["string", "boolean"].includes(typeof part) || Number.isFinite(part) || Array.isArray(part) || isPlain(part);
}

function needsBigint(token: string): boolean {
  return /^-?[1-9]\d{15,}$/.test(token) && !Number.isSafeInteger(Number(token));
}
