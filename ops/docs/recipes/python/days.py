"""A range of days, and the next key: a time in a key sorts by value, so other keys can bound a listing."""

from collections.abc import Iterator
from datetime import date, datetime, time, timedelta, timezone

from pairdb import Client, Entry, Transaction, make_key


def record(db: Client, at: datetime, event_id: str, text: str) -> None:
    """Store an event. The id tells apart the events of one millisecond."""
    at = at.replace(microsecond=at.microsecond // 1000 * 1000)  # A time in a key has whole milliseconds.
    db.put(make_key("event", at, event_id), text)


def events_of(db: Client, first: date, last: date) -> Iterator[Entry]:
    """List the events from the first day to the last, both included. The days are those of UTC."""
    start = datetime.combine(first, time(), timezone.utc)
    end = datetime.combine(last + timedelta(days=1), time(), timezone.utc)
    return db.range(start=make_key("event", start), end=make_key("event", end))


def next_key(db: Client, prefix: str, key: str) -> str | None:
    """Return the first key with the prefix that follows `key`, or None."""
    return next(db.keys(prefix, after=key, limit=1), None)


def next_key_in(tx: Transaction, prefix: str, key: str) -> str | None:
    """Do the same in a transaction, whose ranges have no option `after`."""
    found = tx.range(prefix, start=key + "\x01", limit=1)
    return found[0].key if found else None
