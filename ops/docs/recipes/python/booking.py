"""Bookings that cannot overlap: a transaction notices a key that appears in a range that it has read."""

from pairdb import Client, Transaction, key_prefix, make_key


def book(db: Client, room: str, booking_id: str, start: int, end: int) -> bool:
    """Book a room from `start` until just before `end`, in Unix seconds, or return False if a booking overlaps.

    After an error, the call can be repeated.
    """
    if start >= end:
        raise ValueError("want a start before the end")
    booking = {"id": booking_id, "start": start, "end": end}

    def run(tx: Transaction) -> bool:
        # If any booking overlaps, then the first one that ends after the start does.
        for entry in tx.range(key_prefix("booking", room), start=make_key("booking", room, start + 1), limit=1):
            if entry.json()["start"] < end:
                return bool(entry.json() == booking)
        tx.put(make_key("booking", room, end), booking)
        return True

    return db.transact(run)
