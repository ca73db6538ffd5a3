"""What the logic of this package needs from the outside world.

The logic is written once, as coroutines that await nothing but a Driver. The driver for asyncio suspends them.
The blocking driver blocks instead, so that a coroutine runs to its end in one step, without an event loop.
"""

from collections.abc import Awaitable, Callable, Coroutine
from typing import Protocol, TypeVar

import httpcore

T = TypeVar("T")
Job = Coroutine[object, None, None]

IDLE_SECONDS = 30
"""How long an unused connection stays open."""


class Semaphore(Protocol):
    async def acquire(self, due: float) -> bool:
        """Take a permit, or return False at the time due. All such times are those of time.monotonic."""

    def release(self) -> None: ...


class Transport(Protocol):
    """The part of httpcore.AsyncConnectionPool that is needed."""

    async def handle_async_request(self, request: httpcore.Request) -> httpcore.Response: ...

    async def aclose(self) -> None: ...


class Driver(Protocol):
    def transport(self) -> Transport:
        """Return a new transport, for one request at a time."""

    async def within(self, due: float, work: Awaitable[T]) -> T:
        """Await work, whose network operations raise TimeoutError or httpcore.TimeoutException at the time due."""

    async def sleep(self, seconds: float) -> None: ...

    def semaphore(self, permits: int) -> Semaphore: ...

    async def resolve(self, result: T | Awaitable[T]) -> T:
        """Return the result of a function of the application, which may be a coroutine function under asyncio."""

    def spawn(self, job: Job) -> Callable[[], object]:
        """Run a job in the background, and return the function that cancels the job."""

    async def shield(self, job: Job) -> None:
        """Run a job to its end, even if the caller is cancelled."""

    async def close(self) -> None:
        """Cancel the background jobs."""
