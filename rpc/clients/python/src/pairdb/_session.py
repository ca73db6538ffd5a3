"""Requests with deadlines, retries and failover. Every operation goes through Session.call."""

import logging
import math
import os
import random
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from time import monotonic
from typing import Literal

from ._addresses import Address, pick
from ._calls import Alone, Gatherer
from ._codec import Codec
from ._comparison import Wait
from ._driver import Driver, T
from ._entry import Duration, seconds
from ._errors import (
    ClientClosed,
    Contention,
    DeadlineExceeded,
    Misconfigured,
    PairDBError,
    Unauthenticated,
    Unavailable,
    error_for,
    final_outcome,
)
from ._http import Request, Response, Stream, sentry_span
from ._pool import Local, Pool
from ._tokens import Credential

Receive = Callable[[Response], Awaitable[T]]
Consistency = Literal["one", "quorum", "all"]

log = logging.getLogger("pairdb")

_MAX_PATIENCE_SECONDS = 3
_SLOWEST_BYTES_PER_SECOND = 1 << 20


def backoff(failures: int, shortest: float = 0.02, longest: float = 1) -> float:
    """Return a pause that doubles with each failure. Jitter shortens the pause by up to half."""
    return min(shortest * 2.0 ** min(failures - 1, 20), longest) * random.uniform(0.5, 1)


def slack(due: float) -> float:
    """Return how long before the deadline retries end. A hasty attempt would put a certain outcome in doubt."""
    return min((due - monotonic()) / 8, 0.25)


def _outlived(credential: Credential, request: Request) -> bool:
    """Report whether a rejected token was good at first. A coordinator lets no request wait with a bad one."""
    return credential.expired or (request.wait > 0 and monotonic() - request.sent > 1)


@dataclass(repr=False)
class Session:
    """The state that the operations of one client, or of one handle, share."""

    pool: Pool
    tenant: str | None
    timeout: float
    consistency: Consistency | None
    idempotent: bool
    codec: Codec
    owns_pool: bool = True
    gatherer: Gatherer | None = None
    """Takes the calls that the functions of `gather` make."""

    def __post_init__(self) -> None:
        self.tenant_id = self.tenant or "default"
        self._closed = False
        self._streams: dict[Stream, Driver] = {}
        self._rejected = 0
        """The serial of the last token that a coordinator has rejected. It may still be good for other tenants."""

    def for_tenant(self, tenant: str) -> "Session":
        return replace(self, tenant=tenant, owns_pool=False)

    def reopened(self) -> "Session":
        """Return an open copy with its own connections."""
        return replace(self, pool=replace(self.pool), owns_pool=True)

    @property
    def closed(self) -> bool:
        return self._closed or self.pool.closed

    @property
    def local(self) -> Local:
        return self.pool.local

    @property
    def driver(self) -> Driver:
        return self.local.driver

    def due(self, timeout: Duration | None = None) -> float:
        """Return the deadline of an operation that begins now."""
        return monotonic() + (self.timeout if timeout is None else seconds("timeout", timeout))

    def identify(self, chosen: str | None, idempotent: bool | None, level: str | None, due: float) -> dict[str, object]:
        """Return the fields that identify all attempts of a write: none, an idempotency key, or a key and a stamp."""
        if not (chosen or (self.idempotent if idempotent is None else idempotent)):
            return {}
        stamp = None if chosen or level == "one" else self.pool.clock.stamp(due)
        return {"idempotency_key": chosen or os.urandom(16).hex(), **({"stamp_ms": stamp} if stamp else {})}

    async def close(self) -> None:
        """Close the connections, and end all watches and mirrors. Leases that are still held count as lost.

        That includes all handles from `for_tenant`. Closing a handle ends only its own watches, mirrors and leases,
        and refuses its further calls and retries. The connections stay open, and attempts under way may finish.
        """
        if self.owns_pool:
            await self.pool.close()
            return
        self._closed = True
        for stream, driver in self._streams.copy().items():
            if driver is self.driver:  # A stream of another process or event loop must not be touched.
                stream.interrupt()

    @contextmanager
    def reading(self, stream: Stream) -> Iterator[None]:
        """Let `close` interrupt a stream during a block."""
        self._streams[stream] = self.driver
        try:
            if self.closed:
                raise ClientClosed("the client is closed")
            yield
        finally:
            del self._streams[stream]

    def call(self, request: Request, due: float, receive: Receive[T]) -> Awaitable[T]:
        """Make attempts until one succeeds. A response that `receive` cannot read is not from a coordinator."""
        request.tenant = self.tenant_id
        if span := sentry_span():  # The coordinator does not read Sentry's own header.
            request.headers["traceparent"] = f"00-{span.trace_id}-{span.span_id}-01"
        if "opentelemetry.trace" in sys.modules:
            from ._tracing import traced

            return traced(request, self._retry(request, due, receive))
        return self._retry(request, due, receive)

    async def _retry(self, request: Request, due: float, receive: Receive[T]) -> T:
        local, last_start = self.local, due - slack(due)
        # The time after which a coordinator counts as silent doubles, so that a large response arrives in the end.
        patience = min(max((due - monotonic() - request.wait) / 3, 1), _MAX_PATIENCE_SECONDS)
        tokens = self.pool.tokens
        credential = tokens.current
        calls_at_rejection: int | None = None
        gatherer = self.gatherer or local.gatherer
        gather = gatherer if gatherer and gatherer.takes(request) else None
        contended = self.pool.contended
        follow = contended.follow(request.tenant, request.contends) if request.contends else None
        urgent = request.streams or (request.path == "leases/" and request.writes)
        attempts, failure = 0, None
        timed_out = False
        misconfigured: set[str] = set()
        while True:
            limit = local.gathered_calls if gather else local.requests
            slots = limit.of(request.tenant) if limit and not urgent else None
            if slots and not await slots.take(last_start):
                error: PairDBError = DeadlineExceeded("the client had too many other calls in flight")
                break
            try:
                credential = await self._authorize(local, request, last_start)
                addresses = await self.pool.coordinators.refresh(local.driver, due)
                preferred = request.address or (gatherer.address if gatherer else None)
                request.address = pick(addresses, follow, preferred)
                wait = self._schedule(request, request.address, addresses, patience, due, timed_out)
                return await self._attempt(gather or local.driver, request.address, request, wait, receive)
            except Alone:
                gather = None
                continue
            except PairDBError as raised:
                error = raised
            finally:
                request.gives_up = None  # The cycle would keep the body in memory until a garbage collection.
                if slots:
                    slots.release()

            attempts += 1
            request.doubt |= error.outcome != "not_applied"
            if isinstance(error, DeadlineExceeded):
                patience *= 2
                timed_out = True
            if failure is None or not isinstance(error, DeadlineExceeded):
                failure = error  # An earlier error says more than the timeout that follows.
            if isinstance(error, Misconfigured) and request.address:
                misconfigured.add(request.address.url)
                if self.pool.coordinators.all_failed(misconfigured):
                    break
            if request.doubt and not request.repeatable:
                break
            if isinstance(error, Unauthenticated) and tokens.function:
                self._rejected = max(self._rejected, credential.serial)
                if _outlived(credential, request):
                    # If the time runs out now, the error must be temporary, or a wait for a lease would end.
                    failure = error_for("TOKEN_UNAVAILABLE", "the token has expired, and no time was left for another")
                    calls_at_rejection = tokens.calls
                elif calls_at_rejection is None:
                    calls_at_rejection = tokens.calls
                elif credential.serial > calls_at_rejection:  # The function has had its chance to replace the token.
                    break
            elif error.temporary:
                calls_at_rejection = None  # A long operation may outlive the new token too.
            else:
                break
            left = last_start - monotonic()
            if left <= error.retry_after:
                break
            log.debug("retrying %s %s: %s", request.method, request.path, error)
            await (gather or local.driver).sleep(max(min(backoff(attempts), left), error.retry_after))
            follow = contended.follow(request.tenant, request.contends) if isinstance(error, Contention) else None
            request.address = None
            request.amend(error)
        failure = failure or error
        failure.attempts = attempts
        failure.outcome = final_outcome(error, request.doubt) if request.writes else None
        raise failure

    async def _authorize(self, local: Local, request: Request, due: float) -> Credential:
        if self.closed:  # Nothing would end the background jobs that the attempt begins.
            raise ClientClosed("the client is closed", "not_applied")
        credential = await local.renewer.get(self._rejected, due)
        if credential.authorization:
            request.headers["Authorization"] = credential.authorization
        return credential

    def _schedule(
        self, request: Request, address: Address, addresses: list[Address], patience: float, due: float, timed_out: bool
    ) -> Wait | None:
        """Set the deadlines of the next attempt. Return its Wait, if a comparison decides when the attempt gives up."""
        if self.closed:
            raise ClientClosed("the client is closed", "not_applied")
        now = request.sent = monotonic()
        silent = now + patience if len(addresses) > 1 else math.inf
        transfer = len(request.body or b"") / _SLOWEST_BYTES_PER_SECOND
        wait = None
        if request.subject is not None and len(addresses) > 1:
            wait = Wait(self.pool.comparisons, self.driver, addresses, address, request, patience + transfer)
        elif request.repeatable and len(addresses) > 1:
            due = min(due, silent + request.wait + transfer)
        elif request.repeatable and not timed_out:
            # With one coordinator, only another connection can do better. A call that was silent on two is just slow.
            allowed = patience + request.wait + transfer
            wait = Wait(self.pool.comparisons, self.driver, addresses, address, request, allowed)
        request.gives_up = wait.gives_up if wait else None

        # The coordinator and the dialer give up a little earlier, because both can report a certain outcome.
        early = due - slack(due)
        if early <= now:
            raise DeadlineExceeded("no time was left for the request", "not_applied")
        if not request.streams:
            request.fields["timeout_ms"] = max(int((early - now) * 1000), 1)
        request.connect_by, request.due = min(early, silent), due
        return wait

    async def _attempt(
        self, sender: Gatherer | Driver, address: Address, request: Request, wait: Wait | None, receive: Receive[T]
    ) -> T:
        """Send a request, and learn from the result about the coordinator, the time and contention."""
        try:
            response = await sender.send(address, request)
            address.has_responded = True
            if wait and not self.closed:
                wait.observe()
            if not request.streams:
                self.pool.clock.observe(response.headers.get("pairdb-time-ms", ""), response.status < 300, request.sent)
            if "pairdb-follow" in response.headers:
                self.pool.contended.report(request.tenant, request.contends, response.headers["pairdb-follow"])
            result = await response.read(address, receive)
        except PairDBError as error:
            address.report(healthy=not isinstance(error, Unavailable | DeadlineExceeded))
            if error._late_stamp:
                self.pool.clock.suspend()
            uses_default = self.tenant is None and not request.path.startswith("/")
            if uses_default and error.reason in ("FORBIDDEN", "TENANT_NOT_FOUND"):
                error.args = (f'{error.args[0]}; the client was given no tenant, so it uses "default"',)
            raise
        address.report(healthy=True)
        return result
