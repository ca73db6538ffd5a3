"""Service discovery: each instance renews a key with a TTL, and callers watch the keys."""

import logging
import time
from collections.abc import Generator
from contextlib import closing, suppress
from threading import Event

from pairdb import Client, PairDBError, key_prefix, make_key, split_key

log = logging.getLogger(__name__)


def register(db: Client, service: str, address: str, ttl: float, stop: Event) -> None:
    """Announce an instance until `stop` is set. If the process dies, the announcement expires after `ttl` seconds.

    Run this function in a thread.
    """
    key = make_key("service", service, address)
    while not stop.is_set():
        due = time.monotonic() + ttl / 3
        try:
            db.put(key, "", ttl=ttl, timeout=ttl / 3)
        except PairDBError as error:
            log.warning("%s was not renewed: %s", key, error)  # The next write brings an expired key back.
        stop.wait(due - time.monotonic())
    with suppress(PairDBError):  # If the deletion fails, the key expires.
        db.delete(key, timeout=ttl / 3)


def discover(db: Client, service: str) -> Generator[list[str], None, None]:
    """Yield the sorted addresses of a service: at once, and after each change."""
    live: set[str] = set()
    last = None
    with closing(db.watch(key_prefix("service", service), relist=True)) as updates:
        for update in updates:
            if update.reset:  # The watch lists all keys anew.
                live.clear()
            for change in update.changes:
                address = str(split_key(change.key)[-1])
                if change.entry:
                    live.add(address)
                else:
                    live.discard(address)
            if not update.resync and live != last:  # The set is incomplete during a resync.
                last = live.copy()
                yield sorted(live)
