"""The functions of Client.gather share a request."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest
from conftest import Relay
from test_gather import ROUTE

from pairdb import Call, Calls, Client, ConditionNotMet, InvalidRequest, PairDBError
from pairdb.testing import Cluster


@pytest.fixture
def client(relay: Relay, tenant: str, blocking: Client) -> Iterator[Client]:
    blocking.put_many({"a": {"n": 1}, "b": {"n": 2}, "large": bytes(100_000)})
    with Client(relay.address, tenant=tenant) as client:
        yield client


def increments(count: int) -> list[Callable[[Calls], Call[int]]]:
    return [partial(Calls.increment, key=f"n/{i}", delta=i) for i in range(count)]


def test_reads_share_one_request_and_keep_its_connection(client: Client, relay: Relay) -> None:
    for _ in range(2):
        entry, absent, listed, page, keys = client.gather(
            lambda d: d.get("a"),
            lambda d: d.get("absent"),
            lambda d: d.range(limit=2),
            lambda d: d.query_page("b", {"n": 2}, scan=True),
            lambda d: d.keys(limit=1),
        )
        assert (entry and entry.json(), absent, [e.key for e in listed], keys) == ({"n": 1}, None, ["a", "b"], ["a"])
        assert [entry.key for entry in page.entries] == ["b"]
        assert (relay.take(ROUTE), len(relay.connections)) == ([b"batch/calls"], 1)


def test_other_calls_follow_alone(client: Client, relay: Relay) -> None:
    many, large, none, sum_ = client.gather(
        lambda d: d.get_many(["a", "b"]), lambda d: d.get("large"), lambda d: d.get_many([]), lambda d: d.increment("n")
    )
    assert (list(many), large and len(large.value), none, sum_) == (["a", "b"], 100_000, {}, 1)
    assert relay.take(ROUTE) == [b"batch/calls", b"batch/read", b"keys/"]


def test_a_function_that_iterates_gets_its_own_request(client: Client, relay: Relay) -> None:
    iterating: Any = lambda d: [key.upper() for key in d.keys(limit=2)]  # noqa: E731
    assert client.gather(iterating, *increments(2)) == (["A", "B"], 0, 1)
    assert relay.take(ROUTE) == [b"keys", b"batch/calls"]


def test_functions_never_overlap(client: Client, tenant: str, cluster: Cluster) -> None:
    current, lock = threading.local(), threading.Lock()

    def read(owner: str, d: Calls) -> Call[Any]:
        assert lock.acquire(blocking=False)
        current.tenant = owner
        call = d.for_tenant(current.tenant).get("a")
        assert current.tenant == owner
        lock.release()
        return call

    own, foreign = client.gather(partial(read, tenant), partial(read, cluster.new_tenant()))
    assert (bool(own), foreign) == (True, None)


@pytest.mark.parametrize(
    ("function", "error"),
    [
        (lambda d: d.get("a") is None, InvalidRequest),
        (lambda d: d.get("a") or d.put("d", 1), InvalidRequest),
        (lambda d: [d.put("d", 1), d.put("e", 1)][1], InvalidRequest),
        (lambda d: d.get("a").json(), AttributeError),
    ],
)
def test_a_function_that_uses_a_result_is_refused(client: Client, relay: Relay, function: Any, error: Any) -> None:
    with pytest.raises(error, match="want a function that returns one call as it is"):
        client.gather(lambda d: d.put("c", 1), function)
    assert relay.take(ROUTE) == []


def test_the_argument_ends_with_its_gather(client: Client) -> None:
    escape: Any = lambda d: d  # noqa: E731
    kept: Any
    (kept,) = client.gather(escape)
    with pytest.raises(InvalidRequest, match="after its gather"):
        kept.put("c", 1)


@pytest.mark.parametrize("route", [b"batch/calls", b"batch/other"])
def test_each_write_retries_and_applies_once(client: Client, relay: Relay, cluster: Cluster, route: bytes) -> None:
    relay.requests = lambda data: data.replace(b"batch/calls", route)
    cluster.lose_responses(2)
    assert client.gather(*increments(4)) == (0, 1, 2, 3)


def test_broken_connection_repeats_no_effect(client: Client, relay: Relay) -> None:
    def cut_once(data: bytes) -> bytes:
        relay.responses = lambda data: data
        relay.cut()
        return data

    relay.responses = cut_once
    assert client.gather(*increments(4)) == (0, 1, 2, 3)


def test_first_error_is_raised_after_all_functions(client: Client) -> None:
    with pytest.raises(ConditionNotMet, match="in_doubt"):
        client.gather(lambda d: d.put("a", 1, if_absent=True), lambda d: d.increment("b"), lambda d: d.put("c", 1))
    assert client.get("c")


def test_error_says_not_applied_if_no_write_has_taken_effect(client: Client) -> None:
    with pytest.raises(ConditionNotMet, match="not_applied"):
        client.gather(lambda d: d.put("a", 1, if_absent=True), lambda d: d.increment("b"), lambda d: d.get("a"))


def test_error_says_applied_if_every_write_has_taken_effect(client: Client, cluster: Cluster) -> None:
    client.put("k", {"n": 0, "pad": "x" * 100_000})
    cluster.lose_responses(1)
    with pytest.raises(PairDBError, match="RECORD_NOT_KEPT, applied"):
        client.gather(lambda d: d.patch("k", add={"n": 1}, returning=True))


def test_retries_share_a_request(client: Client, relay: Relay, cluster: Cluster) -> None:
    cluster.lose_responses(50)
    assert client.gather(*increments(50)) == tuple(range(50))
    assert relay.take(ROUTE) == [b"batch/calls"] * 2


def test_a_request_has_up_to_256_calls(client: Client, relay: Relay) -> None:
    assert client.gather(*increments(600)) == tuple(range(600))
    assert relay.take(ROUTE) == [b"batch/calls"] * 3
    assert client.gather(*increments(0)) == ()


def test_an_async_function_is_refused(client: Client) -> None:
    async def put(d: Calls) -> None:
        d.put("c", 1)

    with pytest.raises(InvalidRequest, match="not async"):
        client.gather(put)  # type: ignore[arg-type]


def test_tenants_share_a_request(client: Client, relay: Relay, cluster: Cluster) -> None:
    other = cluster.new_tenant()
    own, foreign = client.gather(lambda d: d.get("a"), lambda d: d.for_tenant(other).get("a"))
    assert (bool(own), foreign, relay.take(rb"POST (\S+)")) == (True, None, [b"/v1/batch/calls"])


def test_threads_gather_apart(client: Client) -> None:
    def gather(thread: int) -> tuple[int, ...]:
        return client.gather(*(partial(Calls.increment, key=f"{thread}/{i}", delta=thread) for i in range(5)))

    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(gather, range(8))) == [(thread,) * 5 for thread in range(8)]


def test_interruption_ends_all_functions_and_leaves_the_client_whole(client: Client, relay: Relay) -> None:
    def interrupt(_: Calls) -> Call[None]:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        client.gather(lambda d: d.put("c", 1), interrupt, lambda d: d.put("d", 1))
    assert list(client.keys()) == ["a", "b", "large"]
    assert relay.take(ROUTE) == [b"keys"]


def test_calls_leave_a_connection_that_has_gone_silent(client: Client, relay: Relay) -> None:
    client.get("a")
    relay.forgotten |= relay.connections
    assert client.gather(*increments(3)) == (0, 1, 2)
