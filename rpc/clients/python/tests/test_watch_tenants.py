from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from typing import Any

import pytest
from conftest import Connect, Relay, eventually, failure

import pairdb
from pairdb import Client, TenantUpdate

LARGE = bytes(2**21 + 1)  # too large for the event of a single tenant's watch

Updates = Iterator[TenantUpdate]
Watch = Callable[..., Updates]


class Shops:
    """The tenants of one test."""

    def __init__(self, admin: Client, family: str) -> None:
        self.admin = admin
        self.pattern = f"{family}-*"
        self._family = family

    def id(self, name: str) -> str:
        return f"{self._family}-{name}"

    def create(self, name: str, **values: object) -> Client:
        self.admin.create_tenant(self.id(name))
        self[name].put_many(values)
        return self[name]

    def __getitem__(self, name: str) -> Client:
        return self.admin.for_tenant(self.id(name))


@pytest.fixture
def shops(blocking: Client, tenant: str) -> Shops:
    return Shops(blocking, tenant)


@pytest.fixture
def watch(connect: Connect, relay: Relay, shops: Shops) -> Iterator[Watch]:
    """Starts watches of the test's tenants, through the relay."""
    db = connect(relay.address)
    with ExitStack() as stack:
        yield lambda **options: stack.enter_context(closing(db.watch_tenants(tenants=shops.pattern, **options)))


def until(updates: Updates, last: Callable[[TenantUpdate], object]) -> list[TenantUpdate]:
    taken = [next(updates)]
    while not last(taken[-1]):
        taken.append(next(updates))
    return taken


def listings(updates: Updates, tenants: int) -> list[TenantUpdate]:
    """Return the updates until a number of tenants are past their listing."""
    taken: list[TenantUpdate] = []
    while len({update.tenant for update in taken if update.resume_token and not update.resync}) < tenants:
        taken.append(next(updates))
    return taken


def values(updates: list[TenantUpdate]) -> dict[str, bytes | None]:
    changes = [change for update in updates for change in update.changes]
    return {change.key: change.entry.value if change.entry else None for change in changes}


def has(key: str) -> Callable[[TenantUpdate], bool]:
    return lambda update: key in values([update])


def tokens(updates: list[TenantUpdate]) -> dict[str, str]:
    return {update.tenant: update.resume_token for update in updates if update.resume_token}


def without_route(data: bytes) -> bytes:
    return data.replace(b"POST /v1/watch ", b"POST /v1/unknown ")


def test_listing_begins_with_a_reset_and_keeps_to_the_prefix(watch: Watch, shops: Shops) -> None:
    shop = shops.create("a", job="1", other="2")
    first, *rest = listings(watch(prefix="job"), 1)
    assert first == TenantUpdate(shops.id("a"), [], reset=True, resync=True, resume_token=first.resume_token)
    assert all(update.resume_token for update in [first, *rest])
    assert not any(update.reset for update in rest)
    assert {change.entry for update in rest for change in update.changes} == {shop.get("job")}


def test_new_tenant_joins(watch: Watch, shops: Shops) -> None:
    shops.create("a")
    updates = watch()
    listings(updates, 1)
    shops.create("b", k="new")
    joined = [update for update in until(updates, has("k")) if update.tenant == shops.id("b")]
    assert (joined[0].reset, values(joined)) == (True, {"k": b"new"})


def test_tokens_resume_only_their_tenants(watch: Watch, shops: Shops) -> None:
    shop = shops.create("a", k="old")
    kept = tokens(listings(watch(), 1))
    shop.delete("k")
    shops.create("b")

    given = kept.copy()
    updates = watch(resume_tokens=given)
    seen = listings(updates, 2)
    while values(seen).get("k", b"old"):
        seen.append(next(updates))
    assert {update.tenant for update in seen if update.reset} == {shops.id("b")}
    assert given == kept


def test_broken_connection_resumes_without_a_listing(watch: Watch, shops: Shops, relay: Relay) -> None:
    shop = shops.create("a")
    updates = watch()
    listings(updates, 1)
    relay.cut()
    shop.put("k", "v")
    assert not any(update.resync for update in until(updates, has("k")))


@pytest.mark.parametrize("connection", ["open", "broken"])
def test_deletion_precedes_the_successor(watch: Watch, shops: Shops, relay: Relay, connection: str) -> None:
    shops.create("a")
    updates = watch()
    listings(updates, 1)
    if connection == "broken":
        relay.cut()
    shops.admin.delete_tenant(shops.id("a"))
    shops.create("a", k="successor")

    *before, deletion = until(updates, lambda update: update.tenant_deleted)
    assert (values(before), deletion) == ({}, TenantUpdate(shops.id("a"), tenant_deleted=True))
    assert until(updates, lambda update: not update.error)[-1].reset
    assert values(until(updates, has("k"))) == {"k": b"successor"}


def test_deleted_tenants_token_is_forgotten(watch: Watch, shops: Shops, relay: Relay) -> None:
    shops.create("a")
    updates = watch()
    listings(updates, 1)
    shops.admin.delete_tenant(shops.id("a"))
    until(updates, lambda update: update.tenant_deleted)
    relay.cut()
    shops.create("b")
    assert next(updates).tenant == shops.id("b")
    assert relay.take(rb'"resume_tokens":(.*?})') == [b"{}", b"{}"]


def test_shards_divide_the_tenants(shops: Shops, connect: Connect) -> None:
    names = [str(number) for number in range(6)]
    for name in names:
        shops.create(name)
    seen: list[tuple[str, int]] = []
    db = connect()

    def follow(shard: int) -> None:
        for update in db.watch_tenants(tenants=shops.pattern, shard=shard, shards=2):
            if update.reset:
                seen.append((update.tenant, shard))

    with ThreadPoolExecutor() as pool, closing(db):
        for shard in range(2):
            pool.submit(follow, shard)
        eventually(lambda: len(dict(seen)) == len(names))
    assert sorted(tenant for tenant, _ in set(seen)) == [shops.id(name) for name in names]


def test_shard_is_sent(watch: Watch, relay: Relay) -> None:
    relay.requests = without_route
    failure(next, watch(shard=2, shards=3))
    assert relay.take(rb'"shards?":\d') == [b'"shard":2', b'"shards":3']


def test_listing_has_a_large_value_that_keeps_changing(watch: Watch, shops: Shops, relay: Relay) -> None:
    shop = shops.create("a", k=LARGE)

    def overwrite_before_a_read(data: bytes) -> bytes:
        if data.startswith(b"GET "):
            shop.put("k", LARGE)
        return data

    relay.requests = overwrite_before_a_read
    assert values(listings(watch(), 1)) == {"k": LARGE}


def test_largest_value_is_delivered(watch: Watch, shops: Shops) -> None:
    shop = shops.create("a")
    updates = watch()
    listings(updates, 1)
    largest = bytes(10 << 20)
    shop.put("k", largest)
    assert values(until(updates, has("k"))) == {"k": largest}


def test_large_values_arrive_at_the_byte_rate(watch: Watch, shops: Shops) -> None:
    shops.create("a", first=LARGE, second=LARGE)
    shops.admin.set_tenant_limits(shops.id("a"), bytes_per_second=3 << 20)
    assert values(listings(watch(), 1)) == {"first": LARGE, "second": LARGE}


def test_tenants_error_does_not_end_the_watch(connect: Connect, shops: Shops) -> None:
    shops.create("a")
    db = connect()
    with closing(db.watch_tenants(tenants=shops.pattern)) as updates:
        token = tokens(listings(updates, 1))[shops.id("a")]

    # A token of a tenant that the cluster has never had is no deletion.
    with closing(db.watch_tenants(tenants=shops.pattern, resume_tokens={shops.id("never"): token})) as updates:
        notice = until(updates, lambda update: update.tenant == shops.id("never"))[-1]
        assert isinstance(notice.error, pairdb.PairDBError)
        assert notice == TenantUpdate(shops.id("never"), error=notice.error)
        shops["a"].put("k", "v")
        until(updates, has("k"))


@pytest.mark.parametrize(
    ("options", "named"),
    [
        ({"tenants": None}, "tenants"),
        ({"tenants": "a*b*"}, "tenants"),
        ({"shard": -1}, "shard"),
        ({"shard": 2, "shards": 2}, "shard"),
        ({"shards": 0}, "shards"),
        ({"resume_tokens": "token"}, "resume_tokens"),
        ({"resume_tokens": {"default": None}}, "resume_tokens"),
        ({"resume_tokens": {"default": "?"}}, "token"),
    ],
)
def test_bad_argument_is_named(db: Client, options: dict[str, Any], named: str) -> None:
    with pytest.raises(pairdb.InvalidRequest, match=named):
        next(db.watch_tenants(**options))


def test_closing_the_handle_ends_a_blocked_iteration(connect: Connect, relay: Relay, shops: Shops) -> None:
    handle = connect(relay.address).for_tenant("default")
    with ThreadPoolExecutor() as pool, closing(handle):
        waiter = pool.submit(next, handle.watch_tenants(tenants=shops.pattern))
        eventually(lambda: b"/v1/watch" in relay.sent)
    assert isinstance(waiter.exception(), pairdb.ClientClosed)


def test_resumed_tenant_is_listed_again_only_if_asked(shops: Shops, watch: Watch) -> None:
    shops.create("a", k="1")
    unfinished = tokens([next(watch())])
    with pytest.raises(pairdb.ChangesMissed, match=shops.id("a")):
        next(watch(resume_tokens=unfinished))
    assert next(watch(resume_tokens=unfinished, relist=True)).reset
