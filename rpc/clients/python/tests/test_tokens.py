"""The token function."""

import asyncio
import json
import threading
from base64 import urlsafe_b64encode
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import Connect, Relay, eventually, failure, short_times

from pairdb import AsyncClient, Client


class Provider:
    """A token function whose tokens last 100 s, by a clock that the test moves."""

    def __init__(self) -> None:
        self.now = 0
        self.calls = 0
        self.down = False
        self.responsive = threading.Event()
        self.responsive.set()

    def __call__(self) -> str:
        self.calls += 1
        self.responsive.wait()
        if self.down:
            raise OSError("the provider is down")
        claims = urlsafe_b64encode(json.dumps({"exp": self.now + 100}).encode()).decode().rstrip("=")
        return f"at{self.now}.{claims}.signature"


@pytest.fixture
def provider(monkeypatch: pytest.MonkeyPatch) -> Provider:
    provider = Provider()
    monkeypatch.setattr("pairdb._tokens.time", lambda: provider.now)
    monkeypatch.setattr("pairdb._tokens._RENEWAL_SECONDS", 0.01)
    monkeypatch.setattr("pairdb._tokens._GRACE_SECONDS", 120)
    return provider


def issued_at(db: Client, relay: Relay) -> int:
    """Make a call, and return when its token was issued."""
    db.get("k")
    return int(relay.take(rb"Bearer at(\d+)")[0])


def test_token_is_renewed_after_half_its_life(connect: Connect, relay: Relay, provider: Provider) -> None:
    db = connect(relay.address, token=provider)
    with ThreadPoolExecutor() as threads:
        list(threads.map(db.get, "abcde"))
    provider.now = 49
    assert (issued_at(db, relay), provider.calls) == (0, 1)
    provider.now = 50
    eventually(lambda: issued_at(db, relay) == 50)
    assert provider.calls == 2


def test_idle_client_sends_no_expired_token(
    connect: Connect, relay: Relay, provider: Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pairdb._tokens._RENEWAL_SECONDS", 0)
    db = connect(relay.address, token=provider)
    assert issued_at(db, relay) == 0
    provider.now = 500
    assert issued_at(db, relay) == 500


def test_valid_token_outlasts_the_provider(connect: Connect, relay: Relay, provider: Provider) -> None:
    db = connect(relay.address, token=provider)
    db.get("k")
    provider.responsive.clear()
    provider.now = 60
    eventually(lambda: issued_at(db, relay) == 0 and provider.calls == 2)
    assert (issued_at(db, relay), provider.calls) == (0, 2)

    provider.down = True
    provider.responsive.set()
    eventually(lambda: issued_at(db, relay) == 0 and provider.calls > 3)
    provider.down = False
    eventually(lambda: issued_at(db, relay) == 60)


def test_failure_is_temporary(connect: Connect, provider: Provider) -> None:
    provider.down = True
    db = connect(token=provider)
    errors = (failure(db.put, "k", "v", timeout=timeout) for timeout in short_times())
    error = next(error for error in errors if error.attempts > 1 and "the provider is down" in str(error))
    assert (error.reason, error.outcome, error.temporary) == ("TOKEN_UNAVAILABLE", "not_applied", True)


def test_function_that_hangs_is_called_again(connect: Connect) -> None:
    end = threading.Event()
    hangs = iter([True])

    def token() -> str:
        if next(hangs, False):
            end.wait()
        return "token"

    connect(token=token, timeout=0.2).put("k", "v", timeout=120)
    end.set()


def test_coroutine_function(relay: Relay, tenant: str) -> None:
    async def token() -> str:
        return "awaited"

    asyncio.run(AsyncClient(relay.address, tenant=tenant, token=token).get("k"))
    assert relay.take(b"Bearer awaited")


def test_watch_renews_ahead(connect: Connect, provider: Provider) -> None:
    with connect(token=provider).mirror():
        provider.now = 50
        eventually(lambda: provider.calls == 2)


def test_watch_and_wait_outlast_the_provider(
    connect: Connect, blocking: Client, relay: Relay, provider: Provider
) -> None:
    db = connect(relay.address, token=provider)
    updates = db.watch(from_now=True)
    next(updates)

    def stand_by() -> None:
        with db.lease("l", ttl=600):
            db.put("k", "v")

    rejection = b"HTTP/1.1 401 X\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
    with ThreadPoolExecutor() as threads:
        with blocking.lease("l", ttl=600):
            change = threads.submit(next, (change.key for update in updates for change in update.changes))
            standby = threads.submit(stand_by)
            eventually(lambda: b"wait_ms" in relay.sent)

            provider.down = True
            relay.requests = lambda data: data.replace(b"/v1/", b"/v0/") if b"Bearer at0" in data else data
            relay.responses = lambda data: rejection if data.startswith(b"HTTP/1.1 404") else data
            relay.cut()
            eventually(lambda: provider.calls > 4)
            provider.now = 1
            provider.down = False
        standby.result()
        assert change.result() == "k"
    updates.close()
