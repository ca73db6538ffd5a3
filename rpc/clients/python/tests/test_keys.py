import pickle
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import timedelta
from enum import Enum, IntEnum
from typing import Any

import pytest
from conftest import Connect

import pairdb
from pairdb import Client, Entry, Get, IfAbsent, IfValue, Increment, Put
from pairdb.testing import Cluster

AWKWARD = ["a/b", "50%", "a?b", ".", "..", "a//b", "a/../b", "a b+c&d=e#f", "%2F", "ключ\n"]


def found(entry: Entry | None) -> Entry:
    assert entry is not None
    return entry


def test_awkward_keys(db: Client) -> None:
    for key in AWKWARD:
        db.put(key, key)
        with db.lease(key) as lease:
            assert (holder := db.lease_holder(key))
            assert holder.token == lease.token
    assert [(e.key, e.text) for e in db.range()] == [(key, key) for key in sorted(AWKWARD)]
    assert {key: e.text for key, e in db.get_many(AWKWARD).items()} == {key: key for key in AWKWARD}
    for key in AWKWARD:
        assert found(db.get(key)).text == key
        db.delete(key)
        assert db.get(key) is None


@pytest.mark.parametrize(("value", "stored"), [(b"", b""), (b"\xff", b"\xff"), ("é", "é".encode()), ([1], b"[1]")])
def test_values(db: Client, value: object, stored: bytes) -> None:
    written = db.put("k", value)
    assert db.get("k") == Entry("k", stored, written.version)


def test_64_bits(db: Client) -> None:
    top, bottom = 2**63 - 1, -(2**63)
    assert db.increment("top", initial=top - 1) == found(db.get("top")).json() == top
    assert db.increment("bottom", bottom) == bottom
    with pytest.raises(pairdb.OutOfBounds):
        db.increment("top")
    with pytest.raises(pairdb.OutOfBounds):
        db.increment("zero", -1, min=0)
    with pytest.raises(pairdb.InvalidRequest):
        db.increment("k", top + 1)


def test_conditions(db: Client) -> None:
    first = db.put("k", "1", if_absent=True)
    second = db.put("k", "2", if_version=first.version)
    with pytest.raises(pairdb.ConditionNotMet) as raised:
        db.delete("k", if_version=first.version)
    error = pickle.loads(pickle.dumps(raised.value))
    assert (error.reason, error.outcome, error.version) == ("CONDITION_NOT_MET", "not_applied", second.version)
    with pytest.raises(pairdb.ConditionNotMet):
        db.put("absent", "", if_present=True)


def test_bad_arguments_have_no_effect(db: Client) -> None:
    untyped: Any = db
    calls: list[Callable[[], object]] = [
        lambda: untyped.put(None, "v"),
        lambda: untyped.put(b"k", "v"),
        lambda: untyped.put("k", "v", if_absent="no"),
        lambda: untyped.put("k", "v", ttl="1h"),
        lambda: untyped.get_many([1]),
        lambda: untyped.commit(then=[IfAbsent("k")]),
        lambda: untyped.lease("l", value=b"").__enter__(),
        lambda: list(untyped.keys(None)),
        lambda: db.commit(compare=[pairdb.IfVersion("k", "")], then=[Put("k", "v")]),
        lambda: db.put("k", object()),
        lambda: db.put("", "v"),
        lambda: db.put("\ud800", "v"),
        lambda: db.put("k", "v", ttl=0),
        lambda: db.put("k", "v", ttl=True),
        lambda: db.put("k", "v", if_version=""),
        lambda: db.put("k", "v", idempotency_key=""),
        lambda: db.put("k", "v", idempotency_key="a\nb"),
        lambda: db.increment("k", ttl=-1),
        lambda: db.increment("k", idempotency_key=0),  # type: ignore[arg-type]
        lambda: db.increment("k", None),  # type: ignore[arg-type]
    ]
    for call in calls:
        with pytest.raises(pairdb.InvalidRequest) as raised:
            call()
        assert raised.value.outcome == "not_applied"
    assert list(db.keys()) == []


def test_expiry(db: Client, cluster: Cluster) -> None:
    db.put("ttl", "", ttl=timedelta(hours=1))
    at = found(db.get("ttl")).expires_at
    db.put("at", "1", expires_at=at)
    db.put("at", "2", keep_ttl=True)
    assert db.update("at", lambda old: found(old).json() + 1) == 3
    assert found(db.get("at")).expires_at == at
    db.put_many({"many": ""}, ttl=3600)
    cluster.advance(3601)
    assert db.get_many(["at", "ttl", "many"]) == {}


def test_idempotency_key(db: Client) -> None:
    assert [db.put("k", "v", idempotency_key="é").duplicate for _ in range(2)] == [False, True]
    assert [db.increment("n", idempotency_key="i") for _ in range(2)] == [1, 1]
    with pytest.raises(pairdb.IdempotencyKeyConflict):
        db.put("k", "other", idempotency_key="é")


def test_batches_and_pages(db: Client) -> None:
    values = {f"k/{i:04}": i for i in range(1100)}
    assert db.put_many(values).keys() == values.keys()
    assert {key: e.json() for key, e in db.get_many([*values, "absent"]).items()} == values
    assert {e.key: e.json() for e in db.range("k/")} == values
    assert list(db.keys(limit=1001)) == list(values)[:1001]
    assert list(db.keys(start="k/0001", end="k/0009", reverse=True, limit=2)) == ["k/0008", "k/0007"]
    assert (list(db.keys(limit=0)), db.put_many({}), db.get_many([])) == ([], {}, {})


def test_listed_metadata(db: Client) -> None:
    db.put("a/1", "v")
    version = db.put("b", "vv").version
    assert list(db.stats(delimiter="/")) == [pairdb.Stat("a/", folder=True), pairdb.Stat("b", version, 2)]
    assert list(db.range(after="a/1", metadata=True)) == [db.get("b")]
    with pytest.raises(pairdb.InvalidRequest):
        db.stat("")


def test_first_page_is_small(db: Client) -> None:
    db.put_many({f"{i:03}": i for i in range(129)})
    keys = db.keys()
    assert next(keys) == "000"
    db.delete_many(["127", "128"])
    assert list(keys)[-1] == "127"


def test_large_values(db: Client) -> None:
    values = {key: key.encode() * (4 << 20) for key in "abc"}
    db.put_many(values)
    assert {key: e.value for key, e in db.get_many(values).items()} == values
    with db.mirror("a") as mirror:
        assert mirror["a"].value == values["a"]


def test_partial_batch(db: Client) -> None:
    with pytest.raises(pairdb.ManyError) as raised:
        db.put_many({"good": 1, "bad\0": 2})
    error = raised.value
    assert (error.outcome, list(error.results), error.failed["bad\0"].outcome) == ("in_doubt", ["good"], "not_applied")


def test_oversized_value_fails_alone(db: Client) -> None:
    with pytest.raises(pairdb.ManyError) as raised:
        db.put_many({"before": 1, "large": b"x" * (11 << 20), "after": 2})
    error = raised.value
    assert (list(error.results), list(error.failed)) == (["before", "after"], ["large"])
    assert error.failed["large"].outcome == "not_applied"


def test_commit(db: Client) -> None:
    done = db.commit(compare=[IfAbsent("k")], then=[Put("k", "v"), Increment("n", 5), Get("absent")])
    assert (done.matched, [e and e.text for e in done.results]) == (True, [None, "5", None])
    done = db.commit(compare=[IfValue("k", "other")], otherwise=[Get("k")])
    assert (done.matched, done.results) == (False, [db.get("k")])
    with pytest.raises(pairdb.NotANumber) as raised:
        db.commit(then=[Put("x", ""), Increment("k")])
    assert (raised.value.step, raised.value.outcome, db.get("x")) == (1, "not_applied", None)


def test_concurrent_updates(db: Client) -> None:
    with ThreadPoolExecutor(20) as pool:
        counts = pool.map(lambda _: db.update("n", lambda e: e.json() + 1 if e else 1), range(40))
        assert sorted(counts) == list(range(1, 41))


def test_transact_hides_inconsistent_reads(blocking: Client) -> None:
    db = blocking
    db.commit(then=[Put("a", 1), Put("b", 1)])

    def move(tx: pairdb.Transaction) -> int:
        a: int = found(tx.get("a")).json()
        if a == 1:
            db.commit(then=[Put("a", 2), Put("b", 2)])
        assert found(tx.get("b")).json() == a
        tx.delete("a")
        assert tx.get("a") is None
        return a

    def fail(tx: pairdb.Transaction) -> None:
        tx.put("c", "")
        raise KeyError

    assert db.transact(move) == 2
    with pytest.raises(KeyError):
        db.transact(fail)
    assert list(db.keys()) == ["b"]


@pytest.mark.parametrize("use", [lambda tx, key: tx.get(key), lambda tx, key: tx.put(key, "")], ids=["get", "put"])
def test_transact_hides_a_key_from_mixed_reads(blocking: Client, use: Callable[..., object]) -> None:
    blocking.put("head", "old")

    def follow(tx: pairdb.Transaction) -> str:
        head = found(tx.get("head")).text
        if head == "old":
            blocking.put_many({"head": "new", "new": "k"})
        target = tx.get(head)
        use(tx, target.text if target else "")
        return head

    assert blocking.transact(follow) == "new"
    with pytest.raises(pairdb.InvalidRequest):
        blocking.transact(lambda tx: use(tx, ""))


@dataclass
class Part:
    name: str
    parts: "list[Part] | None" = None
    spares: "tuple[Part, ...]" = ()


def test_dataclasses(db: Client) -> None:
    db.put("k", Part("car", [Part("wheel")], (Part("bulb"),)))
    assert found(db.get("k")).decode(Part) == Part("car", [Part("wheel")], (Part("bulb"),))


def test_codec(connect: Connect) -> None:
    class Pickle(pairdb.Codec):
        def encode(self, value: object) -> bytes:
            return pickle.dumps(value)

        def decode(self, data: bytes, kind: object) -> Any:
            return pickle.loads(data)

    db = connect(codec=Pickle())
    db.put("a", {1})
    db.put_many({"b": {1}})
    db.commit(compare=[IfValue("a", {1})], then=[Put("c", {1})])
    db.update("a", lambda old: found(old).decode(set))
    with db.mirror() as mirror:
        for entries in [db.range(), db.get_many(["a", "b", "c"]).values(), mirror.values()]:
            assert [entry.decode(set) for entry in entries] == [{1}] * 3


def test_enums_count_by_their_values(db: Client) -> None:
    class Key(str, Enum):
        STOCK = "stock"

    class Amount(IntEnum):
        DOZEN = 12

    db.put(Key.STOCK, 1)
    assert db.increment(Key.STOCK, Amount.DOZEN) == 13
    assert list(db.keys(Key.STOCK)) == ["stock"]


def test_ended_transaction_refuses_changes(blocking: Client) -> None:
    with pytest.raises(pairdb.InvalidRequest, match="has returned") as raised:
        blocking.transact(lambda tx: tx).put("k", "v")
    assert raised.value.outcome is None
