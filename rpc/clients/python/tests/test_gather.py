"""Concurrent calls of AsyncClient share a request."""

import asyncio
import socket
import time

import pytest
from conftest import Relay, Serve, silent

import pairdb
from pairdb import AsyncClient, Client
from pairdb.testing import Cluster

ROUTE = rb" /v1/tenants/[^/]+/([\w/]+)"


def test_calls_share_a_request(relay: Relay, tenant: str) -> None:
    async def main() -> None:
        async with AsyncClient(relay.address, tenant=tenant) as db:
            await db.put("large", bytes(100_000))
            assert relay.take(ROUTE) == [b"keys/"]
            large, *_ = await asyncio.gather(db.get("large"), db.put("a", 1), db.delete("b"), db.increment("n"))
            assert large
            assert (large.value, relay.take(ROUTE)) == (bytes(100_000), [b"batch/calls", b"keys/"])
            await asyncio.gather(*(db.get("k") for _ in range(300)))
            assert relay.take(ROUTE) == [b"batch/calls"] * 2
            await asyncio.gather(*(db.put(str(i), bytes(60_000)) for i in range(18)))
            assert max(map(int, relay.take(rb"Content-Length: (\d+)"))) < 1 << 20

    asyncio.run(main())


def test_short_listings_share_a_request(relay: Relay, tenant: str) -> None:
    async def main() -> None:
        async with AsyncClient(relay.address, tenant=tenant) as db:

            async def values(start: str) -> list[int]:
                return [len(entry.value) async for entry in db.range(start=start, limit=10)]

            await db.put("a", b"1")
            relay.take(ROUTE)
            listed, stat = await asyncio.gather(values("a"), db.stat("a"))
            assert (listed, stat and stat.size) == ([1], 1)
            assert relay.take(ROUTE) == [b"batch/calls"]

            await db.put("large", bytes(300_000))
            assert list(await asyncio.gather(values("a"), values("large"))) == [[1, 300_000], [300_000]]

    asyncio.run(main())


@pytest.mark.parametrize("route", [b"batch/calls", b"batch/unknown"])
def test_safeguards_hold_on_any_route(
    relay: Relay, cluster: Cluster, blocking: Client, tenant: str, route: bytes
) -> None:
    relay.requests = lambda data: data.replace(b"batch/calls", route)
    version = blocking.put("k", "v", ttl=60, idempotency_key="i").version

    async def main() -> None:
        async with AsyncClient(relay.address, tenant=tenant) as db:
            repeat, create = db.put("k", "v", ttl=60, idempotency_key="i"), db.put("k", "w", if_absent=True)
            results = await asyncio.gather(repeat, create, return_exceptions=True)
            repeated, refused = results
            assert repeated == pairdb.WriteResult(version, duplicate=True)
            assert isinstance(refused, pairdb.ConditionNotMet)
            assert (refused.version, refused.outcome, refused.attempts) == (version, "not_applied", 1)
            relay.take(ROUTE)
            cluster.lose_responses(2)
            assert await asyncio.gather(*map(db.increment, "abc")) == [1, 1, 1]
            assert (b"batch/calls" in relay.take(ROUTE)) == (route == b"batch/calls")

    asyncio.run(main())


def test_each_call_ends_alone(serve: Serve, monkeypatch: pytest.MonkeyPatch) -> None:
    connections: list[socket.socket] = []

    def answer_the_first(connection: socket.socket) -> None:
        connection.recv(65536)
        connections.append(connection)
        connection.sendall(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Type: application/x-ndjson\r\n\r\n")
        connection.sendall(b'{"index":0,"version":"a"}\n')
        silent(connection)

    async def main() -> None:
        async with AsyncClient(serve(answer_the_first), idempotent=False) as db:
            calls = [asyncio.create_task(db.put("k", "v", timeout=timeout)) for timeout in [600, 60, 600, 600, 600]]
            first, hasty, cancelled, slow, unanswered = calls
            assert (await first).version == "a"
            cancelled.cancel()
            monkeypatch.setattr("pairdb._gather.monotonic", lambda: time.monotonic() + 60)
            with pytest.raises(pairdb.DeadlineExceeded, match="in_doubt"):
                await hasty
            connections[0].sendall(b'{"index":3,"version":"b"}\n')
            assert (await slow).version == "b"
            connections[0].shutdown(socket.SHUT_RDWR)
            with pytest.raises(pairdb.Unavailable, match="in_doubt"):
                await unanswered

    asyncio.run(main())


def test_foreign_json_is_no_result(serve: Serve) -> None:
    def page(connection: socket.socket) -> None:
        connection.recv(65536)
        connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 3\r\n\r\n{}\n")
        silent(connection)

    async def main() -> None:
        async with AsyncClient(serve(page), idempotent=False) as db:
            for result in await asyncio.gather(*map(db.delete, "ab"), return_exceptions=True):
                assert "in_doubt" in str(result)

    asyncio.run(main())
