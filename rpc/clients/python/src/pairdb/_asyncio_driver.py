"""The Driver of AsyncClient."""

import asyncio
import inspect
import ssl
from collections.abc import Awaitable, Callable
from time import monotonic

import anyio
import httpcore

from ._driver import IDLE_SECONDS, Job, T, Transport


class _Semaphore:
    def __init__(self, permits: int) -> None:
        self._semaphore = anyio.Semaphore(permits)

    async def acquire(self, due: float) -> bool:
        waiter = asyncio.create_task(self._semaphore.acquire())  # For the reason, see AsyncioDriver.within.
        try:
            await asyncio.wait([waiter], timeout=due - monotonic())
        except asyncio.CancelledError:
            if not waiter.cancel():
                self.release()
            raise
        return not waiter.cancel()  # Only a waiter that has its permit cannot be cancelled.

    def release(self) -> None:
        self._semaphore.release()


class AsyncioDriver:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._tls = tls
        self._spawned: set[asyncio.Task[None]] = set()
        self._shielded: set[asyncio.Task[None]] = set()

    def transport(self) -> Transport:
        return httpcore.AsyncConnectionPool(self._tls, keepalive_expiry=IDLE_SECONDS)

    async def within(self, due: float, work: Awaitable[T]) -> T:
        # The work has a task of its own, because anyio swallows a Task.cancel that coincides with a cancellation
        # of anyio's own: at a timeout, and at the end of every connection attempt.
        scope = anyio.move_on_after(due - monotonic())

        async def run() -> T:
            with scope:
                return await work
            raise TimeoutError

        task = asyncio.create_task(run(), name="pairdb")
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError:
            scope.cancel()
            with anyio.CancelScope(shield=True):
                await asyncio.gather(task, return_exceptions=True)
            raise
        return task.result()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def semaphore(self, permits: int) -> _Semaphore:
        return _Semaphore(permits)

    async def resolve(self, result: T | Awaitable[T]) -> T:
        return await result if inspect.isawaitable(result) else result

    def spawn(self, job: Job) -> Callable[[], object]:
        return _start(job, self._spawned).cancel

    async def shield(self, job: Job) -> None:
        await asyncio.shield(_start(job, self._shielded))

    async def close(self) -> None:
        for task in self._spawned:
            task.cancel()
        await asyncio.gather(*self._spawned, *self._shielded, return_exceptions=True)


def _start(job: Job, running: set[asyncio.Task[None]]) -> asyncio.Task[None]:
    task = asyncio.create_task(job, name="pairdb")
    running.add(task)
    task.add_done_callback(running.discard)
    return task
