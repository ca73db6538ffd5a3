// JSON with exact 64-bit integers. Node 20 has neither JSON.rawJSON nor the source text in revivers,
// so an integer passes through the built-in functions as a string with a random mark.

import { randomUUID } from "node:crypto";
import { invalid, PairDBError } from "./errors.js";

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

export function stringify(value: unknown): string {
  let mark: string | undefined;
  let text: string | undefined;
  try {
    text = JSON.stringify(value, (_, part: unknown) => {
      if (typeof part === "bigint") return (mark ??= randomUUID()) + part;
      if (wouldBeLost(part)) throw invalid(`the value contains ${part}, which JSON would lose`);
      if (ArrayBuffer.isView(part)) throw invalid("the value contains bytes; to store an entry, pass its bytes");
      return part;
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

function wouldBeLost(part: unknown): boolean {
  if (typeof part === "number") return !Number.isFinite(part);
  return part instanceof Promise || part instanceof Map || part instanceof Set;
}

function needsBigint(token: string): boolean {
  return /^-?[1-9]\d{15,19}$/.test(token) && !Number.isSafeInteger(Number(token));
}
