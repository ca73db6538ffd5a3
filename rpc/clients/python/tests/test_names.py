"""Names with several addresses."""

from functools import partial
from typing import Any

import pytest
from conftest import Connect, Relay, eventually

from pairdb import Client
from pairdb.testing import Cluster

IPS = ["127.0.0.2", "127.0.0.3"]
REFUSING = "127.0.0.4"


@pytest.fixture
def pods(cluster: Cluster, serve: Any, dns: dict[str, list[str]], monkeypatch: pytest.MonkeyPatch) -> list[Relay]:
    """Two coordinators with the name localhost, and the cluster's port."""
    monkeypatch.setattr("pairdb._coordinators._INTERVAL_SECONDS", 0.05)
    monkeypatch.setattr("pairdb._addresses._AVOID_SECONDS", 0)
    monkeypatch.setattr("pairdb._session._MAX_PATIENCE_SECONDS", 120)
    monkeypatch.setattr("pairdb._coordinators._WAIT_SECONDS", 120)
    monkeypatch.setattr("pairdb._coordinators._URGENT_SECONDS", 0.05)
    dns["localhost"] = [REFUSING, *IPS]
    port = int(cluster.addresses["http"].rpartition(":")[2])
    return [Relay(cluster, partial(serve, at=(ip, port))) for ip in IPS]


@pytest.fixture
def db(connect: Connect, pods: list[Relay]) -> Client:
    return connect(pods[0].address.replace(IPS[0], "localhost"))


def reach(db: Client, pod: Relay, sign: bytes = b"GET /v1/") -> None:
    """Make calls until a coordinator has got a request."""
    eventually(lambda: db.get("k") or sign in pod.sent)


def test_each_address_is_a_coordinator(db: Client, pods: list[Relay]) -> None:
    for pod in pods:
        reach(db, pod)
        assert set(pod.take(rb"Host: ([^:]+)")) == {b"localhost"}


def test_silent_address_gets_only_probes(db: Client, pods: list[Relay]) -> None:
    pods[0].requests = lambda _: b""
    eventually(lambda: db.increment("n", idempotent=False) > 10 and pods[0].sent.count(b"/health") > 1)
    assert not pods[0].take(b"/v1/")
    pods[0].requests = bytes
    reach(db, pods[0])


def test_address_that_falls_silent_delays_once(db: Client, pods: list[Relay], monkeypatch: pytest.MonkeyPatch) -> None:
    reach(db, pods[0])
    pods[0].requests = lambda _: b""
    pods[0].sent.clear()
    monkeypatch.setattr("pairdb._session._MAX_PATIENCE_SECONDS", 0.2)
    reach(db, pods[0], b"/health")
    monkeypatch.setattr("pairdb._session._MAX_PATIENCE_SECONDS", 120)
    for _ in range(20):
        db.get("later")
    assert not pods[0].take(b"later")


def test_pod_moves(db: Client, pods: list[Relay], dns: dict[str, list[str]]) -> None:
    dns["localhost"] = [IPS[0], REFUSING]
    reach(db, pods[0])
    dns["localhost"] = [IPS[1]]
    reach(db, pods[1])

    dns["localhost"] = []
    for _ in range(30):
        db.get("later")
    assert not pods[0].take(b"later")
