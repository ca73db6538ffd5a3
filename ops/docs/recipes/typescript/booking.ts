// Bookings that cannot overlap: a transaction notices a key that appears in a range that it has read.
import { type Client, keyPrefix, makeKey } from "pairdb";

/** Occupies a room from `start` until just before `end`, in Unix seconds. */
export type Booking = { id: string; start: number; end: number };

/** Stores a booking, or returns false if another one overlaps. After an error, the call can be repeated. */
export async function book(db: Client, room: string, { id, start, end }: Booking): Promise<boolean> {
  if (!(start < end)) throw new RangeError("want a start before the end");
  const prefix = keyPrefix("booking", room);
  const key = (end: number) => makeKey("booking", room, end);
  return db.transact(async (tx) => {
    // If any booking overlaps, then the first one that ends after the start does.
    const [found] = await tx.range({ prefix, start: key(start + 1), limit: 1 });
    const next = found?.json<Booking>();
    if (next && next.start < end) return next.id === id && next.start === start && next.end === end;
    tx.put(key(end), { id, start, end });
    return true;
  });
}
