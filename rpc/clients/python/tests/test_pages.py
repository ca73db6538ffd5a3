"""What a query does beyond its conditions: sorts, totals, referred entries, advice and aggregates."""

import pickle
from decimal import Decimal

import pytest
from conftest import Connect, Relay, failure
from test_queries import ROUTE

from pairdb import Aggregate, Client, NotANumber, QueryTooCostly, make_key

POSTS = {f"post/{i}": {"likes": i % 3, "title": f"t{i}", "author": ["ada", 7, "gone", None][i % 4]} for i in range(8)}


@pytest.fixture
def posts(blocking: Client) -> None:
    blocking.put_many({**POSTS, "user/ada": "Ada", make_key("user", 7): "Seven"})


@pytest.mark.usefixtures("posts")
def test_page_with_its_total_and_authors_is_one_request(connect: Connect, relay: Relay) -> None:
    page = connect(relay.address).query_page(
        "post/", order_by="title", limit=4, max_visited=100, count_up_to=50, include={"by": ["user/", "author"]}
    )
    authors = [entry.included["by"] for entry in page.entries]
    assert [author and author.text for author in authors] == ["Ada", "Seven", None, None]
    assert (page.total, page.index, page.advice, len(relay.take(ROUTE))) == (8, "", None, 1)
    assert page.visited >= 8


@pytest.mark.usefixtures("posts")
def test_page_is_a_pair_that_can_be_cached(blocking: Client) -> None:
    page = pickle.loads(pickle.dumps(blocking.query_page("post/", scan=True, limit=2, count_up_to=5)))
    entries, cursor = page
    assert (entries, cursor, page.total, entries[0].included) == (page.entries, page.cursor, 5, {})


@pytest.mark.usefixtures("posts")
def test_loop_sorts_in_mixed_directions_and_includes(db: Client) -> None:
    found = list(db.query("post/", order_by=["-likes", "title"], scan=True, include={"by": ["user/", "author"]}))
    assert "".join(entry.key[-1] for entry in found) == "25147036"
    assert found[1].included["by"] == db.get(make_key("user", 7))


@pytest.mark.usefixtures("posts")
def test_keys_name_the_candidates(db: Client) -> None:
    assert db.count("post/", {"likes": 0}, keys=iter(["post/0", "post/1", "post/absent"])) == 1
    assert db.query_page("post/", keys=[]) == ([], None)


@pytest.mark.usefixtures("posts")
def test_query_fails_beyond_max_visited(db: Client) -> None:
    assert isinstance(failure(db.count, "post/", {"likes": 0}, max_visited=3), QueryTooCostly)


def test_advice_is_logged_once(blocking: Client, tenant: str, caplog: pytest.LogCaptureFixture) -> None:
    blocking.create_index("m/", ["org"])
    blocking.put_many({f"m/{i}": {"org": 1, "user": i} for i in range(1200)}, idempotent=False)
    pages = [db.query_page("m/", {"org": 1, "user": 5}) for db in (blocking, blocking.for_tenant(tenant))]
    assert caplog.messages == [pages[1].advice]
    assert "coordinator index create" in caplog.text
    assert "org" in pages[0].index


def test_aggregate_is_exact(db: Client) -> None:
    db.put_many({"a": '{"c":"no","n":0.1,"m":0.10000000000000000001}', "b": '{"c":"no","n":0.2}', "c": '{"c":"se"}'})
    no, se = db.aggregate("", by=["c"], sum=["n"], min=["m"], max=["n"], scan=True)
    assert (no.values, no.count) == (["no"], 2)
    assert (no.sum["n"], no.max["n"]) == (Decimal("0.3"), Decimal("0.2"))
    assert no.min["m"] == Decimal("0.10000000000000000001")
    assert db.count("", {"m": no.min["m"]}, scan=True) == 1
    assert se == Aggregate(["se"], 1, {"n": 0}, {"m": None}, {"n": None})


def test_aggregate_without_groups_has_one_row(db: Client) -> None:
    assert db.aggregate("", sum=["n"], scan=True) == [Aggregate([], 0, {"n": 0}, {}, {})]
    assert db.aggregate("", scan=True) == [Aggregate([], 0, {}, {}, {})]
    assert db.aggregate("", by=["n"], scan=True) == []


def test_sum_of_text_names_its_key(db: Client) -> None:
    db.put("odd", {"n": "1"})
    with pytest.raises(NotANumber, match="odd"):
        db.aggregate("", sum=["n"], scan=True)
