// Times and durations, as JavaScript has them with and without Temporal. Temporal's objects are known by their tags, so
// that those of a polyfill or of another realm count too, and so that a program needs no declarations of Temporal.

import { tagOf } from "./type-tag.js";

type Tagged<Name extends string> = { readonly [Symbol.toStringTag]: `Temporal.${Name}` };

/** A Date, or a time or date of Temporal. Without a zone, a time is UTC, and a date is its midnight. */
export type Time = Date | Tagged<"Instant" | "ZonedDateTime" | "PlainDateTime" | "PlainDate">;

/** Milliseconds, or a `Temporal.Duration`. Its months and years count from today, and its days have 24 hours. */
export type Duration = number | Tagged<"Duration">;

function hasZone(value: unknown): value is Temporal.Instant | Temporal.ZonedDateTime {
  return ["Temporal.Instant", "Temporal.ZonedDateTime"].includes(tagOf(value));
}

function lacksZone(value: unknown): value is Temporal.PlainDateTime | Temporal.PlainDate {
  return ["Temporal.PlainDateTime", "Temporal.PlainDate"].includes(tagOf(value));
}

/** Returns the milliseconds since 1970 of a `Time`, rounded down, or NaN for any other value. */
export function unixMsOf(time: unknown): number {
  if (tagOf(time) === "Date") return (time as Date).getTime();
  if (lacksZone(time)) return time.toZonedDateTime("UTC").epochMilliseconds;
  return hasZone(time) ? time.epochMilliseconds : NaN;
}

/** Returns the year of a `Time` in UTC, or NaN for any other value. */
export const yearOf = (time: unknown) => new Date(unixMsOf(time)).getUTCFullYear();

export function isWholeMilliseconds(time: unknown): boolean {
  const zoned = lacksZone(time) ? time.toZonedDateTime("UTC") : time;
  return !hasZone(zoned) || zoned.epochNanoseconds % 1_000_000n === 0n;
}

/** Returns the number for a `Duration`, and any other value as it is. */
export function millisecondsOf<T>(duration: T): number | Exclude<T, Duration> {
  if (tagOf(duration) !== "Temporal.Duration") return duration as Exclude<T, Duration>;
  const today = new Date().toISOString().slice(0, 10);
  try {
    return (duration as Temporal.Duration).total({ unit: "milliseconds", relativeTo: today });
  } catch {
    return NaN; // It ends beyond the calendar, and is refused as any NaN is.
  }
}
