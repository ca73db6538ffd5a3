// Bookings that cannot overlap: a transaction notices a key that appears in a range that it has read.
import type { Client } from "pairdb";

/** Occupies a room from `start` until just before `end`, in Unix seconds. */
export type Booking = { id: string; start: number; end: number };

/** Stores a booking, or returns false if another one overlaps. After an error, the call can be repeated. */
export async function book(db: Client, room: string, { id, start, end }: Booking): Promise<boolean> {
  if (room.includes("/") || ![start, end].every(Number.isInteger) || start < 0 || end <= start || end >= 1e12) {
    throw new RangeError("want a room without a slash, and a start before the end, in whole seconds");
  }
  const prefix = `booking/${room}/`;
  const key = (end: number) => prefix + String(end).padStart(12, "0");
  return db.transact(async (tx) => {
    // If any booking overlaps, then the first one that ends after the start does.
    const [found] = await tx.range({ prefix, start: key(start + 1), limit: 1 });
    const next = found?.json<Booking>();
    if (next && next.start < end) return next.id === id && next.start === start && next.end === end;
    tx.put(key(end), { id, start, end });
    return true;
  });
}
