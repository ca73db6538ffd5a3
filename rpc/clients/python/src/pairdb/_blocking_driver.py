"""The Driver of Client. Its coroutines block, and never suspend."""

import inspect
import os
import socket
import threading
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Hashable
from contextlib import suppress
from contextvars import ContextVar
from time import monotonic
from typing import Any, cast

from ._addresses import TLS, Address
from ._connection import Connection, is_failure, serialize
from ._driver import Job, Semaphore, T
from ._errors import ClientClosed
from ._http import Request, Response, Stream, exchange_error, sentry_span

_MAX_IDLE = 48

# Unlike a thread-local value, a context variable belongs to one greenlet, however late gevent patches the process.
_cancelled: ContextVar[threading.Event | None] = ContextVar("cancelled", default=None)


def run(coroutine: Coroutine[Any, None, T]) -> T:
    """Run a coroutine that awaits only a BlockingDriver."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return cast(T, end.value)
    coroutine.close()
    raise RuntimeError("a coroutine of the blocking client has suspended")


class _Cancelled(BaseException):
    """Ends a background thread, as CancelledError ends a task."""


class _Semaphore(threading.Semaphore):
    async def take(self, due: float) -> bool:
        return self.acquire(timeout=max(due - monotonic(), 0))


class BlockingDriver:
    semaphore: Callable[[int], Semaphore] = _Semaphore
    gathers = False

    def __init__(self, tls: TLS) -> None:
        self._tls, self._pid = tls, os.getpid()
        self._idle: defaultdict[Address, list[Connection]] = defaultdict(list)
        self._spawned: set[threading.Event] = set()
        self._closed = False

    @staticmethod
    def scheduler() -> Hashable:
        return socket.socket  # gevent replaces this class.

    def obsolete(self) -> bool:
        return os.getpid() != self._pid

    async def send(self, address: Address, request: Request) -> Response:
        parent = sentry_span()
        if not parent:
            return self._exchange(address, request)

        # Sentry records the requests of aiohttp by itself, but not those on a socket.
        with parent.start_child(op="http.client") as span:
            span.description = f"{request.method} {address.url}{address.resolve(request.tenant, request.path)}"
            response = self._exchange(address, request)
            span.set_http_status(response.status)
            return response

    def _exchange(self, address: Address, request: Request) -> Response:
        message = serialize(address, request)
        if address not in self._idle:
            self._forget_retired()
        idle = self._idle[address]
        connection = _reuse(idle) or Connection(address, request.connect_by, self._tls, self._check)

        try:
            response = connection.exchange(message, request.due, request.gives_up)
            if request.streams and _content_type(response) == request.streams:
                return Response(response.status, response.headers, stream=_stream(address, connection))
            response.content = connection.read_all()
        except BaseException as error:
            connection.disconnect()
            if is_failure(error):
                raise exchange_error(address, error) from error
            raise

        keep_alive = connection.finish()
        if self._closed or address.retired or not keep_alive or len(idle) >= _MAX_IDLE:
            connection.disconnect()
        else:
            idle.append(connection)
            if self._closed:  # Another thread has just closed the client.
                _disconnect(idle)
        return response

    def _forget_retired(self) -> None:
        for address, idle in self._idle.copy().items():
            if address.retired:
                self._idle.pop(address, None)
                _disconnect(idle)

    def _check(self) -> None:
        """Raise an exception if the caller must stop waiting."""
        cancelled = _cancelled.get()
        if cancelled and (cancelled.is_set() or self.obsolete()):  # Greenlets survive a fork.
            raise _Cancelled
        if self._closed or self.obsolete():
            raise ClientClosed("the client is closed" if self._closed else "the call began before a fork")

    async def sleep(self, seconds: float) -> None:
        cancelled = _cancelled.get()
        (cancelled or threading.Event()).wait(max(seconds, 0))
        if cancelled:
            self._check()

    async def resolve(self, result: T | Awaitable[T], due: float) -> T:
        if inspect.isawaitable(result):
            raise TypeError("Client cannot await the result of the function: use AsyncClient")
        return result

    async def offload(self, function: Callable[[], T]) -> T:
        return function()

    def spawn(self, job: Job) -> Callable[[], object]:
        cancelled = threading.Event()

        def main() -> None:
            _cancelled.set(cancelled)
            with suppress(_Cancelled, ClientClosed):
                run(job)
            self._spawned.discard(cancelled)

        self._spawned.add(cancelled)
        try:
            threading.Thread(target=main, name="pairdb", daemon=True).start()
        except RuntimeError:
            self._spawned.discard(cancelled)
            job.close()
            raise
        return cancelled.set

    async def shield(self, job: Job) -> None:
        await job

    async def close(self) -> None:
        for cancelled in self._spawned.copy():
            cancelled.set()
        self._closed = True
        for idle in self._idle.copy().values():
            _disconnect(idle)


def _content_type(response: Response) -> str:
    return response.headers.get("content-type", "").partition(";")[0].strip().lower()


def _stream(address: Address, connection: Connection) -> Stream:
    async def read(due: float) -> bytes:
        try:
            return connection.read_some(due)
        except Exception as error:
            if is_failure(error):
                raise exchange_error(address, error) from error
            raise

    return Stream(read, connection.disconnect, connection.interrupt)


def _disconnect(idle: list[Connection]) -> None:
    while connection := _reuse(idle):
        connection.disconnect()


def _reuse(idle: list[Connection]) -> Connection | None:
    with suppress(IndexError):  # Another thread may take the last connection.
        while not (connection := idle.pop()).reusable():
            connection.disconnect()
        return connection
    return None
