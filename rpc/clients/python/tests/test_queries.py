"""Queries and indexes."""

import asyncio
import json
import re
from collections.abc import Iterable
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest
from conftest import Connect, Relay, failure

from pairdb import AsyncClient, Client, Entry, IndexBuilding, IndexNotFound, InvalidRequest, op
from pairdb._errors import error_for
from pairdb.testing import Cluster

ROUTE = rb" /v1/tenants/[^/]+/([\w/]+)"
ORDERS = {f"order/{i:02}": {"status": "paid" if i % 2 else "open", "placed": i} for i in range(50)}
OPEN = {"status": "open"}


@pytest.fixture
def orders(blocking: Client) -> None:
    blocking.put_many(ORDERS)
    blocking.create_index("order/", ["status", "placed"])


def placed(entries: Iterable[Entry]) -> list[int]:
    return [entry.json()["placed"] for entry in entries]


def shorten_pages(request: bytes) -> bytes:
    """Lower a limit of two digits to 3, and keep the length of the body."""
    return re.sub(rb'"limit":\d\d\b', b'"limit": 3', request)


def shorten_counts(request: bytes) -> bytes:
    """Make a count of more than 3 keys a long one."""
    return request.replace(b'"limit":1000', b'"limit":   3')


@pytest.mark.usefixtures("orders")
def test_results_are_ordered_and_have_versions(db: Client) -> None:
    assert placed(db.query("order/", OPEN, order_by=["placed"])) == list(range(0, 50, 2))
    for order in db.query("order/", OPEN, order_by="placed", reverse=True, limit=2):
        db.put(order.key, order.json() | {"status": "packed"}, if_version=order.version)
    assert placed(db.query("order/", {"status": "packed"}, order_by="placed")) == [46, 48]
    assert db.count("order/", {"status": op({"in": {"open", "packed"}}), "placed": op({">=": 40})}) == 5
    assert list(db.query("order/", OPEN, limit=0)) == []
    assert db.query_page("order/", {"status": "lost"}) == ([], None)


@pytest.mark.usefixtures("orders")
def test_page_is_one_request(connect: Connect, relay: Relay) -> None:
    db = connect(relay.address)
    first, cursor = db.query_page("order/", OPEN, order_by="placed", limit=20)
    assert len(relay.take(ROUTE)) == 1
    last, cursor = db.query_page("order/", OPEN, order_by="placed", limit=20, cursor=cursor)
    assert (placed(first), placed(last), cursor) == (list(range(0, 40, 2)), list(range(40, 50, 2)), None)


def test_page_fails_at_its_deadline(blocking: Client, connect: Connect, relay: Relay) -> None:
    blocking.put_many(ORDERS)
    relay.requests = lambda data: b"" if b"whole" in data else data
    error = failure(connect(relay.address).query_page, "order/", scan=True, limit=20, timeout=0.2)
    assert error.temporary


def test_long_count_begins_again_as_one_request(blocking: Client, connect: Connect, relay: Relay) -> None:
    blocking.put_many(ORDERS)
    db = connect(relay.address)
    assert (db.count("order/", OPEN, scan=True), len(relay.take(ROUTE))) == (25, 1)
    relay.requests = shorten_counts
    assert (db.count("order/", OPEN, scan=True), len(relay.take(ROUTE))) == (25, 2)


@pytest.mark.parametrize(
    ("value", "equal", "near"),
    [
        (2**53 + 1, "9007199254740993", "9007199254740992"),
        (Decimal("0.10000000000000000001"), "0.10000000000000000001", "0.1"),
        (Decimal("1E+3"), "1000", '"1000"'),
        (True, "true", "1"),
        (op({"=": None}), "null", "0"),
        (UUID(int=10), '"00000000-0000-0000-0000-00000000000a"', "10"),
        (date(2026, 5, 1), '"2026-05-01"', '"2026-05-02"'),
        (datetime(2026, 5, 1, 2, tzinfo=timezone(timedelta(hours=2))), '"2026-05-01T00:00:00Z"', '"2026-05-02"'),
    ],
)
def test_native_values_compare_exactly(blocking: Client, value: object, equal: str, near: str) -> None:
    blocking.put_many({"equal": f'{{"v":{equal}}}', "near": f'{{"v":{near}}}'})
    assert [entry.key for entry in blocking.query("", {"v": value}, scan=True)] == ["equal"]


@pytest.mark.parametrize("value", [float("nan"), Decimal("Inf"), datetime(2026, 5, 1), b"a", [1], {1: 1}, "\ud800"])
def test_unclear_values_are_refused_by_their_field(value: object) -> None:
    for condition in (value, op({"<": value}), op({"in": [value]})):
        with pytest.raises(InvalidRequest, match="owner"):
            Client("127.0.0.1:1").count("order/", {"owner": condition})


@pytest.mark.parametrize("sent", ['{">": ""}', '{"_operands": {">": ""}}', "null", '["secret"]'])
def test_json_from_a_request_cannot_be_an_operator(connect: Connect, relay: Relay, sent: str) -> None:
    error = failure(connect(relay.address).count, "user/", {"token": json.loads(sent)}, scan=True)
    assert isinstance(error, InvalidRequest)
    assert re.search(r"'token'.* op\(", str(error))
    assert not relay.take(ROUTE)


@pytest.mark.parametrize("given", [None, "open", [(">", "")]])
def test_op_takes_only_a_mapping(given: Any) -> None:
    with pytest.raises(InvalidRequest, match="want a mapping"):
        op(given)


def test_date_is_its_midnight(blocking: Client) -> None:
    def between(start: date, end: date) -> list[str]:
        return [entry.key for entry in blocking.query("", {"due": op({">=": start, "<": end})}, scan=True)]

    blocking.put_many({f"may-{day}": {"due": date(2026, 5, day)} for day in (1, 2, 3)})
    assert between(date(2026, 5, 1), date(2026, 5, 2)) == ["may-1"]
    midnight = datetime(2026, 5, 1, tzinfo=timezone.utc)
    assert between(midnight, midnight + timedelta(days=1)) == ["may-1"]


@pytest.mark.parametrize(
    "options", [{"limit": 0}, {"limit": -1}, {"limit": None}, {"where": ""}, {"order_by": ""}, {"order_by": {"a"}}]
)
def test_unclear_options_are_refused(options: dict[str, Any]) -> None:
    with pytest.raises(InvalidRequest, match=next(iter(options))):
        Client("127.0.0.1:1").query_page("order/", **options)


def test_index_is_created_listed_and_deleted(db: Client, tenant: str) -> None:
    for _ in range(2):
        assert db.create_index("order/", ["status"]).usable
    (index,) = [index for index in db.list_indexes() if index.tenants == tenant]
    assert (index.prefix, index.fields, len(index.nodes)) == ("order/", ("status",), 3)

    db.delete_index(index.prefix, index.fields, tenants=index.tenants)
    assert isinstance(failure(db.delete_index, "order/", ["status"]), IndexNotFound)
    with pytest.raises(IndexNotFound, match="coordinator index create"):
        db.count("order/", OPEN)


def test_creation_waits_until_the_index_is_usable(connect: Connect, relay: Relay) -> None:
    def building(response: bytes) -> bytes:
        return response if b"GET /v1/indexes" in relay.sent else response.replace(b'"usable":true', b'"usable":null')

    relay.responses = building
    assert connect(relay.address).create_index("order/", ["status"]).usable
    assert relay.take(rb"(\w+) /v1/indexes")[:2] == [b"POST", b"GET"]


def test_building_index_is_a_temporary_error() -> None:
    error = error_for("INDEX_BUILDING", "")
    assert (type(error), error.temporary) == (IndexBuilding, True)


def test_index_of_the_test_cluster_covers_new_tenants(cluster: Cluster) -> None:
    cluster.create_index("post/", ["tags[]"])
    with cluster.client(tenant=cluster.new_tenant()) as db:
        db.put("post/1", {"tags": ["go", "sql"]})
        assert db.count("post/", {"tags[]": "go"}) == 1


@pytest.mark.usefixtures("orders")
def test_short_queries_share_a_request(relay: Relay, tenant: str) -> None:
    async def main() -> None:
        async with AsyncClient(relay.address, tenant=tenant) as db:
            (page, _), _ = await asyncio.gather(db.query_page("order/", OPEN, order_by="placed", limit=2), db.get("a"))
            assert (placed(page), relay.take(ROUTE)) == ([0, 2], [b"batch/calls"])

    asyncio.run(main())


def test_groups_of_a_long_count_are_merged_and_sorted(blocking: Client, connect: Connect, relay: Relay) -> None:
    numbers = range(-40, 40)
    blocking.put_many({f"order/{copy}/{n}": f'{{"n":{n}{copy}}}' for n in numbers for copy in ("", ".0")})
    relay.requests = shorten_counts
    assert connect(relay.address).count_by("order/", ["n", "absent"], scan=True) == [([n, None], 2) for n in numbers]
    assert len(relay.take(ROUTE)) > 1


def test_value_of_a_group_finds_its_members(db: Client) -> None:
    db.put_many({"a": '{"n":0.10000000000000000001}', "b": '{"n":9007199254740993}'})
    groups = db.count_by("", ["n"], scan=True)
    assert groups == [([Decimal("0.10000000000000000001")], 1), ([9007199254740993], 1)]
    assert [[entry.key for entry in db.query("", {"n": n}, scan=True)] for (n,), _ in groups] == [["a"], ["b"]]


def test_too_many_groups_are_refused(blocking: Client, connect: Connect, relay: Relay) -> None:
    blocking.put_many({f"order/{i}": {"n": list(range(200 * i, 200 * i + 200))} for i in range(50)})
    relay.requests = shorten_counts
    db = connect(relay.address)
    assert len(db.count_by("order/", ["n[]"], scan=True)) == 10_000
    db.put("order/more", {"n": [-1]})
    assert "more than 10000 groups" in str(failure(db.count_by, "order/", ["n[]"], scan=True))


@pytest.mark.usefixtures("orders")
def test_count_needs_no_condition(db: Client) -> None:
    assert db.count("order/") == 50


def test_missing_index_ends_with_its_command(db: Client) -> None:
    assert re.search(r"coordinator index create .* status$", str(failure(db.count, "order/", OPEN)))


@pytest.mark.usefixtures("orders")
@pytest.mark.parametrize("offset", [10, 24, 25, 26])
def test_offset_skips_over_short_pages(connect: Connect, relay: Relay, offset: int) -> None:
    relay.requests = shorten_pages
    db = connect(relay.address)
    want = list(range(48, -1, -2))[offset:]
    assert placed(db.query("order/", OPEN, order_by="placed", reverse=True, offset=offset)) == want
    assert placed(db.query_page("order/", OPEN, order_by="placed", reverse=True, offset=offset)[0]) == want


@pytest.mark.parametrize("options", [{}, {"order_by": []}, {"scan": True, "cursor": "a"}, {"scan": True, "offset": -1}])
def test_unclear_offset_is_refused(options: dict[str, Any]) -> None:
    options = {"offset": 1, **options}
    with pytest.raises(InvalidRequest, match="offset"):
        Client("127.0.0.1:1").query_page("order/", **options)


@pytest.fixture
def articles(blocking: Client) -> None:
    blocking.create_index("article/", ["author", "placed"])
    blocking.create_index("article/", ["placed"])
    blocking.put_many({f"article/{i:03}": {"author": i % 250, "placed": i} for i in range(1000)})


@pytest.mark.usefixtures("articles")
def test_feed_of_200_authors_is_one_request(connect: Connect, relay: Relay) -> None:
    followed = {"author": op({"in": list(range(200))})}
    feed = connect(relay.address).query("article/", followed, order_by="placed", reverse=True, limit=20)
    assert (placed(feed), len(relay.take(ROUTE))) == (list(range(949, 929, -1)), 1)


@pytest.mark.usefixtures("articles")
def test_page_at_an_offset_receives_little_more_than_the_first(connect: Connect, relay: Relay) -> None:
    received = bytearray()

    def record(data: bytes) -> bytes:
        received.extend(data)
        return data

    relay.responses = record
    db = connect(relay.address)
    db.query_page("article/", order_by="placed", limit=20)
    first = len(received)
    page, _ = db.query_page("article/", order_by="placed", limit=20, offset=900)
    assert placed(page) == list(range(900, 920))
    assert len(received) - first <= 1.5 * first


def test_31_entries_take_one_request(blocking: Client, connect: Connect, relay: Relay) -> None:
    blocking.put_many({f"comment/{i}": {} for i in range(31)})
    db = connect(relay.address)
    for entries in (db.range("comment/"), db.query("comment/", scan=True)):
        assert (len(list(entries)), len(relay.take(ROUTE))) == (31, 1)


def test_empty_prefix_means_all_keys(db: Client) -> None:
    db.put("1", OPEN)
    db.create_index("", ["status"])
    assert [entry.key for entry in db.query("", OPEN)] == ["1"]
    assert len(db.query_page("", OPEN)[0]) == db.count("", OPEN) == db.count("") == 1
    assert db.count_by("", ["status"]) == [(["open"], 1)]
