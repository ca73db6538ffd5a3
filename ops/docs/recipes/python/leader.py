"""A leader: a lease elects one process, and a fencing token stops the processes that led before."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from pairdb import Client, Lease, Transaction


@contextmanager
def lead(db: Client, name: str, address: str) -> Iterator[Lease]:
    """Wait until this process is the leader, and run the block for one term.

    The block must stop when the lease is lost: call `lease.check()` often. To stand for election again, call again.
    """
    with db.lease(f"leader/{name}", value=address) as lease:
        yield lease


def fenced(db: Client, name: str, token: int, change: Callable[[Transaction], None]) -> None:
    """Run `change` as a transaction, or raise LeaseLost if the term of the fencing token is over."""

    def run(tx: Transaction) -> None:
        tx.require_lease(f"leader/{name}", token)
        change(tx)

    db.transact(run)


def find_leader(db: Client, name: str) -> str | None:
    """Return the address of the leader, or None."""
    holder = db.lease_holder(f"leader/{name}")
    return holder.value if holder else None
