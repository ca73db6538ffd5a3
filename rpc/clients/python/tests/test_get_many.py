"""Reads of several keys, also in a transaction's function."""

import asyncio
from contextlib import suppress

import pytest
from conftest import Connect, Relay

from pairdb import AsyncClient, AsyncTransaction, Client, InvalidRequest, ManyError, Transaction


def test_plain_read_is_one_request(connect: Connect, relay: Relay) -> None:
    assert connect(relay.address).get_many(f"{i:0100}" for i in range(10_001)) == {}
    assert len(relay.take(rb" /v1/tenants/")) == 1


def test_plain_read_refuses_too_many_bytes_for_one_moment(connect: Connect, db: Client) -> None:
    values = dict.fromkeys("abcd", bytes(9 << 20))
    db.put_many(values)
    with pytest.raises(ManyError, match="32 MiB") as refused:
        len(db.get_many(values))
    assert (refused.value.reason, refused.value.results) == ("INVALID_REQUEST", {})
    assert len(connect(consistency="all").get_many(values)) == len(values)


def test_plain_read_refuses_what_the_rate_can_never_pay(db: Client, tenant: str) -> None:
    db.set_tenant_limits(tenant, operations_per_second=5)
    with pytest.raises(ManyError, match="5 per second; read fewer keys") as refused:
        db.get_many(map(str, range(60)))
    assert refused.value.reason == "INVALID_REQUEST"


def test_one_request_and_own_changes(blocking: Client, relay: Relay, tenant: str) -> None:
    async def read(tx: AsyncTransaction) -> None:
        tx.put("b", "own")
        tx.delete("c")
        found = await tx.get_many(iter(["d", "absent", "a", "b", "c", "a"]))
        await tx.get("a")
        assert [(key, entry.text) for key, entry in found.items()] == [("d", "4"), ("a", "1"), ("b", "own")]
        assert len(relay.take(rb" /v1/tenants/")) == 1

    async def main() -> None:
        async with AsyncClient(relay.address, tenant=tenant) as db:
            await db.transact(read)

    blocking.put_many({"a": "1", "b": "2", "c": "3", "d": "4"})
    asyncio.run(main())


@pytest.mark.parametrize("changed", ["present", "absent"])
def test_write_of_a_read_key_causes_another_run(blocking: Client, connect: Connect, changed: str) -> None:
    rival = connect()
    runs = 0

    def read(tx: Transaction) -> None:
        nonlocal runs
        tx.get_many(["present", "absent"])
        runs += 1
        if runs == 1:
            rival.put(changed, "new")
        tx.put("out", "")

    blocking.put("present", "old")
    blocking.transact(read)
    assert runs == 2


def test_omitted_values_are_fetched(blocking: Client) -> None:
    values = {key: key.encode() * (3 << 20) for key in "ab"}
    blocking.put_many(values)
    found = blocking.transact(lambda tx: tx.get_many(values))
    assert {key: entry.value for key, entry in found.items()} == values


@pytest.mark.parametrize("key", ["doc", "n"])
def test_computed_key_is_refused(blocking: Client, key: str) -> None:
    def read(tx: Transaction) -> None:
        tx.patch("doc", add={"n": 1})
        tx.increment("n")
        with suppress(InvalidRequest):
            tx.get_many(["other", key])

    blocking.put("doc", {})
    with pytest.raises(InvalidRequest, match="is read after its"):
        blocking.transact(read)
