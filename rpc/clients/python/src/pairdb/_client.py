"""The two clients. Each binds the same operations to its driver, with their signatures and docstrings."""

import inspect
import os
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Iterable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager
from copy import copy
from functools import partial
from types import GenericAlias
from typing import Any, Concatenate, ParamSpec, TypeVar, cast, get_args, overload

from . import (
    _aggregate,
    _batches,
    _change,
    _commit,
    _indexes,
    _keys,
    _lease,
    _listing,
    _query,
    _tenants,
    _transact,
    _watch,
    _watch_tenants,
)
from ._addresses import TLS, Address, File
from ._arguments import check
from ._blocking_driver import BlockingDriver, run
from ._blocking_gather import Call, Listing, Round
from ._codec import Codec
from ._coordinators import Coordinators
from ._driver import Driver, T
from ._entry import Duration, Entry, seconds
from ._help import describe, internal, name_methods, result_of
from ._lease import AsyncLease
from ._patch import Deltas, Edits, PatchMethod, Removals, Sums
from ._pool import Pool
from ._session import Consistency, Session
from ._tokens import Token, Tokens
from ._transact import AsyncTransaction
from ._watch import Mirror
from ._where import Where

P = ParamSpec("P")
U = TypeVar("U")
A = TypeVar("A")
B = TypeVar("B")
C = TypeVar("C")
D = TypeVar("D")
E = TypeVar("E")
F = TypeVar("F")
_Call = Callable[["Calls"], Call[T]]
Self = TypeVar("Self", bound="_Base")


class _Base:
    def _driver(self) -> type[Driver]:
        return BlockingDriver

    def __init__(
        self,
        addresses: str | Sequence[str] | None = None,
        *,
        tenant: str | None = None,
        token: Token | None = None,
        ca: File | None = None,
        cert: File | None = None,
        key: File | None = None,
        timeout: Duration = 10,
        consistency: Consistency | None = None,
        idempotent: bool = True,
        codec: Codec | None = None,
    ) -> None:
        """Create a client. Connections are opened when they are needed.

        Args:
            addresses: The HTTP addresses of the coordinators, as HOST:PORT or URLs, in a list or separated by commas.
                Without them, the client reads COORDINATOR_HTTP_ADDR (by default 127.0.0.1:50080), and takes its
                defaults from COORDINATOR_TENANT, COORDINATOR_TOKEN and COORDINATOR_CA.
                Each IP address of a name counts as a coordinator.
            tenant: The owner of the keys and leases. The default is "default".
            token: A bearer token, or a function that returns one. The function runs in another thread. It is called
                again after half of the token's life, when a coordinator rejects the token, and when it has failed.
                AsyncClient also takes a coroutine function, which runs in the event loop.
            ca: A PEM file or text with the authorities to trust instead of the system's. `ca` and `cert` imply TLS.
            cert: A PEM file with the client's certificate.
            key: A PEM file with the key of `cert`, unless that file includes the key.
            timeout: The default for the total time of an operation, with all its retries.
            consistency: The level of plain reads and writes. The default is the coordinator's.
            idempotent: Whether writes get automatic idempotency keys. Without a key, a write in doubt is not retried.
            codec: Encodes all values but bytes, and serves `Entry.decode`.
        """
        if addresses is None:
            addresses = os.environ.get("COORDINATOR_HTTP_ADDR", "127.0.0.1:50080")
            tenant = os.environ.get("COORDINATOR_TENANT") if tenant is None else tenant
            token = os.environ.get("COORDINATOR_TOKEN") if token is None else token
            ca = os.environ.get("COORDINATOR_CA") if ca is None else ca
        check({"addresses": addresses, "tenant": tenant, "token": token, "ca": ca, "cert": cert}.items())
        check({"consistency": consistency, "idempotent": idempotent}.items())
        tls, timeout, codec = TLS(ca, cert, key), seconds("timeout", timeout), codec or Codec()
        listed = addresses.split(",") if isinstance(addresses, str) else addresses
        coordinators = Coordinators([Address(text.strip(), tls.given) for text in listed])
        pool = Pool(self._driver(), coordinators, tls, Tokens(token, timeout))
        self._session = Session(pool, tenant, timeout, consistency, idempotent is not False, codec)

    def for_tenant(self: Self, tenant_id: str) -> Self:
        """Return a handle: a client for another tenant with the same connections, token and options.

        Making a handle sends nothing, and a handle need not be closed. Under asyncio, concurrent calls of all handles
        share requests.
        """
        check([("tenant_id", tenant_id)])
        handle = copy(self)
        handle._session = self._session.for_tenant(tenant_id)
        return handle


_Operation = Callable[Concatenate[Session, P], T]
_Method = Callable[Concatenate[_Base, P], T]


def _method(operation: _Operation[P, T]) -> _Method[P, T]:
    return _adapted(operation, lambda result: result, result_of(operation))


def _adapted(operation: _Operation[P, T], adapt: Callable[[T], U], result: object) -> _Method[P, U]:
    """Turn an operation into a method that checks its arguments, and adapts its result to the type `result`."""
    names = list(inspect.signature(operation).parameters)[1:]
    on_fields = "where" in names

    def method(self: _Base, /, *args: P.args, **kwargs: P.kwargs) -> U:
        check([*zip(names, args, strict=False), *kwargs.items()], on_fields)
        return adapt(operation(self._session, *args, **kwargs))

    return describe(method, operation, result)


def _awaiting(operation: _Operation[P, Coroutine[Any, Any, T]]) -> _Method[P, Coroutine[Any, Any, T]]:
    """Like _method, but a coroutine function, which frameworks and mocks recognise."""
    checked = _method(operation)

    async def method(self: _Base, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await checked(self, *args, **kwargs)

    return describe(method, operation, result_of(operation))


def _async_entering(operation: _Operation[P, T]) -> _Method[P, T]:
    """Like _method, for an asynccontextmanager, whose own signature claims that it returns an iterator."""
    entered = get_args(result_of(operation))
    return _adapted(operation, lambda manager: manager, GenericAlias(AbstractAsyncContextManager, entered))


@name_methods
class AsyncClient(_Base):
    """A client for asyncio, whose concurrent calls share requests. Use it with `async with`, or call `close`.

    Cancellation propagates, and releases the connection. A cancelled write is in doubt: to learn its outcome,
    repeat the write with the `idempotency_key` that you gave it.
    """

    def _driver(self) -> type[Driver]:
        from ._asyncio_driver import AsyncioDriver  # Importing aiohttp is slow.

        return AsyncioDriver

    get = _awaiting(_keys.get)
    put = _awaiting(_keys.put)
    delete = _awaiting(_keys.delete)
    increment = _awaiting(_commit.increment)
    patch = cast(PatchMethod[Coroutine[Any, Any, Sums], Coroutine[Any, Any, Entry]], _awaiting(_commit.patch))
    update = _awaiting(_transact.update)
    get_many = _awaiting(_batches.get_many)
    put_many = _awaiting(_batches.put_many)
    delete_many = _awaiting(_batches.delete_many)
    delete_range = _awaiting(_batches.delete_range)
    commit = _awaiting(_commit.commit)
    transact = _awaiting(_transact.transact)
    range = _method(_listing.range_)
    keys = _method(_listing.keys)
    stats = _method(_listing.stats)
    stat = _awaiting(_listing.stat)
    query = _method(_query.query)
    query_page = _awaiting(_query.query_page)
    count = _awaiting(_aggregate.count)
    count_by = _awaiting(_aggregate.count_by)
    aggregate = _awaiting(_aggregate.aggregate)
    patch_where = _awaiting(_change.patch_where)
    delete_where = _awaiting(_change.delete_where)
    watch = _method(_watch.watch)
    watch_tenants = _method(_watch_tenants.watch_tenants)
    mirror = _async_entering(_watch.mirror)
    lease = _async_entering(_lease.lease)
    lease_holder = _awaiting(_lease.lease_holder)
    follow_lease = _method(_lease.follow_lease)
    create_tenant = _awaiting(_tenants.create_tenant)
    get_tenant = _awaiting(_tenants.get_tenant)
    get_tenant_limits = _awaiting(_tenants.get_tenant_limits)
    set_tenant_limits = _awaiting(_tenants.set_tenant_limits)
    delete_tenant = _awaiting(_tenants.delete_tenant)
    list_tenants = _method(_tenants.list_tenants)
    create_index = _awaiting(_indexes.create_index)
    list_indexes = _awaiting(_indexes.list_indexes)
    delete_index = _awaiting(_indexes.delete_index)
    close = _awaiting(Session.close)

    async def __aenter__(self: Self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def _blocking(operation: _Operation[P, Coroutine[Any, Any, T]]) -> _Method[P, T]:
    return _adapted(operation, run, result_of(operation))


def _iterating(operation: _Operation[P, AsyncGenerator[T, None]]) -> _Method[P, Generator[T, None, None]]:
    item, _ = get_args(result_of(operation))
    return _adapted(operation, _iterate, GenericAlias(Generator, (item, None, None)))


def _iterate(items: AsyncGenerator[T, None]) -> Generator[T, None, None]:
    try:
        while True:
            yield run(items.__anext__())
    except StopAsyncIteration:
        return
    finally:
        run(items.aclose())


def _entering(
    operation: _Operation[P, AbstractAsyncContextManager[T]], kind: type[U], convert: Callable[[T], U]
) -> _Method[P, AbstractContextManager[U]]:
    checked = _method(operation)

    @contextmanager
    def method(self: _Base, /, *args: P.args, **kwargs: P.kwargs) -> Iterator[U]:
        manager = checked(self, *args, **kwargs)
        entered = run(manager.__aenter__())
        try:
            yield convert(entered)
        except BaseException as error:
            run(manager.__aexit__(type(error), error, error.__traceback__))
            raise
        run(manager.__aexit__(None, None, None))

    return describe(method, operation, GenericAlias(AbstractContextManager, (kind,)))


class Transaction:
    """One run of the function of `transact`. Do not use it after the function has returned."""

    @internal
    def __init__(self, tx: AsyncTransaction) -> None:
        self._tx = tx

    def get(self, key: str) -> Entry | None:
        """Return the entry of a key, or None. The result includes the changes of this transaction."""
        return run(self._tx.get(key))

    def get_many(self, keys: Iterable[str]) -> dict[str, Entry]:
        """Return the entries of those keys that have a value, as `get` of each would, but with one request.

        Values beyond the 4 MiB of one response are fetched separately. A transaction has at most 2,500 keys.
        """
        return run(self._tx.get_many(keys))

    def range(
        self, prefix: str = "", *, start: str = "", end: str = "", reverse: bool = False, limit: int | None = None
    ) -> list[Entry]:
        """Return the entries of a Range, including the changes of this transaction.

        The transaction commits only if no key has entered, left or changed in the listed part of the range.
        Values beyond the 4 MiB of one response are fetched separately. If they have changed by then in three runs,
        `transact` raises InvalidRequest.
        """
        return run(self._tx.range(prefix, start=start, end=end, reverse=reverse, limit=limit))

    def require_lease(self, name: str, token: int) -> None:
        """Commit only while the lease has this fencing token. Otherwise this call and `transact` raise LeaseLost."""
        run(self._tx.require_lease(name, token))

    def put(self, key: str, value: object, *, ttl: Duration | None = None) -> None:
        """Write a value at the commit. Without `ttl`, a key that the transaction has used keeps its expiry time."""
        self._tx.put(key, value, ttl=ttl)

    def delete(self, key: str) -> None:
        """Delete a key at the commit."""
        self._tx.delete(key)

    def increment(
        self,
        key: str,
        delta: int = 1,
        *,
        initial: int = 0,
        min: int | None = None,
        max: int | None = None,
        ttl: Duration | None = None,
    ) -> None:
        """Add to a number at the commit. The key is not read, so its other writers cause no conflict.

        If the increment fails, `transact` raises OutOfBounds or NotANumber, and changes nothing.
        The sum is unknown until the commit, so a later `get` or `range` of the key raises InvalidRequest.
        """
        self._tx.increment(key, delta, initial=initial, min=min, max=max, ttl=ttl)

    def patch(
        self,
        key: str,
        *,
        where: Where | None = None,
        set: Edits | None = None,
        remove: Removals | None = None,
        add: Deltas | None = None,
        append: Edits | None = None,
        initial: Edits | None = None,
    ) -> None:
        """Change some fields of a JSON object at the commit. The key is not read, so other writers cause no conflict.

        If the patch fails, `transact` raises what the client's `patch` would, changes nothing, and makes no other run.
        The new value is unknown until the commit, so a later `get` or `range` of the key raises InvalidRequest.
        """
        self._tx.patch(key, where=where, set=set, remove=remove, add=add, append=append, initial=initial)


class Lease:
    """A lease that this process holds, and renews in the background. It is safe for threads.

    Attributes:
        name: The name of the lease.
        holder: The name under which this process holds the lease.
        token: The fencing token. Send it with all that the lease protects, and let the receiver reject lower tokens.
    """

    @internal
    def __init__(self, lease: AsyncLease) -> None:
        self._lease = lease
        self.name = lease.name
        self.holder = lease.holder
        self.token = lease.token

    @property
    def lost(self) -> bool:
        """Whether the lease has ended. This reads the clock, so it is right even just after a pause of the process."""
        return self._lease.lost

    def check(self) -> None:
        """Raise LeaseLost if the lease has ended."""
        self._lease.check()

    def wait_lost(self, timeout: Duration | None = None) -> bool:
        """Wait until the lease has ended, or at most for `timeout`, and return `lost`."""
        return run(self._lease.wait_lost(timeout))


def _gathered(operation: _Operation[P, Coroutine[Any, Any, T]]) -> _Method[P, Call[T]]:
    return _adapted(operation, Call, GenericAlias(Call, result_of(operation)))


def _listed(operation: _Operation[P, AsyncGenerator[T, None]]) -> _Method[P, Call[list[T]]]:
    async def collect(items: AsyncGenerator[T, None]) -> list[T]:
        return [item async for item in items]

    item, _ = get_args(result_of(operation))
    return _adapted(operation, lambda items: Listing(collect(items)), GenericAlias(Call, GenericAlias(list, item)))


@name_methods
class Calls(_Base):
    """The argument of a function of `Client.gather`. Its methods are those of the client, but return a Call."""

    @internal
    def __init__(self, session: Session) -> None:
        self._session = session

    get = _gathered(_keys.get)
    put = _gathered(_keys.put)
    delete = _gathered(_keys.delete)
    increment = _gathered(_commit.increment)
    patch = cast(PatchMethod[Call[Sums], Call[Entry]], _gathered(_commit.patch))
    get_many = _gathered(_batches.get_many)
    commit = _gathered(_commit.commit)
    range = _listed(_listing.range_)
    keys = _listed(_listing.keys)
    stats = _listed(_listing.stats)
    stat = _gathered(_listing.stat)
    query = _listed(_query.query)
    query_page = _gathered(_query.query_page)
    count = _gathered(_aggregate.count)
    count_by = _gathered(_aggregate.count_by)
    aggregate = _gathered(_aggregate.aggregate)


@name_methods
class Client(_Base):
    """A blocking client, safe for threads. Use it with `with`, or call `close`.

    It keeps working after a fork, but its watches, leases and mirrors do not. A function for `token` runs in another
    thread. If a time limit strikes just as a lease's block begins or ends, the lease may stay taken until Python has
    collected the exception, and then for its TTL.
    """

    get = _blocking(_keys.get)
    put = _blocking(_keys.put)
    delete = _blocking(_keys.delete)
    increment = _blocking(_commit.increment)
    patch = cast(PatchMethod[Sums, Entry], _blocking(_commit.patch))
    update = _blocking(_transact.update)
    get_many = _blocking(_batches.get_many)
    put_many = _blocking(_batches.put_many)
    delete_many = _blocking(_batches.delete_many)
    delete_range = _blocking(_batches.delete_range)
    commit = _blocking(_commit.commit)
    range = _iterating(_listing.range_)
    keys = _iterating(_listing.keys)
    stats = _iterating(_listing.stats)
    stat = _blocking(_listing.stat)
    query = _iterating(_query.query)
    query_page = _blocking(_query.query_page)
    count = _blocking(_aggregate.count)
    count_by = _blocking(_aggregate.count_by)
    aggregate = _blocking(_aggregate.aggregate)
    patch_where = _blocking(_change.patch_where)
    delete_where = _blocking(_change.delete_where)
    watch = _iterating(_watch.watch)
    watch_tenants = _iterating(_watch_tenants.watch_tenants)
    mirror = _entering(_watch.mirror, Mirror, lambda mirror: mirror)
    lease = _entering(_lease.lease, Lease, Lease)
    lease_holder = _blocking(_lease.lease_holder)
    follow_lease = _iterating(_lease.follow_lease)
    create_tenant = _blocking(_tenants.create_tenant)
    get_tenant = _blocking(_tenants.get_tenant)
    get_tenant_limits = _blocking(_tenants.get_tenant_limits)
    set_tenant_limits = _blocking(_tenants.set_tenant_limits)
    delete_tenant = _blocking(_tenants.delete_tenant)
    list_tenants = _iterating(_tenants.list_tenants)
    create_index = _blocking(_indexes.create_index)
    list_indexes = _blocking(_indexes.list_indexes)
    delete_index = _blocking(_indexes.delete_index)
    close = _blocking(Session.close)

    def transact(
        self, function: Callable[[Transaction], T], *, idempotent: bool | None = None, timeout: Duration | None = None
    ) -> T:
        async def call(tx: AsyncTransaction) -> T:
            return await self._session.driver.resolve(function(Transaction(tx)), tx._due)

        check([("function", function), ("idempotent", idempotent)])
        return run(_transact.transact(self._session, call, idempotent=idempotent, timeout=timeout))

    transact.__doc__ = _transact.transact.__doc__

    @overload
    def gather(self, a: _Call[A], /) -> tuple[A]: ...
    @overload
    def gather(self, a: _Call[A], b: _Call[B], /) -> tuple[A, B]: ...
    @overload
    def gather(self, a: _Call[A], b: _Call[B], c: _Call[C], /) -> tuple[A, B, C]: ...
    @overload
    def gather(self, a: _Call[A], b: _Call[B], c: _Call[C], d: _Call[D], /) -> tuple[A, B, C, D]: ...
    @overload
    def gather(self, a: _Call[A], b: _Call[B], c: _Call[C], d: _Call[D], e: _Call[E], /) -> tuple[A, B, C, D, E]: ...
    @overload
    def gather(
        self, a: _Call[A], b: _Call[B], c: _Call[C], d: _Call[D], e: _Call[E], f: _Call[F], /
    ) -> tuple[A, B, C, D, E, F]: ...
    @overload
    def gather(
        self,
        a: _Call[T],
        b: _Call[T],
        c: _Call[T],
        d: _Call[T],
        e: _Call[T],
        f: _Call[T],
        g: _Call[T],
        /,
        *more: _Call[T],
    ) -> tuple[T, ...]: ...
    def gather(self, *functions: _Call[Any]) -> tuple[Any, ...]:
        """Send the call that each function returns in one request, and return the results in order.

            user, page = db.gather(lambda d: d.get("user/ada"), lambda d: d.query_page("post/", {"author": "ada"}))

        The result of an iterator is a list. Calls on single keys, commits, and the first page of a listing or query
        with a `limit` of up to 128 can share a request, and so can their retries. Other calls follow one after
        another, while all timeouts run.

        The calls are no transaction, and have no order. If some fail, the others still run, and `gather` raises the
        first error. Its outcome becomes "in_doubt" if another write has had a different one. If a function raises an
        exception, no call of a `d` is sent.
        """
        check(("gathered", function) for function in functions)
        session = copy(self._session)
        session.gatherer = shared = Round(session.driver, session.local.route)
        calls = Calls(session)
        return shared.run(partial(function, calls) for function in functions)

    def __enter__(self: Self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
