"""Leases: acquisition, renewal, loss and release."""

import math
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass, field
from datetime import timedelta
from time import monotonic
from typing import Any

import httpx

from ._entry import Duration, name_or_random, seconds
from ._errors import ConditionNotMet, DeadlineExceeded, InvalidRequest, LeaseHeld, LeaseLost, PairDBError
from ._keys import no_content
from ._session import Request, Session, backoff, log

# A request waits at the coordinator for the TTL, within these bounds. A silent coordinator is noticed only afterwards.
_MIN_WAIT_SECONDS, _MAX_WAIT_SECONDS = 5, 45
_CLEANUP_SECONDS = 1


@dataclass(frozen=True, slots=True)
class LeaseHolder:
    """Who holds a lease."""

    holder: str
    token: int
    value: str
    left: float = field(compare=False)
    """How many seconds the holder has the lease at most, unless it renews the lease."""


class AsyncLease:
    """A lease that this process holds, and renews in the background."""

    def __init__(self, session: Session, name: str, holder: str, ttl: float, margin: float) -> None:
        self.name = name
        self.holder = holder
        self.token = 0
        """The fencing token. Send it with all that the lease protects, and let the receiver reject lower tokens."""
        self._session, self._ttl, self._usable = session, ttl, ttl - margin
        self._end = 0.0
        self._loss: str | None = None
        self._failure: PairDBError | None = None
        self._ended = session.driver.semaphore(0)

    @property
    def lost(self) -> bool:
        """Whether the lease has ended. This reads the clock, so it is right even just after a pause of the process."""
        if monotonic() >= self._end:
            self._lose("was not renewed in time")
        return self._loss is not None

    def check(self) -> None:
        """Raise LeaseLost if the lease has ended."""
        if self.lost:
            raise LeaseLost(f"the lease {self.name!r} {self._loss}") from self._failure

    async def wait_lost(self, timeout: Duration | None = None) -> bool:
        """Wait until the lease has ended, or at most for `timeout`, and return `lost`."""
        limit = timeout.total_seconds() if isinstance(timeout, timedelta) else timeout
        due = math.inf if limit is None else monotonic() + limit
        while not self.lost and monotonic() < due:
            if await self._ended.acquire(min(due, self._end)):
                self._ended.release()  # Wake the next waiter.
        return self.lost

    def _lose(self, why: str) -> None:
        if self._loss is None:
            self._loss = why
            self._ended.release()

    async def _request(self, method: str, due: float, terms: Mapping[str, object], wait: float = 0) -> None:
        """Acquire or renew. The time counts from before the request, so the lease ends here before anywhere else."""

        def parse(response: httpx.Response) -> tuple[int, float]:
            granted = response.json()
            return int(granted["fencing_token"]), granted["waited_ms"] / 1000

        body = {"holder": self.holder, "ttl_ms": math.ceil(self._ttl * 1000), **terms}
        request = Request(method, "leases/", {"name": self.name}, body=body, writes=True, urgent=True, wait=wait)
        token, waited = await self._session.call(request, due, parse)
        if method == "PUT" and (self.lost or token != self.token):
            self._lose("had ended before its renewal")
        else:
            self.token, self._end = token, request.sent + waited + self._usable

    async def _acquire(self, value: str, wait: bool, due: float) -> None:
        while True:
            began = monotonic()
            hold = min(max(self._ttl, _MIN_WAIT_SECONDS), _MAX_WAIT_SECONDS, (due - began) * 0.75) if wait else 0
            limit = min(due, self._session.due() + hold) if wait else due
            try:
                await self._request("POST", limit, {"value": value, "wait_ms": max(int(hold * 1000), 0)}, hold)
                if monotonic() < self._end:
                    return
                raise DeadlineExceeded("the lease was granted, but the response came too late", "in_doubt")
            except PairDBError as error:
                held = isinstance(error, LeaseHeld)
                pause = 0 if held and monotonic() - began >= hold / 2 else backoff(1, 0.5)
                if not held:  # The advice with LEASE_HELD is the holder's remaining time, which a release cuts short.
                    pause = max(pause, error.retry_after)
                if not wait or not (held or error.temporary) or monotonic() + pause + 0.25 >= due:
                    raise
            await self._session.driver.sleep(pause)

    async def _keep(self) -> None:
        """Renew the lease after each third of its time."""
        driver, third = self._session.driver, self._usable / 3
        try:
            while True:
                await driver.sleep(self._usable / 20 if self._failure else self._end - 2 * third - monotonic())
                if self.lost:
                    return
                try:
                    await self._request("PUT", monotonic() + third, {"fencing_token": str(self.token)})
                    self._failure = None
                except PairDBError as error:
                    self._failure = error
                    if isinstance(error, LeaseHeld | ConditionNotMet):
                        self._lose("had ended before its renewal")
        finally:
            self._lose("ended with its client")

    async def _release(self, token: int, due: float) -> None:
        query = {"name": self.name, "fencing_token": token}
        try:
            await self._session.call(Request("DELETE", "leases/", query, writes=True, urgent=True), due, no_content)
        except PairDBError as error:
            if not isinstance(error, LeaseHeld):
                log.warning("the lease %r was not released, and ends with its TTL: %s", self.name, error)

    async def _abandon(self) -> None:
        """Release the lease if an interrupted request has acquired it."""
        due = monotonic() + _CLEANUP_SECONDS
        with suppress(PairDBError):
            current = await lease_holder(self._session, self.name, timeout=_CLEANUP_SECONDS)
            if current and current.holder == self.holder:
                await self._release(current.token, due)


@asynccontextmanager
async def lease(
    session: Session,
    name: str,
    *,
    ttl: Duration = 15,
    wait: bool = True,
    holder: str | None = None,
    value: str = "",
    margin: Duration = 0,
    timeout: Duration | None = None,
) -> AsyncIterator[AsyncLease]:
    """Hold a lease during a block: acquire it, renew it in the background, and release it, also after a cancellation.

    The call waits for its turn, forever or for `timeout`. With `wait=False`, a taken lease raises LeaseHeld at once.
    `ttl` is how long the lease stays taken after its holder dies. A lease that cannot be renewed counts as lost
    `margin` earlier. `holder` must differ between processes, and is random by default. `value` is what readers of
    the lease see, such as an address.

    A loss does not interrupt the block: use `lost`, `check` or `wait_lost`. The end of the block then raises LeaseLost.
    """
    ttl, margin = seconds("ttl", ttl), seconds("margin", margin) if margin else 0
    if margin >= ttl:
        raise InvalidRequest(f"margin is {margin} s, want less than the ttl, {ttl} s", "not_applied")
    held = AsyncLease(session, name, name_or_random("holder", holder), ttl, margin)
    try:
        await held._acquire(value, wait, math.inf if wait and timeout is None else session.due(timeout))
    except BaseException as error:
        if holder is None and not isinstance(error, Exception):  # A chosen name may have held the lease before.
            await session.driver.shield(held._abandon())
        raise
    stop = session.driver.spawn(held._keep())
    try:
        yield held
        held.check()
    finally:
        held._lose("was released")
        stop()
        await session.driver.shield(held._release(held.token, session.due(min(ttl, session.timeout))))


async def lease_holder(session: Session, name: str, *, timeout: Duration | None = None) -> LeaseHolder | None:
    """Return who holds a lease, or None."""
    request = Request("GET", "leases/", {"name": name})
    return await session.call(request, session.due(timeout), lambda response: _decode_holder(response.json()))


async def follow_lease(session: Session, name: str) -> AsyncGenerator[LeaseHolder | None, None]:
    """Iterate over the holders of a lease: the current one or None, and then each change.

    A short tenure may be skipped. The iteration reconnects and fails as `watch` does.
    """
    request = Request("GET", "leases/", {"name": name, "follow": True}, {"Accept": "text/event-stream"})
    last: object = ...
    async with aclosing(session.events(lambda: request)) as events:
        async for event, _ in events:
            if (current := _decode_holder(event.json())) != last:
                last = current
                yield current


def _decode_holder(body: Mapping[str, Any]) -> LeaseHolder | None:
    if not body["held"]:
        return None
    return LeaseHolder(body["holder"], int(body["fencing_token"]), body.get("value", ""), body["left_ms"] / 1000)
