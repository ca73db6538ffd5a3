"""The Driver of Client. Its coroutines block, and never suspend."""

import inspect
import io
import os
import select
import socket
import threading
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Hashable
from contextlib import suppress
from contextvars import ContextVar
from http.client import HTTPConnection, HTTPException, HTTPResponse
from time import monotonic
from typing import Any, cast

from ._addresses import TLS, Address
from ._driver import IDLE_SECONDS, Job, Semaphore, T
from ._errors import ClientClosed
from ._http import POLL_SECONDS, Request, Response, Stream, connect_error, exchange_error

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


class Connection(io.RawIOBase):
    """Gives http.client a deadline, because its timeouts restart with each byte. `check` runs before each wait."""

    def __init__(self, address: Address, due: float, tls: TLS, check: Callable[[], None]) -> None:
        self._address, self._check = address, check
        self._interrupted = False
        try:
            self._socket = socket.create_connection((address.ip or address.host, address.port), _left(due))
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if address.secure:
                self._socket.settimeout(_left(due))
                self._socket = tls.context().wrap_socket(self._socket, server_hostname=address.host)
        except OSError as error:
            raise connect_error(address, error) from error
        self.disconnect = self._socket.close
        self._unsent: list[bytes] = []
        self.sendall = self._unsent.append  # The head and the body leave in one packet.
        self._http = HTTPConnection(address.host, address.port)
        self._http.default_port = 443 if address.secure else 80
        self._http.sock = self

    def exchange(self, request: Request) -> HTTPResponse:
        self.due, self._used = request.due, monotonic()
        self.gives_up = request.gives_up
        target, headers, body = request.encode()
        path = self._address.resolve(request.tenant, target)
        self._http.putrequest(request.method, path, skip_host=True, skip_accept_encoding=True)
        self._http.putheader("Host", self._address.authority)
        for name, value in headers.items():
            self._http.putheader(name, value.encode())
        if body is not None:
            self._http.putheader("Content-Length", b"%d" % len(body))
        self._http.endheaders(body)
        data = memoryview(b"".join(self._unsent))
        self._unsent.clear()
        try:
            while data:
                data = data[self._wait(self._socket.send, data) :]
        except OSError:  # A proxy may have responded before it refused the rest of the body.
            self._used -= IDLE_SECONDS
        return self._http.getresponse()

    def reusable(self) -> bool:
        """Report whether the idle connection is still open. Sending on a closed one would put a write in doubt."""
        if monotonic() - self._used >= IDLE_SECONDS:
            return False
        if not hasattr(select, "poll"):
            return not select.select([self._socket], [], [], 0)[0]
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        return not poll.poll(0)

    def interrupt(self) -> None:
        """End another thread's wait. Closing the socket could let that thread read from a reused descriptor."""
        self._interrupted = True

    def _wait(self, transfer: Callable[[Any], int], buffer: object) -> int:
        while monotonic() < self.due:
            self._check()
            if self._interrupted:
                raise ClientClosed("the client is closed")
            timeout = min(_left(self.due), POLL_SECONDS)
            if timeout != self._socket.gettimeout():
                self._socket.settimeout(timeout)
            try:
                return transfer(buffer)
            except TimeoutError:
                if self.gives_up and self.gives_up():
                    break
        raise TimeoutError

    def makefile(self, mode: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._wait(self._socket.recv_into, buffer)

    def close(self) -> None:
        """Do nothing, because http.client closes its file after each response."""


def _left(due: float) -> float:
    return max(due - monotonic(), 0.001)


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
        if address not in self._idle:
            self._forget_retired()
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
                return Response(
                    response.status, headers, stream=Stream(read, connection.disconnect, connection.interrupt)
                )
            content = response.read()
        except BaseException as error:
            connection.disconnect()
            if isinstance(error, OSError | HTTPException):
                raise exchange_error(address, error) from error
            raise
        connection.gives_up = None  # An idle connection must not keep the request in memory.
        if self._closed or address.retired or response.will_close or len(idle) >= _MAX_IDLE:
            connection.disconnect()
        else:
            idle.append(connection)
            if self._closed:  # Another thread has just closed the client.
                _disconnect(idle)
        return Response(response.status, headers, content)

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


def _disconnect(idle: list[Connection]) -> None:
    while connection := _reuse(idle):
        connection.disconnect()


def _reuse(idle: list[Connection]) -> Connection | None:
    with suppress(IndexError):  # Another thread may take the last connection.
        while not (connection := idle.pop()).reusable():
            connection.disconnect()
        return connection
    return None
