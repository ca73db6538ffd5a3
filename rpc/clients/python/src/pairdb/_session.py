"""Requests with deadlines, retries and failover. Every operation goes through Session.call or Session.events."""

import logging
import random
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from time import monotonic
from typing import Literal
from urllib.parse import quote, urlencode
from weakref import WeakValueDictionary

import httpcore
import httpx
from httpx_sse import EventSource, ServerSentEvent

from ._addresses import Addresses
from ._driver import Driver, Semaphore, T
from ._entry import Duration, encode, seconds
from ._errors import (
    ClientClosed,
    DeadlineExceeded,
    InvalidRequest,
    PairDBError,
    Unauthenticated,
    Unavailable,
    decode_error,
    error_for,
    final_outcome,
)
from ._pool import Pool

Consistency = Literal["one", "quorum", "all"]
Token = str | Callable[[], str | Awaitable[str]]

log = logging.getLogger("pairdb")

_MAX_REQUESTS = 32  # Watches and leases do not count, so that load cannot delay a renewal.
_SILENCE_SECONDS = 20  # A coordinator sends an event at least every 15 s.
_SLOWEST_BYTES_PER_SECOND = 1 << 20
_BROKEN = (httpcore.NetworkError, httpcore.ProtocolError, httpcore.TimeoutException, httpx.HTTPError, OSError)


@dataclass
class Request:
    method: str
    path: str
    """The path below the tenant."""
    query: Mapping[str, object] = field(default_factory=dict)
    """The parameters. Those that are None or False are left out."""
    headers: Mapping[str, str | None] = field(default_factory=dict)
    body: bytes | Mapping[str, object] = b""
    writes: bool = False
    """Whether the request changes something. Such a request must be safe to repeat."""
    urgent: bool = False
    """Whether the request is exempt from _MAX_REQUESTS."""
    wait: float = 0
    """How many seconds the coordinator may hold the request on purpose."""
    sent: float = field(default=0, init=False)
    """When the last attempt began."""
    doubt: bool = field(default=False, init=False)
    """Whether a failed attempt may have taken effect."""


def backoff(failures: int, shortest: float = 0.02, longest: float = 1) -> float:
    """Return a pause that doubles with each failure. Jitter shortens the pause by up to half."""
    return min(shortest * 2.0 ** min(failures - 1, 20), longest) * random.uniform(0.5, 1)


def reserve(due: float) -> float:
    """Return how long before the deadline retries end. A hasty attempt would put a certain outcome in doubt."""
    return min((due - monotonic()) / 8, 0.25)


class Session:
    """The state that the operations of one client share."""

    def __init__(
        self,
        driver: Driver,
        addresses: Addresses,
        tenant: str,
        token: Token | None,
        timeout: Duration,
        consistency: Consistency | None,
    ) -> None:
        if not tenant:
            raise InvalidRequest("tenant is empty")
        self.driver, self.consistency, self.timeout = driver, consistency, seconds("timeout", timeout)
        self.turns: WeakValueDictionary[str, Semaphore] = WeakValueDictionary()
        """The keys on which transactions take turns, because of a conflict."""
        self._addresses, self._pool = addresses, Pool(driver.transport)
        self._root = f"/v1/tenants/{quote(tenant, safe='').replace('.', '%2E')}/"
        self._token = None if callable(token) else token
        self._get_token = token if callable(token) else None
        self._slots = driver.semaphore(_MAX_REQUESTS)
        self._closed = False

    def due(self, timeout: Duration | None = None) -> float:
        """Return the deadline of an operation that begins now."""
        return monotonic() + (self.timeout if timeout is None else seconds("timeout", timeout))

    async def close(self) -> None:
        """Close the connections, and end all watches and mirrors. Leases that are still held count as lost."""
        try:
            await self.driver.close()  # The release of a cancelled lease may still need a connection.
        finally:
            self._closed = True
            await self._pool.close()

    async def call(self, request: Request, due: float, parse: Callable[[httpx.Response], T]) -> T:
        """Return the parsed response. A response that parse cannot read counts as not from a coordinator."""

        async def receive(response: httpx.Response, _: str) -> T:
            await response.aread()
            return parse(response)

        if request.urgent:
            return await self._retry(request, due, receive)
        if not await self._slots.acquire(due - reserve(due)):
            message = f"the client had {_MAX_REQUESTS} other requests in flight"
            raise DeadlineExceeded(message, "not_applied" if request.writes else None)
        try:
            return await self._retry(request, due, receive)
        finally:
            self._slots.release()

    async def events(self, request: Callable[[], Request]) -> AsyncGenerator[tuple[ServerSentEvent, bool], None]:
        """Yield server-sent events, each with whether it is the first of its connection, and reconnect forever.

        The stream fails after a permanent error, or if the very first event does not arrive within the timeout.
        """

        async def receive(
            response: httpx.Response, url: str
        ) -> tuple[str, AsyncGenerator[ServerSentEvent, None], ServerSentEvent]:
            stream = EventSource(response).aiter_sse()
            cleanup.push_async_callback(response.aclose)
            cleanup.push_async_callback(stream.aclose)
            first = await anext(stream, None)
            if first is None or first.retry is not None:  # The coordinator hides temporary errors from browsers.
                await cleanup.aclose()
                raise Unavailable(f"{url} cannot continue the stream now")
            return url, stream, first

        begun = False
        while True:
            async with AsyncExitStack() as cleanup:
                try:
                    url, stream, event = await self._retry(request(), self.due(), receive)
                except PairDBError as error:
                    if not (begun and error.temporary):
                        raise
                    log.warning("reconnecting a stream: %s", error)
                    await self.driver.sleep(error.retry_after)
                else:
                    begun = True
                    yield event, True
                    while following := await self._next_event(url, stream):
                        yield following, False
            await self.driver.sleep(backoff(1, 0.2))

    async def _next_event(self, url: str, stream: AsyncGenerator[ServerSentEvent, None]) -> ServerSentEvent | None:
        try:
            return await self.driver.within(monotonic() + _SILENCE_SECONDS, anext(stream, None))
        except _BROKEN:
            self._addresses.report(url, healthy=False)
            return None

    async def _retry(self, request: Request, due: float, receive: Callable[[httpx.Response, str], Awaitable[T]]) -> T:
        last_start = due - reserve(due)
        # The time after which a coordinator counts as silent doubles, so that a large response arrives in the end.
        patience = min(max((due - monotonic() - request.wait) / 3, 1), 3)
        may_refresh = self._get_token is not None
        attempts, failure = 0, None
        untrusted: set[str] = set()
        while True:
            attempts += 1
            url, token = self._addresses.pick(), None
            try:
                token = await self._current_token(due)
                message = self._message(request, url, token)
                allowed = patience + request.wait + len(message.content) / _SLOWEST_BYTES_PER_SECOND
                request.sent = monotonic()
                limit = min(due, request.sent + allowed) if self._addresses.count > 1 else due
                result = await self._attempt(message, url, limit, receive)
            except PairDBError as raised:
                error = raised
            else:
                self._addresses.report(url, healthy=True)
                return result

            request.doubt |= error.outcome != "not_applied"
            self._addresses.report(url, healthy=not isinstance(error, Unavailable | DeadlineExceeded))
            if isinstance(error, DeadlineExceeded):
                patience *= 2
            if failure is None or not isinstance(error, DeadlineExceeded):
                failure = error  # An earlier error says more than the timeout that follows.
            if "CERTIFICATE_VERIFY_FAILED" in str(error.__cause__):
                untrusted.add(url)
            if len(untrusted) == self._addresses.count:
                break
            if isinstance(error, Unauthenticated) and may_refresh:
                may_refresh = False
                if self._token == token:
                    self._token = None
            elif error.temporary:
                may_refresh = self._get_token is not None  # A long operation may outlive the new token too.
            else:
                break
            left = last_start - monotonic()
            if left <= error.retry_after:
                break
            log.debug("retrying %s %s: %s", request.method, request.path, error)
            await self.driver.sleep(max(min(backoff(attempts), left), error.retry_after))
        failure.attempts = attempts
        failure.outcome = final_outcome(error, request.doubt) if request.writes else None
        raise failure

    async def _current_token(self, due: float) -> str | None:
        token = self._token
        if token is None and self._get_token is not None:
            try:
                token = self._token = await self.driver.within(due, self.driver.resolve(self._get_token()))
            except Exception as error:
                raise Unauthenticated(f"the token function failed: {error!r}", "not_applied") from error
        return token

    def _message(self, request: Request, url: str, token: str | None) -> httpx.Request:
        if self._closed:
            raise ClientClosed("the client is closed", "not_applied")
        body, headers = request.body, {**request.headers, "Authorization": token and f"Bearer {token.strip()}"}
        if not isinstance(body, bytes):
            headers["Content-Type"] = "application/json"
        try:
            given = {name: value for name, value in request.query.items() if value is not None and value is not False}
            query = urlencode({name: "true" if value is True else value for name, value in given.items()})
            return httpx.Request(
                request.method,
                f"{url}{self._root}{request.path}{query and '?'}{query}",
                headers=[(name.encode(), value.encode()) for name, value in headers.items() if value is not None],
                content=encode(body),
            )
        except (ValueError, httpx.InvalidURL) as error:
            raise InvalidRequest(f"cannot encode the request: {error}", "not_applied") from None

    async def _attempt(
        self, message: httpx.Request, url: str, due: float, receive: Callable[[httpx.Response, str], Awaitable[T]]
    ) -> T:
        """Send one request. Every failure is a PairDBError, which is "not_applied" only if that is certain."""
        if (left := due - monotonic() - reserve(due)) <= 0:
            raise DeadlineExceeded("no time was left for the request", "not_applied")
        # The coordinator and the dialer give up a little earlier, because both can report a certain outcome.
        message.extensions["timeout"] = {"connect": left}
        if message.headers.get("Accept") != "text/event-stream":
            message.headers["PairDB-Timeout-Ms"] = str(max(int(left * 1000), 1))
        status = 0

        async def exchange() -> T:
            nonlocal status
            response = await self._pool.send(message)
            on_failure.push_async_callback(response.aclose)
            if (status := response.status_code) >= 300:
                await response.aread()
                raise decode_error(response.json(), response.headers.get("PairDB-Version"))
            return await receive(response, url)

        try:
            async with AsyncExitStack() as on_failure:
                result = await self.driver.within(due, exchange())
                on_failure.pop_all()
                return result
        except PairDBError:
            raise
        except (httpcore.ConnectError, httpcore.ConnectTimeout) as error:
            raise Unavailable(f"cannot connect to {url}: {error!r}", "not_applied") from error
        except httpcore.LocalProtocolError:  # The text of this error may contain the token.
            raise InvalidRequest("the token, idempotency key or version is no valid header", "not_applied") from None
        except (httpcore.TimeoutException, TimeoutError):
            raise DeadlineExceeded(f"{url} did not respond in time") from None
        except _BROKEN as error:
            raise Unavailable(f"the connection to {url} broke: {error!r}") from error
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            reason = "UNAVAILABLE" if status >= 500 or status in (408, 429) else "UNEXPECTED_RESPONSE"
            raise error_for(reason, f"{url} responded with {status}, but not like a coordinator of 0.2.0") from error
