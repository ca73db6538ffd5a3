"""Bookings that cannot overlap: a transaction notices a key that appears in a range that it has read."""

from pairdb import Client, Transaction


def book(db: Client, room: str, booking_id: str, start: int, end: int) -> bool:
    """Book a room from `start` until just before `end`, in Unix seconds, or return False if a booking overlaps.

    After an error, the call can be repeated.
    """
    if "/" in room or not 0 <= start < end < 10**12:
        raise ValueError("want a room without a slash, and a start before the end")
    prefix, booking = f"booking/{room}/", {"id": booking_id, "start": start, "end": end}

    def run(tx: Transaction) -> bool:
        # If any booking overlaps, then the first one that ends after the start does.
        for entry in tx.range(prefix, start=f"{prefix}{start + 1:012d}", limit=1):
            if entry.json()["start"] < end:
                return bool(entry.json() == booking)
        tx.put(f"{prefix}{end:012d}", booking)
        return True

    return db.transact(run)
