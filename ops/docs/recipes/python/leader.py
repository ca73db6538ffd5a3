"""A leader: a lease elects one process, and a fencing token stops the processes that led before."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from pairdb import Client, Lease, Transaction


class Deposed(Exception):
    """A newer leader has taken over."""


@contextmanager
def lead(db: Client, name: str, address: str) -> Iterator[Lease]:
    """Wait until this process is the leader, and run the block for one term.

    The block must stop when the lease is lost: call `lease.check()` often. To stand for election again, call again.
    """
    with db.lease(f"leader/{name}", value=address) as lease:
        # Raise the fence first, so that no earlier leader can change what this leader reads.
        fenced(db, name, lease.token, lambda tx: None)
        yield lease


def fenced(db: Client, name: str, token: int, change: Callable[[Transaction], None]) -> None:
    """Run `change` as a transaction, or raise Deposed if a higher fencing token has been used."""

    def run(tx: Transaction) -> None:
        fence = tx.get(f"fence/{name}")
        highest = int(fence.text) if fence else 0
        if token < highest:
            raise Deposed("a newer leader has taken over")
        if token > highest:
            tx.put(f"fence/{name}", token)
        change(tx)

    db.transact(run)


def find_leader(db: Client, name: str) -> str | None:
    """Return the address of the leader, or None."""
    holder = db.lease_holder(f"leader/{name}")
    return holder.value if holder else None
