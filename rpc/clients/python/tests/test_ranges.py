"""What the shared table of calls cannot say about ranges."""

import asyncio

import pytest
from conftest import Connect, Relay

from pairdb import (
    AsyncTransaction,
    Client,
    Delete,
    GetRange,
    InvalidRequest,
    PairDBError,
    Put,
    Range,
    RangeResult,
    Step,
    Transaction,
)
from pairdb.testing import Cluster


def test_change_in_the_listed_part_runs_the_function_again(pairdb_client: Client) -> None:
    db = pairdb_client
    db.put("d/2", "")
    changes: list[Step] = [Put("d/1", "x"), Put("d/1", "y"), Delete("d/1"), Put("d/3", "")]
    seen = []

    def run(tx: Transaction) -> None:
        for _ in range(20):  # A repeated range counts once towards the limit.
            (first,) = tx.range("d/", limit=1)
        seen.append(first.key + first.text)
        db.commit(then=[changes.pop(0)])
        tx.put("first", first.key)

    db.transact(run)
    assert seen == ["d/2", "d/1x", "d/1y", "d/2"]


def test_atomic_listing_fetches_omitted_values(db: Client) -> None:
    db.put_many(dict.fromkeys("ab", bytes(2 << 20)))
    for found in db.commit(then=[GetRange(Range()), GetRange(Range(), include_values=False)]).results:
        assert isinstance(found, RangeResult)
        with pytest.raises(LookupError):
            found.entries[1].json()
    assert [len(entry.value) for entry in db.range(atomic=True)] == [2 << 20] * 2


def test_large_range_that_keeps_changing_is_refused(pairdb_client: Client) -> None:
    db = pairdb_client
    db.put_many(dict.fromkeys("ab", bytes(2 << 20)))
    runs = []

    def run(tx: Transaction) -> None:
        runs.append(tx)
        tx.put("0", "")  # This key takes the place of b, which is listed, but not fetched yet.
        tx.range(limit=2)
        db.put("b", bytes(2 << 20))
        tx.get("b")

    with pytest.raises(InvalidRequest, match="4 MiB"):
        db.transact(run, timeout=60)
    assert len(runs) == 3


def test_delete_range_exceeds_a_batch(cluster: Cluster, db: Client) -> None:
    db.put_many({f"k{i}": "" for i in range(1010)} | {"l": ""}, timeout=60)
    for prefix, limit in [("", 1), ("k", 0)]:
        with pytest.raises(InvalidRequest):
            db.delete_range(prefix, limit=limit)
    cluster.lose_responses(3)
    assert db.delete_range("k", timeout=60) == 1010
    assert list(db.keys()) == ["l"]


def refuse_second_batch(relay: Relay) -> None:
    def spoil(data: bytes) -> bytes:
        return data.replace(b"batch/write", b"batch/other") if relay.sent.count(b"batch/write") > 1 else data

    relay.requests = spoil


def test_failed_delete_range_has_its_count(relay: Relay, connect: Connect, db: Client) -> None:
    db.put_many({f"k{i}": "" for i in range(1010)}, timeout=60)
    refuse_second_batch(relay)
    with pytest.raises(PairDBError) as failed:
        connect(relay.address).delete_range("k", timeout=60)
    assert (failed.value.count, failed.value.outcome, len(list(db.keys()))) == (1000, "in_doubt", 10)


@pytest.mark.parametrize(("reverse", "left"), [(False, "k3"), (True, "k0")])
def test_delete_range_with_a_limit_is_one_transaction(
    cluster: Cluster, relay: Relay, connect: Connect, db: Client, reverse: bool, left: str
) -> None:
    db.put_many({f"k{i}": "" for i in range(4)})
    cluster.lose_responses(1)
    assert connect(relay.address).delete_range("k", reverse=reverse, limit=3) == 3
    assert (set(relay.take(rb"transact|batch/write")), list(db.keys())) == ({b"transact"}, [left])


@pytest.mark.parametrize("reverse", [False, True])
def test_limit_of_an_empty_range_deletes_nothing(db: Client, reverse: bool) -> None:
    db.put_many({"j": "", "l": ""})
    assert (db.delete_range(start="k", end="l", reverse=reverse, limit=1), list(db.keys())) == (0, ["j", "l"])


def test_lease_is_required_even_without_an_await(cluster: Cluster, tenant: str) -> None:
    async def forget(tx: AsyncTransaction) -> None:
        tx.require_lease("nobody's", 7).close()
        tx.put("k", "v")

    async def main() -> None:
        async with cluster.async_client(tenant=tenant) as db:
            with pytest.raises(PairDBError):
                await db.transact(forget, timeout=0.3)
            assert await db.get("k") is None

    asyncio.run(main())


def test_limit_beyond_32_bits(pairdb_client: Client) -> None:
    pairdb_client.put("a", "")
    assert list(pairdb_client.keys(atomic=True, limit=2**63 - 1)) == ["a"]
