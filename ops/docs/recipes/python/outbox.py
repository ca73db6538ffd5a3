"""An outbox: an event commits together with its order, and is deleted only after its delivery."""

from collections.abc import Callable
from contextlib import closing

from pairdb import Client, Delete, IfAbsent, IfVersion, Put


def place_order(db: Client, order_id: str, order: str) -> None:
    """Store an order together with its event. A repetition with the same id changes nothing."""
    key = f"order/{order_id}"
    db.commit(compare=[IfAbsent(key)], then=[Put(key, order), Put(f"outbox/{order_id}", order)])


def relay(db: Client, publish: Callable[[str, str], None]) -> None:
    """Call `publish(id, event)` at least once for each event, in any order.

    `publish` must return only when the receiver has the event. The relay runs until an exception: then call it again.
    """
    # A watch reports the existing keys, and then each new key, whatever its name.
    with closing(db.watch("outbox/", relist=True)) as updates:
        for update in updates:
            for change in update.changes:
                # The read skips an event that has been published meanwhile.
                if change.entry and (event := db.get(change.key)):
                    publish(change.key.removeprefix("outbox/"), event.text)
                    # If the event has been replaced meanwhile, it stays, and the watch reports it again.
                    db.commit(compare=[IfVersion(change.key, event.version)], then=[Delete(change.key)])
