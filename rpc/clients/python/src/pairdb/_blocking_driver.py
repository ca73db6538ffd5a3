"""The Driver of Client. Its coroutines block, and never suspend."""

import inspect
import os
import socket
import threading
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Hashable
from contextlib import suppress
from contextvars import ContextVar
from http.client import HTTPException
from time import monotonic
from typing import Any, cast

from ._addresses import TLS, Address
from ._connection import Connection
from ._driver import Job, Semaphore, T
from ._errors import ClientClosed
from ._http import Request, Response, Stream, exchange_error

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
        idle = self._idle[address]
        connection = _reuse(idle) or Connection(address, request.connect_by, self._tls, self._check)

        async def read(due: float) -> bytes:
            connection.due = due
            try:
                return response.read1()
            except (OSError, HTTPException) as error:
                raise exchange_error(address, error) from error

        try:
            response = connection.exchange(request)
            headers = {name.lower(): value for name, value in response.headers.raw_items()}
            if request.streams and response.headers.get_content_type() == request.streams:
                return Response(response.status, headers, stream=Stream(read, connection.disconnect))
            content = response.read()
        except BaseException as error:
            connection.disconnect()
            if isinstance(error, OSError | HTTPException):
                raise exchange_error(address, error) from error
            raise
        if self._closed or response.will_close or len(idle) >= _MAX_IDLE:
            connection.disconnect()
        else:
            idle.append(connection)
        return Response(response.status, headers, content)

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

    def spawn(self, job: Job) -> Callable[[], object]:
        cancelled = threading.Event()

        def main() -> None:
            _cancelled.set(cancelled)
            with suppress(_Cancelled, ClientClosed):
                run(job)
            self._spawned.discard(cancelled)

        self._spawned.add(cancelled)
        threading.Thread(target=main, name="pairdb", daemon=True).start()
        return cancelled.set

    async def shield(self, job: Job) -> None:
        await job

    async def close(self) -> None:
        for cancelled in self._spawned.copy():
            cancelled.set()
        self._closed = True
        for idle in self._idle.copy().values():
            while connection := _reuse(idle):
                connection.disconnect()


def _reuse(idle: list[Connection]) -> Connection | None:
    while True:
        try:
            connection = idle.pop()
        except IndexError:
            return None
        if connection.reusable():
            return connection
        connection.disconnect()
