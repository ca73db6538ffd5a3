"""The Driver of Client. Its coroutines block, and never suspend."""

import inspect
import ssl
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import suppress
from time import monotonic
from typing import Any, cast

import httpcore

from ._driver import IDLE_SECONDS, Job, T, Transport

_POLL_SECONDS = 0.25  # A thread that waits for a response notices its cancellation within this time.
_WRITE_BYTES = 16 * 1024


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


class _ThisThread(threading.local):
    def __init__(self) -> None:
        self.due = 0.0
        self.cancelled = threading.Event()

    def time_left(self, timeout: type[httpcore.TimeoutException]) -> float:
        if self.cancelled.is_set():
            raise _Cancelled
        if (left := self.due - monotonic()) <= 0:
            raise timeout
        return left


class _Socket(httpcore.NetworkStream):
    """A connection that obeys the deadline of the calling thread. The timeouts of httpcore restart with each byte."""

    def __init__(self, stream: httpcore.NetworkStream, thread: _ThisThread) -> None:
        self._stream, self._thread = stream, thread

    def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        while True:
            left = self._thread.time_left(httpcore.ReadTimeout)
            with suppress(httpcore.ReadTimeout):
                return self._stream.read(max_bytes, min(left, _POLL_SECONDS))

    def write(self, buffer: bytes, timeout: float | None = None) -> None:
        for at in range(0, len(buffer), _WRITE_BYTES):
            self._stream.write(buffer[at : at + _WRITE_BYTES], self._thread.time_left(httpcore.WriteTimeout))

    def start_tls(
        self, ssl_context: ssl.SSLContext, server_hostname: str | None = None, timeout: float | None = None
    ) -> "_Socket":
        left = max(self._thread.due - monotonic(), 0.001)  # A failed handshake closes the socket.
        return _Socket(self._stream.start_tls(ssl_context, server_hostname, left), self._thread)

    def close(self) -> None:
        self._stream.close()

    def get_extra_info(self, info: str) -> Any:
        return self._stream.get_extra_info(info)


class _Network(httpcore.SyncBackend):
    def __init__(self, thread: _ThisThread) -> None:
        self._thread = thread

    def connect_tcp(self, *args: Any, **kwargs: Any) -> _Socket:
        return _Socket(super().connect_tcp(*args, **kwargs), self._thread)


class _Transport(httpcore.ConnectionPool):
    """A blocking transport behind the asynchronous interface that the logic uses."""

    async def handle_async_request(self, request: httpcore.Request) -> httpcore.Response:
        response = self.handle_request(request)
        return httpcore.Response(response.status, headers=response.headers, content=_Body(response))

    async def aclose(self) -> None:
        self.close()


class _Body:
    def __init__(self, response: httpcore.Response) -> None:
        self._response = response

    async def __aiter__(self) -> AsyncIterator[bytes]:
        for chunk in self._response.iter_stream():
            yield chunk

    async def aclose(self) -> None:
        self._response.close()


class _Semaphore:
    def __init__(self, permits: int) -> None:
        self._semaphore = threading.Semaphore(permits)

    async def acquire(self, due: float) -> bool:
        return self._semaphore.acquire(timeout=max(due - monotonic(), 0))

    def release(self) -> None:
        self._semaphore.release()


class BlockingDriver:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._tls, self._thread = tls, _ThisThread()
        self._spawned: set[threading.Event] = set()

    def transport(self) -> Transport:
        return _Transport(self._tls, keepalive_expiry=IDLE_SECONDS, network_backend=_Network(self._thread))

    async def within(self, due: float, work: Awaitable[T]) -> T:
        self._thread.due = due
        return await work

    async def sleep(self, seconds: float) -> None:
        if self._thread.cancelled.wait(max(seconds, 0)):
            raise _Cancelled

    def semaphore(self, permits: int) -> _Semaphore:
        return _Semaphore(permits)

    async def resolve(self, result: T | Awaitable[T]) -> T:
        if inspect.isawaitable(result):
            raise TypeError("Client cannot await the result of the function: use AsyncClient")
        return result

    def spawn(self, job: Job) -> Callable[[], object]:
        cancelled = threading.Event()

        def main() -> None:
            self._thread.cancelled = cancelled
            with suppress(_Cancelled):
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
