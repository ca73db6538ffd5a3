"""Access tokens. A token stays in use until a newer one arrives, or until a coordinator rejects it.

The token function runs in the background, so neither its failure nor its delay harms a call that has a valid token.
"""

import inspect
import json
import logging
import math
from base64 import urlsafe_b64decode
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, nullcontext
from contextvars import Context, copy_context
from dataclasses import dataclass, field
from time import monotonic, time

from ._arguments import header
from ._driver import Driver, Event
from ._errors import error_for
from ._http import MALFORMED
from ._interruptions import raise_if_interruption

TokenFunction = Callable[[], str | Awaitable[str]]
Token = str | TokenFunction

_RENEWAL_SECONDS = 1  # The least time between calls of the function while there is a token.
_RETRY_SECONDS = 0.1  # The same after a failure, while there is none.
_GRACE_SECONDS = 1  # How long calls with an expired token wait for the function.
_MAX_RUNNING = 64  # A thread that hangs cannot be ended.


@dataclass(frozen=True, slots=True)
class Credential:
    """A token. Its times are those of the wall clock, which goes on while the machine sleeps."""

    authorization: str = field(repr=False)
    serial: int = 0
    """Which call of the token function has returned it."""
    renew_at: float = math.inf
    expires_at: float = math.inf

    @property
    def expired(self) -> bool:
        return time() >= self.expires_at


def _credential(token: str, serial: int) -> Credential:
    if not token:
        raise ValueError("the token is empty")
    authorization = header("the token", "Bearer " + token)
    try:
        expiry = float(json.loads(urlsafe_b64decode(token.split(".")[1] + "=="))["exp"])
    except MALFORMED as error:
        raise_if_interruption(error)
        return Credential(authorization, serial)

    # If a new token seems expired, this machine's clock may be ahead. Only a coordinator can tell.
    now = time()
    return Credential(authorization, serial, (now + expiry) / 2, expiry if expiry > now else math.inf)


class Tokens:
    """The newest token of a client, for all its threads and event loops."""

    def __init__(self, source: Token | None, timeout: float) -> None:
        self.function = source if callable(source) else None
        self.timeout = timeout
        self.calls = 0
        text = source.strip() if isinstance(source, str) else ""
        self.current = Credential(text and header("the token", "Bearer " + text))


@dataclass(slots=True)
class _Renewal:
    """One call of the token function."""

    serial: int
    began: float
    ended: Event
    running: bool = True
    error: Exception | None = None
    spawned: bool = False
    claims: list[object] = field(default_factory=list)
    """One object for each job that was spawned for the call. Only the first job makes it."""
    successors: list["_Renewal"] = field(default_factory=list)
    """The candidates for the next call. Only the first counts, so threads agree without a lock."""

    async def wait(self, due: float) -> None:
        if self.running and due > monotonic():
            await self.ended.wait_until(due)


class Renewer:
    """Calls the token function in one process and event loop. Concurrent operations share a call."""

    def __init__(self, tokens: Tokens, driver: Driver) -> None:
        self._tokens = tokens
        self._driver = driver
        self._patience = tokens.timeout / 2  # An operation outlasts one call that hangs.
        self._known = _Renewal(0, -math.inf, driver.event(), running=False, spawned=True)
        self._running: set[int] = set()

    @property
    def _last(self) -> _Renewal:
        last = self._known
        while last.successors:
            last = last.successors[0]
        self._known = last
        return last

    async def get(self, rejected: int, due: float) -> Credential:
        """Return a token whose serial is above `rejected`, or raise a temporary error."""
        tokens = self._tokens
        if not tokens.function:
            return tokens.current

        current = tokens.current
        if current.serial > rejected:
            await self._renew_if_due()
            if current.expired:  # It is still worth a try if the function fails, because coordinators allow a leeway.
                await self._last.wait(min(self._last.began + _GRACE_SECONDS, (monotonic() + due) / 2))
            return tokens.current

        renewal = await self._renew(current, _RETRY_SECONDS if self._last.error else 0)
        await renewal.wait(min(renewal.began + self._patience, due))
        if tokens.current.serial > rejected:
            return tokens.current
        what = f"has failed: {renewal.error!r}" if renewal.error else "has not returned in time"
        error = error_for("TOKEN_UNAVAILABLE", f"the token function {what}")
        error.outcome = "not_applied"
        error.retry_after = _RETRY_SECONDS
        raise error from renewal.error

    def renewing(self) -> AbstractContextManager[None]:
        """Keep the token fresh during a block that waits, and will need a token afterwards."""

        async def keep() -> None:
            while True:
                await self._driver.sleep(_RENEWAL_SECONDS)
                await self._renew_if_due()

        return self._driver.running(keep()) if self._tokens.function else nullcontext()

    async def _renew_if_due(self) -> None:
        current = self._tokens.current
        if time() >= current.renew_at:
            await self._renew(current, _RENEWAL_SECONDS)

    async def _renew(self, old: Credential, pause: float) -> _Renewal:
        """Return the latest call of the function. Begin one, unless the last is under way or younger than `pause`."""
        tokens = self._tokens
        last = self._last
        recent = monotonic() - last.began < (self._patience if last.running else pause)
        if not recent and tokens.current is old and len(self._running) < _MAX_RUNNING:
            tokens.calls += 1
            last.successors.append(_Renewal(tokens.calls, monotonic(), self._driver.event()))

        renewal = self._last
        if not renewal.spawned:  # The operation that has added the renewal may have been interrupted.
            context = copy_context()
            try:
                self._driver.spawn(self._call(renewal, context))
            except RuntimeError as error:  # An interpreter that is exiting starts no thread.
                raise_if_interruption(error)
                await self._call(renewal, context)
            renewal.spawned = True
        return renewal

    async def _call(self, renewal: _Renewal, context: Context) -> None:
        claim = object()
        renewal.claims.append(claim)
        if renewal.claims[0] is not claim:
            return
        tokens = self._tokens
        function = tokens.function
        assert function
        self._running.add(renewal.serial)
        try:
            may_block = not inspect.iscoroutinefunction(tokens.function)
            result = await self._driver.offload(lambda: context.run(function)) if may_block else function()
            token = await self._driver.resolve(result, renewal.began + tokens.timeout)
            credential = _credential(token.strip(), renewal.serial)
            if credential.serial > tokens.current.serial:
                tokens.current = credential
        except Exception as error:
            raise_if_interruption(error)
            renewal.error = error
            logging.getLogger("pairdb").debug("the token function has failed: %r", error)
        finally:
            self._running.discard(renewal.serial)
            renewal.running = False
            renewal.ended.set()
