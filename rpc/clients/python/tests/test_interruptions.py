"""A time limit raises an exception at any line of a call of the blocking client."""

import gc
import signal
import socket
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from pathlib import Path
from traceback import walk_stack
from types import FrameType
from typing import Any

import pytest
from conftest import Relay, Serve, eventually, failure, run_python, silent
from propcache import cached_property

import pairdb
from pairdb import Client, Transaction
from pairdb.testing import Cluster

# An interrupted call leaves its socket and its coroutines to the garbage collector.
pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore:coroutine .* was never awaited")

PACKAGE = str(Path(pairdb.__file__).parent)


class TimeLimit(TimeoutError, ValueError, IndexError, RuntimeError):
    """Belongs to the built-in classes that the client catches."""


@pytest.fixture(autouse=True)
def time_limit() -> Iterator[None]:
    """Lets SIGUSR1 raise TimeLimit, as Celery does for its soft limit."""

    def handle(*_: object) -> None:
        raise TimeLimit

    previous = signal.signal(signal.SIGUSR1, handle)
    gc.disable()  # Python drops an exception that strikes in the finalizer of an earlier call's garbage.
    yield
    gc.enable()
    signal.signal(signal.SIGUSR1, previous)
    gc.collect()


def interrupt_each_line(call: Callable[[], object]) -> Iterator[str]:
    """Repeat a call, and interrupt it at the first line of the client that is new. Yield each such line."""
    done: set[str] = set()
    struck: list[str] = []

    def trace(frame: FrameType, event: str, _: object) -> Any:
        if not frame.f_code.co_filename.startswith(PACKAGE):
            return None
        line = f"{frame.f_code.co_filename}:{frame.f_lineno}"
        if event == "line" and line not in done:
            done.add(line)
            struck.append(line)
            signal.raise_signal(signal.SIGUSR1)
        return trace

    while True:
        sys.settrace(trace)  # An exception of the trace function turns tracing off.
        try:
            call()
        except TimeLimit:
            pass
        else:
            assert not struck, "the call has dropped its interruption"
            assert len(done) > 100
            return
        finally:
            sys.settrace(None)
        yield struck.pop()


def assert_sends_at_once(db: Client, relay: Relay, calls: int) -> None:
    relay.requests = lambda _: b""
    relay.sent.clear()
    with ThreadPoolExecutor(calls) as threads:
        try:
            for number in range(calls):
                threads.submit(db.for_tenant(f"t{number}").get, "absent")
            eventually(lambda: all(b"/t%d/" % number in relay.sent for number in range(calls)))
        finally:
            db.close()
            relay.cut()


CALLS: dict[str, Callable[[Client], object]] = {
    "put": lambda db: db.put(pairdb.make_key("other", 1), {"a": 1}),
    "range": lambda db: list(db.range("other")),
}


@pytest.mark.parametrize("name", CALLS)
def test_call_leaves_the_client_whole(relay: Relay, tenant: str, name: str) -> None:
    with Client(relay.address, tenant=tenant) as db:
        db.put_many({"mine": "right", "other": "wrong"})
        for line in interrupt_each_line(lambda: CALLS[name](db)):
            entry = db.get("mine")
            assert entry, line
            assert entry.text == "right", line
        assert_sends_at_once(db, relay, 128)


def test_first_call_leaves_the_client_whole(cluster: Cluster, tenant: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The call looks up a host, asks for a token, and connects."""
    monkeypatch.setattr("pairdb._coordinators._WAIT_SECONDS", 0)
    address = cluster.addresses["http"].replace("127.0.0.1", "localhost")
    connect = partial(Client, address, tenant=tenant, token=lambda: "token")
    clients = [connect()]
    for line in interrupt_each_line(lambda: clients[0].get("k")):
        with clients.pop() as db:
            assert db.get("k") is None, line
        clients.append(connect())
    clients[0].close()


def test_transaction_gives_up_its_turn(cluster: Cluster, tenant: str, blocking: Client) -> None:
    runs = count()

    def overtaken(_: object) -> int:
        if next(runs) == 0:
            with ThreadPoolExecutor() as threads:  # Another thread is not traced.
                threads.submit(blocking.increment, "n").result()
        return 0

    with cluster.client(tenant=tenant) as db:
        for line in interrupt_each_line(lambda: db.update("n", overtaken)):
            assert not db._session.local.turns, line
            runs = count()


def test_lease_is_no_longer_renewed(blocking: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    names = count()
    monkeypatch.setattr("pairdb._lease._look", lambda *_: released())

    async def released() -> bool:
        """Skips the search for a missed grant, which would go on in the background."""
        return True

    def hold() -> None:
        with blocking.lease(f"l{next(names)}", ttl=600):
            pass

    for _ in interrupt_each_line(hold):
        pass
    gc.collect()
    eventually(lambda: "_keep" not in running_functions())


def running_functions() -> set[str]:
    """Return the names of the functions on the stacks of all threads."""
    return {frame.f_code.co_name for top in sys._current_frames().values() for frame, _ in walk_stack(top)}


def test_time_limit_ends_a_transaction_with_a_conflict(blocking: Client) -> None:
    limits = [signal.SIGUSR1]

    def order(tx: Transaction) -> None:
        tx.get("stock")
        tx.get("price")
        if limits:
            blocking.increment("stock")
            signal.raise_signal(limits.pop())
        tx.put("order", 1)

    with pytest.raises(TimeLimit):
        blocking.transact(order)
    assert blocking.get("order") is None


def test_time_limit_in_compiled_code_ends_a_transaction(blocking: Client) -> None:
    """Cython, which psycopg and lxml use too, puts its own frames between the interrupted one and the handler's."""
    limits = [signal.SIGUSR1]

    class Limit(int):
        strike = cached_property(partial(signal.pthread_kill, threading.get_ident()))

    def order(tx: Transaction) -> None:
        tx.get("stock")
        tx.get("price")
        if limits:
            blocking.increment("stock")
            assert Limit(limits.pop()).strike
        tx.put("order", 1)

    with pytest.raises(TimeLimit):
        blocking.transact(order)
    assert blocking.get("order") is None


def test_base_exception_ends_a_transaction_with_a_conflict(blocking: Client) -> None:
    class TooSlow(BaseException):
        pass

    limits = [TooSlow()]

    def order(tx: Transaction) -> None:
        tx.get("stock")
        tx.get("price")
        if limits:
            blocking.increment("stock")
            raise limits.pop()

    with pytest.raises(TooSlow):
        blocking.transact(order)


def test_time_limit_ends_a_handshake(serve: Serve) -> None:
    caller = threading.get_ident()
    limits = [signal.SIGUSR1]

    def stall(connection: socket.socket) -> None:
        connection.recv(1)
        if limits:
            signal.pthread_kill(caller, limits.pop())
            silent(connection)

    with Client(f"https://{serve(stall)}") as db, pytest.raises(TimeLimit):
        db.get("k")


def test_time_limit_ends_a_call_during_a_cleanup(blocking: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """While the caller handles an exception, the parser loses that of the signal."""
    limits = [signal.SIGUSR1]
    on_header = pairdb._connection._Reader.on_header

    def interrupted(*arguments: Any) -> None:
        if limits:
            signal.raise_signal(limits.pop())
        on_header(*arguments)

    monkeypatch.setattr("pairdb._connection._Reader.on_header", interrupted)
    try:
        raise LookupError
    except LookupError:
        with pytest.raises(InterruptedError):
            blocking.get("k")


def test_time_limit_ends_a_transaction_during_a_cleanup(blocking: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    runs = count()
    limits: list[int] = []
    on_header = pairdb._connection._Reader.on_header

    def interrupted(*arguments: Any) -> None:
        if limits:
            signal.raise_signal(limits.pop())
        on_header(*arguments)

    def order(tx: Transaction) -> None:
        tx.get("stock")
        tx.get("price")
        if next(runs) == 0:
            blocking.increment("stock")
            limits.append(signal.SIGUSR1)
        tx.get("discount")
        tx.put("order", 1)

    monkeypatch.setattr("pairdb._connection._Reader.on_header", interrupted)
    try:
        raise LookupError
    except LookupError:
        with pytest.raises(InterruptedError):
            blocking.transact(order)
    assert blocking.get("order") is None


def test_lookup_ends_with_the_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    answered = threading.Event()

    def hang(*_: object) -> None:
        answered.wait()
        raise socket.gaierror("DNS is down")

    monkeypatch.setattr("socket.getaddrinfo", hang)
    with Client("db.test:1") as db, ThreadPoolExecutor() as threads:
        try:
            error = threads.submit(failure, db.put, "k", "v", timeout=0.2).result(120)
        finally:
            answered.set()
    assert error.outcome == "not_applied"


def test_timeout_error_of_gevent_ends_a_handshake() -> None:
    """What gevent throws into a greenlet has no signal's handler in its traceback."""
    code = """
        import gevent.monkey; gevent.monkey.patch_all()
        import gevent, pairdb, socket

        def call(db):
            try:
                db.get("k")
            except TimeoutError as error:
                return error

        with socket.create_server(("127.0.0.1", 0)) as listener:
            db = pairdb.Client(f"https://127.0.0.1:{listener.getsockname()[1]}", timeout=120)
            caller = gevent.spawn(call, db)
            connection, _ = listener.accept()
            connection.recv(1)
        limit = TimeoutError()
        caller.kill(limit)
        assert caller.value is limit
    """
    run_python(code)
