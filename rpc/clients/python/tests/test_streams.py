import asyncio
import gc
import re
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, closing, suppress
from functools import partial
from itertools import islice

import pytest
from conftest import Connect, Relay, Serve, eventually, failure, short_times

import pairdb
from pairdb import AsyncClient, Client, _watch
from pairdb.testing import Cluster


def test_watch_resumes(connect: Connect, db: Client, relay: Relay) -> None:
    db.put("w/old", "1")
    with closing(connect(relay.address).watch("w/")) as updates:
        first = next(updates)
        assert (first.reset, [change.entry for change in first.changes]) == (True, [db.get("w/old")])
        next(update for update in updates if not update.resync)
        relay.cut()
        db.delete("w/old")
        update = next(update for update in updates if any(change.entry is None for change in update.changes))
        assert (update.reset, update.resync) == (False, False)
    eventually(lambda: not relay.connections)


def test_resumed_watch_lists_again_only_if_asked(db: Client, blocking: Client, tenant: str) -> None:
    blocking.create_tenant(f"{tenant}-other")
    with closing(blocking.for_tenant(f"{tenant}-other").watch(from_now=True)) as updates:
        token = next(updates).resume_token  # It says nothing about the changes of this tenant.
    with pytest.raises(pairdb.ChangesMissed), closing(db.watch(resume_token=token)) as updates:
        next(updates)
    with closing(db.watch(resume_token=token, relist=True)) as updates:
        assert next(updates).reset


def test_silent_watch_reconnects(connect: Connect, db: Client, relay: Relay, monkeypatch: pytest.MonkeyPatch) -> None:
    def swallow(data: bytes) -> bytes:
        return b"" if old <= relay.connections else data

    monkeypatch.setattr("pairdb._events._SILENCE_SECONDS", 0.2)
    with closing(connect(relay.address).watch(from_now=True)) as updates:
        next(updates)
        old, relay.responses = relay.connections.copy(), swallow
        db.put("k", "v")
        assert next(change.key for update in updates for change in update.changes) == "k"


@pytest.mark.parametrize("kept", [["b"], []])
def test_mirror_drops_keys_at_a_resync(connect: Connect, db: Client, relay: Relay, kept: list[str]) -> None:
    db.put_many({"a": 1, "b": 2})
    with connect(relay.address).mirror() as mirror:
        assert {key: entry.json() for key, entry in mirror.items()} == {"a": 1, "b": 2}
        relay.responses = lambda _: b""
        for key in {"a", "b"} - {*kept}:
            db.delete(key)
        relay.requests = lambda data: re.sub(rb"Last-Event-ID: .*\r\n", b"", data)  # The coordinator lists anew.
        relay.cut()
        relay.responses = bytes
        eventually(lambda: list(mirror) == kept)
        db.put("c", 3)
        eventually(lambda: "c" in mirror)
    eventually(lambda: not relay.connections)


def test_streams_report_permanent_errors(connect: Connect) -> None:
    db = connect(tenant="unknown")
    with pytest.raises(pairdb.TenantNotFound):
        next(db.watch())
    with pytest.raises(pairdb.TenantNotFound), db.mirror():
        pass


def test_lease(db: Client) -> None:
    with closing(db.follow_lease("l")) as holders:
        assert next(holders) is None
        with db.lease("l", ttl=600, holder="a", value="here") as first:
            assert next(holders) == pairdb.LeaseHolder("a", first.token, "here", 0)
            with pytest.raises(pairdb.LeaseHeld) as raised, db.lease("l", wait=False):
                pass
            assert raised.value.holder == "a"
            errors = (failure(db.lease("l", timeout=timeout).__enter__) for timeout in short_times())
            assert any(isinstance(error, pairdb.LeaseHeld) for error in errors)
    assert first.lost
    with db.lease("l", wait=False) as second:
        assert second.token > first.token


def test_lease_outlasts_its_ttl(db: Client) -> None:
    for ttl in short_times(0.4):
        with suppress(pairdb.LeaseLost), db.lease("l", ttl=ttl) as lease:
            if not lease.wait_lost(ttl * 1.2) and db.lease_holder("l"):
                return


@pytest.mark.parametrize("fault", ["expiry", "silence"])
def test_lease_is_lost(connect: Connect, relay: Relay, cluster: Cluster, fault: str) -> None:
    def lead() -> None:
        with connect(relay.address).lease("l", ttl=0.4) as lease:
            if fault == "expiry":
                cluster.advance(60)
            else:
                relay.requests = lambda data: data if data.startswith(b"DELETE") else b""
            assert lease.wait_lost()

    with pytest.raises(pairdb.LeaseLost):
        lead()


@pytest.mark.parametrize("moment", ["holding", "acquiring"])
def test_cancellation_releases_the_lease(blocking: Client, tenant: str, relay: Relay, moment: str) -> None:
    if moment == "acquiring":
        relay.responses = lambda data: b"" if b"waited_ms" in data else data

    async def lead(db: AsyncClient) -> None:
        async with db.lease("l", ttl=600) as lease:
            await lease.wait_lost()

    async def main() -> None:
        async with AsyncClient(relay.address, tenant=tenant) as db:
            task = asyncio.create_task(lead(db))
            await asyncio.to_thread(eventually, lambda: blocking.lease_holder("l"))
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            assert await db.lease_holder("l") is None

    asyncio.run(main())


def test_waiter_who_times_out_releases(connect: Connect, blocking: Client, relay: Relay) -> None:
    relay.responses = lambda data: b"" if b"waited_ms" in data else data
    for timeout in short_times():
        error = failure(connect(relay.address).lease(str(timeout), ttl=600, timeout=timeout).__enter__)
        if relay.take(rb"DELETE \S+name=%b&" % str(timeout).encode()):
            break
    assert error.outcome == "in_doubt"
    eventually(lambda: not blocking.lease_holder(str(timeout)))


def test_waiter_of_a_closed_client_releases(connect: Connect, blocking: Client, relay: Relay) -> None:
    relay.responses = lambda data: b"" if b"waited_ms" in data else data
    db = connect(relay.address)
    with ThreadPoolExecutor() as pool:
        waiter = pool.submit(db.lease("l", ttl=600).__enter__)
        eventually(lambda: blocking.lease_holder("l"))
        db.close()
        assert "in_doubt" in str(waiter.exception())
    eventually(lambda: not blocking.lease_holder("l"))


def test_waiter_keeps_its_place(connect: Connect, db: Client, relay: Relay, monkeypatch: pytest.MonkeyPatch) -> None:
    def wait() -> None:
        with connect(relay.address).lease("l"):
            pass

    monkeypatch.setattr("pairdb._lease._MAX_WAIT_SECONDS", 0.1)
    with ThreadPoolExecutor() as pool, db.lease("l"):
        waiter = pool.submit(wait)
        eventually(lambda: relay.sent.count(b"PairDB-Waits-Again: true") >= 3)
    waiter.result()
    assert int(relay.take(rb"PairDB-Waited-Ms: (\d+)")[-1]) >= 100


def test_free_lease_needs_no_room_for_a_waiter(connect: Connect, serve: Serve) -> None:
    def grant_without_waiting(connection: socket.socket) -> None:
        while data := connection.recv(65536):
            status, body = 429, b'{"reason":"OVERLOADED","message":"","outcome":"not_applied"}'
            if data.startswith(b"DELETE"):
                status, body = 204, b""
            elif b'"wait_ms":0' in data:
                status, body = 200, b'{"fencing_token":"7","waited_ms":0}'
            elif b"wait_ms" not in data:
                continue
            connection.sendall(b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%b" % (status, len(body), body))

    with connect(serve(grant_without_waiting)).lease("l", timeout=60) as lease:
        assert lease.token == 7


def test_cancellation_releases_connections(relay: Relay, tenant: str) -> None:
    async def watch(db: AsyncClient) -> None:
        async with aclosing(db.watch()) as updates:
            async for _ in updates:
                pass

    async def double(tx: pairdb.AsyncTransaction) -> None:
        entry = await tx.get("n")
        tx.put("n", entry.json() * 2 if entry else 1)

    async def main() -> None:
        async with AsyncClient(relay.address, tenant=tenant) as db:
            relay.responses = lambda _: b""
            tasks = [asyncio.create_task(call) for call in [watch(db), *(db.get("k") for _ in range(40))]]
            await asyncio.to_thread(eventually, lambda: len(relay.connections) == 2)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            assert all(task.cancelled() for task in tasks)
            await asyncio.to_thread(eventually, lambda: not relay.connections)
            relay.responses = bytes
            await asyncio.gather(*(db.transact(double) for _ in range(5)))
            assert await db.increment("n", 0) == 16

    asyncio.run(main())


def test_close_wakes_a_watch(cluster: Cluster, tenant: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pairdb._events._SILENCE_SECONDS", 600)

    async def watch(db: AsyncClient, begun: asyncio.Event) -> None:
        async for _ in db.watch(from_now=True):
            begun.set()

    async def main() -> None:
        async with cluster.async_client(tenant=tenant) as db:
            begun = asyncio.Event()
            watching = asyncio.create_task(watch(db, begun))
            await begun.wait()
            await db.get("k")
        with pytest.raises(pairdb.ClientClosed):
            await asyncio.wait_for(watching, 30)

    asyncio.run(main())


def test_fetched_value_is_not_followed_by_an_older_one(connect: Connect, db: Client, relay: Relay) -> None:
    received = bytearray()

    def record(data: bytes) -> bytes:
        received.extend(data)
        return data

    relay.responses = record
    with closing(connect(relay.address).watch(from_now=True)) as updates:
        next(updates)
        for value in [bytes(2**21 + 1), b"older", b"newer"]:  # The first value is too large for an event.
            version = db.put("k", value).version
            eventually(partial(received.count, version.encode()))
        entries = (change.entry for update in updates for change in update.changes)
        assert [entry and entry.text for entry in islice(entries, 3)] == ["newer"] * 3


def test_watch_forgets_oversized_keys(cluster: Cluster, tenant: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_watch, "_MAX_AHEAD", 2)
    ahead: dict[str, str] = {}

    async def main() -> None:
        async with cluster.async_client(tenant=tenant) as db:
            for key in "abac":
                event = {"key": key, "deleted": False, "expired": False, "value_omitted": True}
                await _watch._change(db._session, event, ahead)
            assert list(ahead) == ["a", "c"]
            await _watch._change(db._session, event | {"deleted": True, "value_omitted": False}, ahead)

    asyncio.run(main())
    assert list(ahead) == ["a"]


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # asyncio may leave such a socket to the garbage collector.
def test_cancellation_is_not_lost_while_connecting(cluster: Cluster, tenant: str) -> None:
    async def main() -> None:
        for steps in range(25):
            async with cluster.async_client(tenant=tenant) as db:
                task = asyncio.create_task(db.get("k"))
                for _ in range(steps):
                    await asyncio.sleep(0)
                requested = task.cancel()
                await asyncio.wait([task])
                assert task.cancelled() == requested

    asyncio.run(main())
    gc.collect()


def test_cancellation_is_not_lost_at_a_timeout(cluster: Cluster, tenant: str) -> None:
    async def main() -> None:
        async with cluster.async_client(tenant=tenant) as db, db.lease("l") as lease:
            task = asyncio.create_task(lease.wait_lost(0.05))
            await asyncio.sleep(0)
            loop = asyncio.get_running_loop()
            requested: list[bool] = []
            loop.call_later(0.05, lambda: requested.append(task.cancel()))
            loop.call_soon(time.sleep, 0.06)  # Both timers then fire in one round of the loop.
            await asyncio.wait([task])
            assert task.cancelled() == any(requested)

    asyncio.run(main())
