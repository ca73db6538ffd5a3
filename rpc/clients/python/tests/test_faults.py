import gzip
import os
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import Connect, Relay, Serve, eventually, failure, short_times, silent

import pairdb
from pairdb import Client
from pairdb.testing import Cluster

DEAD = "127.0.0.1:1"


def test_lost_responses(db: Client, cluster: Cluster) -> None:
    cluster.stop_node("storage-1")
    cluster.lose_responses(2)
    assert db.increment("n") == 1
    cluster.start_node("storage-1")
    cluster.lose_responses(1)
    assert db.update("n", lambda e: e and e.json() + 1) == 2
    cluster.lose_responses(1)
    db.put("k", "v", if_absent=True)
    cluster.lose_responses(1)
    assert db.put_many({"a": 1, "b": 2}).keys() == {"a", "b"}


def test_a_damaged_request_is_repeated(connect: Connect, relay: Relay) -> None:
    def damage_once(data: bytes) -> bytes:
        if b"apple" in data:
            relay.requests = bytes
        return data.replace(b"apple", b"ample")

    relay.requests = damage_once
    relay.responses = lambda data: data.replace(b"does not match", b"is at odds wit")  # The wording may change.
    db = connect(relay.address)
    db.put("k", "apple")
    assert (entry := db.get("k"))
    assert entry.value == b"apple"


def test_doubt_outlasts_later_rejections(connect: Connect, relay: Relay) -> None:
    def lose(_: bytes) -> bytes:
        relay.responses, relay.requests = bytes, lambda data: data.replace(b"/test-", b"/none-")
        raise OSError

    relay.responses = lose
    with pytest.raises(pairdb.TenantNotFound) as raised:
        connect(relay.address).put("k", "v")
    assert (raised.value.outcome, raised.value.attempts) == ("in_doubt", 2)


def test_failover(connect: Connect, serve: Serve, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("random.choice", lambda usable: usable[0])
    monkeypatch.setattr("pairdb._addresses._AVOID_SECONDS", 600)
    monkeypatch.setattr("pairdb._session._MAX_PATIENCE_SECONDS", 0.2)
    mute = Relay(cluster, serve)
    mute.requests = lambda _: b""
    db = connect([DEAD, mute.address, cluster.addresses["http"]])
    assert db.increment("first") == 1
    monkeypatch.setattr("pairdb._session._MAX_PATIENCE_SECONDS", 120)
    assert db.increment("later") == 1
    assert not mute.take(b"later")


def test_never_connected(connect: Connect) -> None:
    errors = (failure(connect(DEAD).put, "k", "v", timeout=timeout) for timeout in short_times())
    assert any(isinstance(error, pairdb.Unavailable) and error.outcome == "not_applied" for error in errors)


def test_deadline_is_total(connect: Connect, serve: Serve) -> None:
    def trickle(connection: socket.socket) -> None:
        connection.sendall(b"HTTP/1.1 200 OK\r\nSlow: ")
        while True:
            connection.sendall(b"x")
            time.sleep(0.01)

    errors = (failure(connect(serve(trickle)).put, "k", "v", timeout=timeout) for timeout in short_times())
    assert any(isinstance(error, pairdb.DeadlineExceeded) and error.outcome == "in_doubt" for error in errors)


@pytest.mark.parametrize(
    ("status", "reason", "outcome"),
    [
        (200, "UNEXPECTED_RESPONSE", "in_doubt"),
        (307, "UNEXPECTED_RESPONSE", "in_doubt"),
        (401, "UNAUTHENTICATED", "not_applied"),
        (413, "INVALID_REQUEST", "not_applied"),
        (429, "RATE_LIMIT_EXCEEDED", "not_applied"),
        (502, "UNAVAILABLE", "in_doubt"),
    ],
)
def test_foreign_response(connect: Connect, serve: Serve, status: int, reason: str, outcome: str) -> None:
    def page(connection: socket.socket) -> None:
        connection.recv(65536)
        connection.sendall(b"HTTP/1.1 %d X\r\nLocation: /\r\nRetry-After: 600\r\nContent-Length: 1\r\n\r\n?" % status)
        silent(connection)

    with pytest.raises(pairdb.PairDBError) as raised:
        connect(serve(page)).delete("k")
    assert (raised.value.reason, raised.value.outcome) == (reason, outcome)


@pytest.mark.parametrize("header", [b"Content-Encoding: gzip", b"Content-Encoding: x-gzip", b"Transfer-Encoding: gzip"])
def test_compressed_content_is_never_a_value(connect: Connect, serve: Serve, header: bytes) -> None:
    def compress(connection: socket.socket) -> None:
        connection.recv(65536)
        connection.sendall(b"HTTP/1.1 200 OK\r\nPairDB-Version: 1\r\n%b\r\n\r\n%b" % (header, gzip.compress(b"value")))

    db = connect(serve(compress))
    if header == b"Content-Encoding: gzip" and not isinstance(db, Client):  # aiohttp decodes it.
        entry = db.get("k")
        assert entry
        assert entry.value == b"value"
    else:
        assert "want no compression" in str(failure(db.get, "k"))


def test_damaged_value_is_sent_again(connect: Connect, relay: Relay) -> None:
    relay.requests = lambda data: data.replace(b"intact", b"broken") if relay.sent.count(b"intact") == 1 else data
    db = connect(relay.address)
    db.put("k", "intact")
    assert [entry.text for entry in db.range()] == ["intact"]


def test_batches_fit_a_proxy(connect: Connect, relay: Relay) -> None:
    connect(relay.address).delete_many([f"{i}" + "\x01" * 1000 for i in range(200)])
    assert max(map(int, relay.take(rb"Content-Length: (\d+)"))) < 1 << 20


def test_idle_connection(relay: Relay, tenant: str) -> None:
    with Client(relay.address, tenant=tenant, idempotent=False) as db:
        db.get("k")
        first = relay.connections.copy()
        db.get("k")
        assert relay.connections == first
        relay.cut()
        eventually(lambda: not relay.connections)
        db.put("k", "v")


def test_grpc_port(connect: Connect, cluster: Cluster) -> None:
    with pytest.raises(pairdb.Unavailable, match="gRPC port"):
        connect(cluster.addresses["grpc"]).delete("k", idempotent=False)


def test_retry_advice(connect: Connect, serve: Serve) -> None:
    def refuse(connection: socket.socket) -> None:
        body = b'{"reason":"RATE_LIMIT_EXCEEDED","message":"","outcome":"not_applied","retry_after_ms":600000}'
        connection.recv(65536)
        connection.sendall(b"HTTP/1.1 429 X\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
        silent(connection)

    with pytest.raises(pairdb.RateLimited) as raised:
        connect(serve(refuse)).delete("k")
    assert (raised.value.outcome, raised.value.attempts, raised.value.retry_after) == ("not_applied", 1, 600)


def test_closed(db: Client) -> None:
    updates = db.watch(from_now=True)
    next(updates)
    with ThreadPoolExecutor() as pool:
        watching = pool.submit(list, updates)
        db.close()
        assert isinstance(watching.exception(), pairdb.ClientClosed)
    with pytest.raises(pairdb.ClientClosed):
        db.get("k")


@pytest.mark.filterwarnings("ignore")  # Python warns of a fork with threads, and of the child's inherited socket.
def test_fork_opens_new_connections(relay: Relay, tenant: str) -> None:
    with Client(relay.address, tenant=tenant) as db:
        db.put("k", "v")
        accepted: set[socket.socket] = set()

        def note(data: bytes) -> bytes:
            accepted.update(relay.connections)
            return data

        relay.requests = note
        if (child := os.fork()) == 0:
            try:
                db.delete("k")
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        assert (db.get("k"), len(accepted)) == (None, 2)
