"""The Driver of AsyncClient."""

import asyncio
import inspect
import math
import os
from collections.abc import AsyncGenerator, Awaitable, Callable, Hashable
from io import BytesIO
from time import monotonic

import aiohttp
from yarl import URL

from ._addresses import TLS
from ._driver import IDLE_SECONDS, Job, T
from ._errors import ClientClosed
from ._http import Message, Response, Stream, connect_error, exchange_error

_LARGE_BYTES = 1 << 20  # aiohttp warns of a larger body unless it is a file.
_BROKEN = (aiohttp.ClientError, aiohttp.http.HttpProcessingError, OSError)


class _Semaphore:
    def __init__(self, permits: int) -> None:
        self._semaphore = asyncio.Semaphore(permits)

    async def acquire(self, due: float) -> bool:
        if not self._semaphore.locked():
            return await self._semaphore.acquire()
        waiter = asyncio.create_task(self._semaphore.acquire())  # For the reason, see _within.
        try:
            await asyncio.wait([waiter], timeout=due - monotonic())
        except asyncio.CancelledError:
            if not waiter.cancel():
                self.release()
            raise
        return not waiter.cancel()  # Only a waiter that has its permit cannot be cancelled.

    def release(self) -> None:
        self._semaphore.release()


async def _within(due: float, work: Awaitable[T]) -> T:
    """Await work in a task of its own. In Python 3.10, a timeout swallows a cancellation that coincides with it."""
    task = asyncio.ensure_future(work)
    try:
        done, _ = await asyncio.wait([task], timeout=due - monotonic())
    except asyncio.CancelledError:
        await _stop(task)
        raise
    if not done:
        await _stop(task)
        raise TimeoutError
    return task.result()


async def _stop(task: asyncio.Future[T]) -> None:
    task.cancel()
    (result,) = await asyncio.gather(task, return_exceptions=True)
    if isinstance(result, Response) and result.stream:
        result.stream.close()


async def _send_once(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
    """Hide a broken connection from aiohttp, which would repeat a PUT or DELETE, and so conceal the doubt."""
    try:
        return await send(request)
    except aiohttp.ClientConnectorError:
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        raise aiohttp.ClientError(str(error)) from error


class AsyncioDriver:
    gathers = True

    def __init__(self, tls: TLS) -> None:
        self._tls, self._loop, self._pid = tls, asyncio.get_running_loop(), os.getpid()
        self._spawned: set[asyncio.Task[object]] = set()
        self._shielded: set[asyncio.Task[object]] = set()
        self._http: aiohttp.ClientSession | None = None
        self._lifetime = _open()

    @staticmethod
    def scheduler() -> Hashable:
        return asyncio.get_running_loop()

    def obsolete(self) -> bool:
        return self._loop.is_closed()

    async def send(self, message: Message) -> Response:
        try:
            return await _within(message.due, self._exchange(message))
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
            raise connect_error(message.address, error.__cause__ or error) from error
        except _BROKEN as error:
            raise exchange_error(message.address, error) from error

    async def _exchange(self, message: Message) -> Response:
        self._http = self._http or await anext(self._lifetime, None)
        if not self._http or self._http.closed:
            raise ClientClosed("the client or its event loop is closed", "not_applied")
        response = await self._http.request(
            message.method,
            URL(message.address.url + message.target, encoded=True),
            headers=message.headers,
            data=BytesIO(message.body) if message.body and len(message.body) > _LARGE_BYTES else message.body,
            ssl=self._tls.context() if message.address.secure else True,
            allow_redirects=False,
            timeout=aiohttp.ClientTimeout(connect=max(message.connect_by - monotonic(), 1e-3), ceil_threshold=math.inf),
        )

        async def read(due: float) -> bytes:
            if os.getpid() != self._pid or self.scheduler() is not self._loop:
                raise ClientClosed("the stream belongs to another process or event loop")
            try:
                if response.content.is_eof():
                    return response.content.read_nowait()
                return await _within(due, response.content.readany())
            except (*_BROKEN, RuntimeError) as error:  # aiohttp raises the latter once its pool is closed.
                raise exchange_error(message.address, error) from error

        if message.streams and response.status == 200:
            return Response(200, response.headers, stream=Stream(read, response.close))
        return Response(response.status, response.headers, await response.read())

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def semaphore(self, permits: int) -> _Semaphore:
        return _Semaphore(permits)

    async def resolve(self, result: T | Awaitable[T], due: float) -> T:
        return await _within(due, result) if inspect.isawaitable(result) else result

    def spawn(self, job: Job) -> Callable[[], object]:
        return _start(job, self._spawned).cancel

    async def shield(self, job: Job) -> None:
        await asyncio.shield(_start(job, self._shielded))

    async def close(self) -> None:
        for task in self._spawned:
            task.cancel()
        await asyncio.gather(*self._spawned, *self._shielded, return_exceptions=True)
        await self._lifetime.aclose()


async def _open() -> AsyncGenerator[aiohttp.ClientSession, None]:
    """Yield a pool of connections. An event loop closes its generators at its end, and so closes the pool."""
    connector = aiohttp.TCPConnector(limit=0, keepalive_timeout=IDLE_SECONDS)
    cookies = aiohttp.DummyCookieJar()
    async with aiohttp.ClientSession(connector=connector, cookie_jar=cookies, middlewares=[_send_once]) as http:
        yield http


def _start(job: Job, running: set[asyncio.Task[object]]) -> asyncio.Task[object]:
    task = asyncio.create_task(job, name="pairdb")
    running.add(task)
    task.add_done_callback(running.discard)
    return task
