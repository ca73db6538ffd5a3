"""Increments in the function of a transaction."""

import inspect
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

from pairdb import Client, InvalidRequest, OutOfBounds
from pairdb.testing import Cluster


def transact(db: Any, change: Callable[[Any], object], read: Callable[[Any], Any] = lambda tx: None) -> Any:
    """With either client, run a function that first changes keys, and then reads."""

    def blocking(tx: Any) -> Any:
        change(tx)
        return read(tx)

    async def awaiting(tx: Any) -> Any:
        result = blocking(tx)
        return await result if inspect.isawaitable(result) else result

    return db.transact(blocking if isinstance(db, Client) else awaiting)


def contents(db: Client) -> dict[str, str]:
    return {entry.key: entry.text for entry in db.range()}


def test_other_writers_and_a_lost_response_cause_no_second_run(db: Client, blocking: Client, cluster: Cluster) -> None:
    def buy(tx: Any) -> None:
        tx.increment("stock", -2, min=0)
        blocking.increment("stock", 10)
        cluster.lose_responses(1)

    transact(db, buy)
    assert contents(db) == {"stock": "8"}


def test_a_failed_bound_changes_nothing(db: Client) -> None:
    runs = []

    def buy(tx: Any) -> None:
        runs.append(tx)
        tx.put("order", "pear")
        tx.increment("stock", -2, initial=1, min=0)
        tx.increment("stock", 5)

    with pytest.raises(OutOfBounds, match="'stock'") as failure:
        transact(db, buy)
    assert (failure.value.key, failure.value.outcome, len(runs), contents(db)) == ("stock", "not_applied", 1, {})


def test_changes_apply_in_order(db: Client) -> None:
    def change(tx: Any) -> None:
        tx.put("put", 5)
        tx.delete("deleted")
        for key in ["put", "deleted", "twice", "twice", "z/put", "z/deleted"]:
            tx.increment(key, initial=10, ttl=3600)
        tx.put("z/put", 0)
        tx.delete("z/deleted")

    db.put("deleted", 100)
    assert [entry.text for entry in transact(db, change, lambda tx: tx.range("z/"))] == ["0"]
    assert contents(db) == {"put": "6", "deleted": "11", "twice": "12", "z/put": "0"}
    assert [stat.key for stat in db.stats() if not stat.expires_at] == ["put"]


@pytest.mark.parametrize("method", ["get", "range"])
def test_a_read_after_an_increment_ends_the_transaction(db: Client, blocking: Client, method: str) -> None:
    def careless(tx: Any) -> None:
        tx.increment("n")
        with suppress(InvalidRequest):
            getattr(tx, method)("n")

    with pytest.raises(InvalidRequest, match="after its increment"):
        transact(db, lambda tx: tx.increment("n"), lambda tx: getattr(tx, method)("n"))
    with pytest.raises(InvalidRequest, match="after its increment"):
        blocking.transact(careless)
    assert contents(db) == {}
