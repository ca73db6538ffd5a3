"""Leases: acquisition, renewal, loss and release."""

import json
import math
import os
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass, field
from datetime import timedelta
from time import monotonic, time
from typing import Any

from ._arguments import check
from ._codec import to_json
from ._entry import Duration, seconds
from ._errors import ClientClosed, ConditionNotMet, DeadlineExceeded, InvalidRequest, LeaseHeld, LeaseLost, PairDBError
from ._events import events
from ._help import internal
from ._http import Request, Response
from ._keys import no_content
from ._session import Session, backoff, log

# A request waits at the coordinator for the TTL, within these bounds. A silent coordinator is noticed only afterwards.
_MIN_WAIT_SECONDS, _MAX_WAIT_SECONDS = 5, 45
_CLEANUP_SECONDS = 1
_LAST_REQUEST_SECONDS = 0.25
_CLOCK_SECONDS = 1  # Timers stand still while the machine sleeps, so none is longer than this.


@dataclass(frozen=True, slots=True)
class LeaseHolder:
    """Who holds a lease."""

    holder: str
    token: int
    value: str
    left: float = field(compare=False)
    """How many seconds the holder has the lease at most, unless it renews the lease."""


class AsyncLease:
    """A lease that this process holds, and renews in the background.

    Attributes:
        name: The name of the lease.
        holder: The name under which this process holds the lease.
        token: The fencing token. Send it with all that the lease protects, and let the receiver reject lower tokens.
    """

    @internal
    def __init__(self, session: Session, name: str, holder: str, ttl: float, margin: float) -> None:
        self.name = name
        self.holder = holder
        self.token = 0
        self._session, self._ttl, self._usable = session, ttl, ttl - margin
        self._pid = os.getpid()
        self._end = self._wall_end = 0.0
        self._loss: str | None = None
        self._failure: PairDBError | None = None
        self._ended = session.driver.event()

    @property
    def lost(self) -> bool:
        """Whether the lease has ended. This reads the clock, so it is right even just after a pause of the process."""
        if os.getpid() != self._pid:
            self._loss = "belongs to the parent process"
        elif self._session.closed:
            self._lose("ended with its client")
        elif self._left() <= 0:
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
            await self._ended.wait_until(min(due, monotonic() + min(self._left(), _CLOCK_SECONDS)))
        return self.lost

    def _left(self) -> float:
        """Return the remaining seconds. The monotonic clock misses a sleep, and the wall clock may step back."""
        return min(self._end - monotonic(), self._wall_end - time())

    def _lose(self, why: str) -> None:
        if self._loss is None:
            self._loss = why
            self._ended.set()

    def _terms(self, **more: object) -> bytes:
        return to_json({"holder": self.holder, "ttl_ms": math.ceil(self._ttl * 1000), **more})

    async def _obtain(self, request: Request, due: float) -> None:
        """Acquire or renew. The time counts from before the request, so the lease ends here before anywhere else."""

        async def parse(response: Response) -> tuple[int, float]:
            granted = response.json()
            return int(granted["fencing_token"]), granted["waited_ms"] / 1000

        wall_offset = time() - monotonic()
        token, waited = await self._session.call(request, due, parse)
        if request.method == "PUT" and (self.lost or token != self.token):
            self._lose("had ended before its renewal")
        else:
            self.token, self._end = token, request.sent + waited + self._usable
            self._wall_end = self._end + wall_offset

    async def _keep(self) -> None:
        """Renew the lease after each third of its time."""
        driver, third = self._session.driver, self._usable / 3
        terms = self._terms(fencing_token=str(self.token))
        try:
            while True:
                pause = self._usable / 20 if self._failure else self._left() - 2 * third
                await driver.sleep(min(pause, _CLOCK_SECONDS))
                if self.lost:
                    return
                if self._left() > 2 * third:
                    continue
                renewal = Request("PUT", "leases/", {"name": self.name}, body=terms, writes=True)
                try:
                    await self._obtain(renewal, monotonic() + third)
                    self._failure = None
                except PairDBError as error:
                    self._failure = error
                    if isinstance(error, LeaseHeld | ConditionNotMet):
                        self._lose("had ended before its renewal")
        finally:
            self._lose("ended with its client")


async def _acquire(session: Session, lease: AsyncLease, request: Request, value: str, wait: bool, due: float) -> None:
    """Wait for a lease, and keep the place in the line across the requests."""
    began = monotonic()

    def amend(last: PairDBError | None) -> None:
        left = due - monotonic()
        # A coordinator that has no room for another waiter can still grant a free lease.
        waits = wait and left > 0 and not (last and last.reason == "OVERLOADED")
        request.wait = min(max(lease._ttl, _MIN_WAIT_SECONDS), _MAX_WAIT_SECONDS, left * 0.75) if waits else 0
        request.body = lease._terms(value=value, wait_ms=int(request.wait * 1000))
        request.headers["PairDB-Waited-Ms"] = str(int((monotonic() - began) * 1000))
        request.fields["waits_again"] = waits and left - request.wait > _LAST_REQUEST_SECONDS

    request.amend = amend
    while True:
        amend(None)
        try:
            await lease._obtain(request, min(due, session.due() + request.wait) if wait else due)
            if session.closed:  # Nobody would renew or release this grant.
                raise ClientClosed("the client was closed while it waited for the lease", "in_doubt")
            if lease._left() > 0:
                return
            request.doubt = True
            raise DeadlineExceeded("the lease was granted, but the response came too late", "in_doubt")
        except PairDBError as error:
            held = isinstance(error, LeaseHeld)
            pause = 0 if held and 0 < request.wait / 2 <= monotonic() - request.sent else backoff(1, 0.5)
            if not held:  # The advice with LEASE_HELD is the holder's remaining time, which a release cuts short.
                pause = max(pause, error.retry_after)
            if not (wait and (held or error.temporary)) or monotonic() + pause + _LAST_REQUEST_SECONDS >= due:
                raise
        await session.driver.sleep(pause)


async def _abandon(session: Session, lease: AsyncLease, wait_end: float) -> None:
    """Release the lease if an unanswered request has acquired it, or still does."""
    now = monotonic()
    if session.closed:
        session = session.reopened()
        try:
            await _look(session, lease, [now], _CLEANUP_SECONDS)
        finally:
            await session.close()
    elif not await _look(session, lease, [now], _CLEANUP_SECONDS):
        session.driver.spawn(_look(session, lease, [now + 1, now + 3, wait_end + 1], session.timeout))


async def _look(session: Session, lease: AsyncLease, moments: list[float], timeout: float) -> bool:
    for moment in sorted(moments):
        await session.driver.sleep(moment - monotonic())
        with suppress(PairDBError):
            current = await lease_holder(session, lease.name, timeout=timeout)
            if current and current.holder == lease.holder and await _release(session, lease, current.token, timeout):
                return True
    return False


async def _release(session: Session, lease: AsyncLease, token: int, timeout: float) -> bool:
    request = Request("DELETE", "leases/", {"name": lease.name, "fencing_token": token}, writes=True)
    try:
        with suppress(LeaseHeld):
            await session.call(request, session.due(timeout), no_content)
    except PairDBError as error:
        log.warning("the lease %r was not released, and ends with its TTL: %s", lease.name, error)
        return False
    return True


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
    the lease see, such as an address. A call that gives up takes up to 2 s more to release a grant that it has missed.

    A loss does not interrupt the block: use `lost`, `check` or `wait_lost`. The end of the block then raises LeaseLost.
    """
    check([("lease_value", value)])
    ttl, margin = seconds("ttl", ttl), seconds("margin", margin) if margin else 0
    if margin >= ttl:
        raise InvalidRequest(f"margin is {margin} s, want less than the ttl, {ttl} s")
    held = AsyncLease(session, name, holder or os.urandom(16).hex(), ttl, margin)
    request = Request("POST", "leases/", {"name": name}, writes=True)
    due = math.inf if wait and timeout is None else session.due(timeout)
    try:
        with session.local.renewer.renewing():
            await _acquire(session, held, request, value, wait, due)
    except BaseException as error:
        certain = isinstance(error, PairDBError) and error.outcome == "not_applied"
        if holder is None and not certain and os.getpid() == held._pid:  # Another process may use a chosen name.
            await session.driver.shield(_abandon(session, held, request.sent + request.wait))
        raise
    try:
        with session.driver.running(held._keep()):
            try:
                yield held
                held.check()
            finally:
                if os.getpid() == held._pid:
                    held._lose("was released")
    finally:
        if os.getpid() == held._pid:
            await session.driver.shield(_release(session, held, held.token, min(ttl, session.timeout)))


async def lease_holder(session: Session, name: str, *, timeout: Duration | None = None) -> LeaseHolder | None:
    """Return who holds a lease, or None."""

    async def parse(response: Response) -> LeaseHolder | None:
        return _decode_holder(response.json())

    return await session.call(Request("GET", "leases/", {"name": name}), session.due(timeout), parse)


async def follow_lease(session: Session, name: str) -> AsyncGenerator[LeaseHolder | None, None]:
    """Iterate over the holders of a lease: the current one or None, and then each change.

    A short tenure may be skipped. The iteration reconnects and fails as `watch` does.
    """
    last: object = ...
    async with aclosing(events(session, Request("GET", "leases/", {"name": name, "follow": True}))) as stream:
        async for event, _ in stream:
            if (current := _decode_holder(json.loads(event["data"]))) != last:
                last = current
                yield current


def _decode_holder(body: Mapping[str, Any]) -> LeaseHolder | None:
    if not body["held"]:
        return None
    return LeaseHolder(body["holder"], int(body["fencing_token"]), body.get("value", ""), body["left_ms"] / 1000)
