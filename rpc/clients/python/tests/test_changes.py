"""Patches and deletions by a query, and the records that a change returns."""

import json
import re
import time
from typing import Any

import pytest
from conftest import Connect, Relay, Serve, failure
from test_increments import contents, transact
from test_queries import ROUTE
from test_retries import adding

from pairdb import Changed, Client, Patch, op, path
from pairdb.testing import Cluster

PADDING = "x" * 900_000
"""Ten such records are more than one transaction can patch."""
TEN = {f"k{key}": {"on": True, "n": 0, "pad": PADDING} for key in range(10)}


def test_next_job_is_taken_in_one_request(blocking: Client, connect: Connect, relay: Relay) -> None:
    blocking.put_many({f"job/{i}": {"state": "new", "due": -i} for i in range(3)})
    taken = connect(relay.address).patch_where(
        "job/", {"state": "new"}, order_by="due", limit=1, set={"state": "taken"}, returning=True, scan=True
    )
    assert [(job.key, job.json()) for job in taken.entries] == [("job/2", {"state": "taken", "due": -2})]
    assert (taken.count, relay.take(ROUTE)) == (1, [b"patch"])


def test_deletion_returns_its_records_only_on_request(db: Client) -> None:
    db.put_many({f"k{n}": {"n": n} for n in range(4)})
    assert db.delete_where("k", {"n": op({"<": 2})}, scan=True) == Changed(2, [])
    assert [entry.json() for entry in db.delete_where("k", {"n": 2}, scan=True, returning=True).entries] == [{"n": 2}]
    assert list(db.keys()) == ["k3"]


def credit(db: Client, **options: Any) -> Changed:
    return db.patch_where("k", {"on": True}, add={"n": 1}, set={"on": False}, scan=True, **options)


def test_portions_add_up_despite_lost_responses(db: Client, cluster: Cluster) -> None:
    db.put_many(TEN)
    cluster.lose_responses(2)
    assert (credit(db).count, db.count("", {"n": 1}, scan=True)) == (10, 10)


def test_repeated_call_with_its_key_changes_nothing(db: Client, connect: Connect, relay: Relay) -> None:
    db.put_many(TEN)
    assert credit(connect(relay.address), idempotency_key="once").count == 10
    assert set(relay.take(rb"(?i)idempotency.key[:=] ?([^\s&]+)")) == {b"once"}
    db.put("k0", {"on": True, "n": 1})
    assert (credit(db, idempotency_key="once").count, db.count("", {"n": 1}, scan=True)) == (10, 10)


def test_failure_reports_the_earlier_portions(db: Client, connect: Connect, relay: Relay) -> None:
    db.put_many(TEN)
    relay.requests = lambda data: data.replace(b'"n3.', b'"x3.')
    error = failure(credit, connect(relay.address))
    assert (error.reason, error.outcome) == ("INVALID_REQUEST", "in_doubt")
    assert 0 < error.count == db.count("", {"n": 1}, scan=True)


@pytest.mark.parametrize("options", [{"limit": 10}, {"returning": True}])
def test_call_that_cannot_go_on_in_portions_changes_nothing(blocking: Client, options: dict[str, Any]) -> None:
    blocking.put_many(TEN)
    error = failure(credit, blocking, **options)
    assert (error.reason, error.outcome) == ("INVALID_REQUEST", "not_applied")
    assert blocking.count("", {"n": 0}, scan=True) == 10


def test_retry_gets_its_large_record(db: Client, cluster: Cluster) -> None:
    db.put("k", TEN["k0"])
    cluster.lose_responses(1)
    assert [entry.json() for entry in db.delete_where("k", {"n": 0}, returning=True, scan=True).entries] == [TEN["k0"]]


def test_call_that_an_older_coordinator_splits_keeps_its_limit(db: Client, connect: Connect, relay: Relay) -> None:
    db.put_many({f"k{key}": {"on": True} for key in range(5)})
    sent: list[int] = []

    def one_key(data: bytes) -> bytes:
        sent.extend(map(int, re.findall(rb'"limit":(\d)', data)))
        return re.sub(rb'"limit":\d', b'"limit":1', data)

    def split(data: bytes) -> bytes:
        done = b'"more":false,'
        if done not in data or sent[-1] == 1:
            return data
        head, _, body = data.partition(b"\r\n\r\n")
        body = json.dumps(json.loads(body) | {"more": True, "next_page_token": "100.k"}).encode()
        return re.sub(rb"(?i)content-length: \d+", b"Content-Length: %d" % len(body), head) + b"\r\n\r\n" + body

    relay.requests, relay.responses = one_key, split
    done = credit(connect(relay.address), limit=3, returning=True, idempotency_key="once")
    assert (sent, [entry.key for entry in done.entries]) == ([3, 2, 1], ["k0", "k1", "k2"])


def test_workers_follow_the_hint_for_their_prefix(
    cluster: Cluster, serve: Serve, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pairdb._addresses.monotonic", lambda: 0)
    relays = [Relay(cluster, serve) for _ in range(2)]
    for relay in relays:
        relay.responses = adding(f"PairDB-Follow: token\r\nPairDB-Time-Ms: {int(time.time() * 1000)}")
    db = connect([relay.address for relay in relays])
    credit(db, limit=1)
    for relay in relays:
        relay.sent.clear()
    for _ in range(20):
        credit(db, limit=1)
    assert sorted(len(relay.take(b"patch-where")) for relay in relays) == [0, 20]


def test_patch_creates_its_key_and_returns_it(db: Client) -> None:
    vote = {path("votes", "ada@example.com"): 1}
    assert db.patch("poll", add=vote, initial={}, returning=True).json() == {"votes": {"ada@example.com": 1}}
    assert db.patch("poll", add=vote, initial={"votes": 9}) == dict.fromkeys(vote, 2)


def test_steps_take_initial_and_returning(db: Client) -> None:
    def count(tx: Any) -> None:
        tx.patch("a", add={"n": 1}, initial={"n": 5})

    transact(db, count)
    (entry,) = db.commit(then=[Patch("b", add={"n": 1}, initial={}, returning=True)]).results
    assert (entry and entry.text, contents(db)) == ('{"n":1}', {"a": '{"n":6}', "b": '{"n":1}'})


def test_retry_without_its_large_record_says_applied(db: Client, cluster: Cluster) -> None:
    db.put("k", TEN["k0"])
    cluster.lose_responses(1)
    error = failure(db.patch, "k", add={"n": 1}, returning=True)
    assert (error.reason, error.outcome, db.count("", {"n": 1}, scan=True)) == ("RECORD_NOT_KEPT", "applied", 1)
