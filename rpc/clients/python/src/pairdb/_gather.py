"""Lets the calls that begin in one round of an event loop share a request. Each call retries by itself."""

import asyncio
import json
from base64 import b64decode, b64encode
from contextlib import closing
from copy import copy
from dataclasses import dataclass
from time import monotonic
from typing import Any

from ._addresses import Address
from ._codec import to_json
from ._driver import Driver
from ._errors import PairDBError, Unavailable
from ._http import MALFORMED, MIXED_CALLS, POLL_SECONDS, Request, Response, exchange_error, response_error, split
from ._interruptions import raise_if_interruption

_MAX_CALLS, _MAX_BYTES, _MAX_CALL_BYTES = 256, 512 << 10, 64 << 10
_MAX_REQUESTS = 64
_REFUSAL_SECONDS = 60
_MESSAGES = {"transactions": ("transact", b"transaction"), "increments": ("increment", b"increment")}
"""The routes whose body is JSON, with the op and the field that carry it in a call."""
_HEADERS = {name: f"pairdb-{name}" for name in ["follow", "version", "type"]}
_HEADERS |= {"is_duplicate": "pairdb-duplicate", "expires_at_ms": "pairdb-expires-at-ms"}
_HEADERS |= {"updated_at": "pairdb-updated-at-ms"}


class Alone(Exception):
    """The call has had no effect, and needs a request of its own."""


@dataclass(eq=False, slots=True)
class _Call:
    request: Request
    answer: asyncio.Future[Response | Exception]
    sender: asyncio.Task[None] | None = None
    timer: asyncio.TimerHandle | None = None

    def check_later(self, address: Address) -> None:
        delay = min(self.request.due - monotonic(), POLL_SECONDS)
        self.timer = asyncio.get_running_loop().call_later(delay, self._check, address)

    def _check(self, address: Address) -> None:
        request = self.request
        if monotonic() >= request.due or (request.gives_up and request.gives_up()):
            self.settle(exchange_error(address, TimeoutError()))
        else:
            self.check_later(address)

    def settle(self, answer: Response | Exception) -> None:
        if not self.answer.done():
            self.answer.set_result(answer)


class Gatherer:
    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._round: dict[tuple[Address, str | None, str | None], list[_Call]] = {}
        """The calls by their address, their authorization, and their tenant if tenants cannot mix there."""
        self._senders: dict[asyncio.Task[None], list[_Call]] = {}
        self._refused_until: dict[str, float] = {}
        self._unmixed_until: dict[str, float] = {}
        self.address: Address | None = None
        """Where the calls of this round go, unless they follow contention."""

    async def send(self, address: Address, request: Request) -> Response:
        """Return the response that the request would get by itself, or raise Alone."""
        large = len(request.body or b"") > _MAX_CALL_BYTES
        if large or self._refused_until.get(address.url, 0) > monotonic() or len(self._senders) >= _MAX_REQUESTS:
            raise Alone
        loop = asyncio.get_running_loop()
        if not self._round:
            self.address = address
            loop.call_soon(self._flush)
        call = _Call(request, loop.create_future())
        tenant = request.tenant if self._unmixed_until.get(address.url, 0) > monotonic() else None
        self._round.setdefault((address, request.headers.get("Authorization"), tenant), []).append(call)
        call.check_later(address)
        try:
            answer = await call.answer
            if isinstance(answer, Exception):
                raise answer
            return answer
        except (asyncio.CancelledError, PairDBError):
            if call.sender and all(other.answer.done() for other in self._senders.get(call.sender, [])):
                call.sender.cancel()
            raise
        finally:
            if call.timer:
                call.timer.cancel()

    def _flush(self) -> None:
        groups, self._round, self.address = self._round, {}, None
        for (address, authorization, _), calls in groups.items():
            live = ((call, _encode(call.request)) for call in calls if not call.answer.done())
            for batch in split(live, _MAX_CALLS, _MAX_BYTES):
                if len(batch) == 1 or len(self._senders) >= _MAX_REQUESTS:
                    for call in batch:
                        call.settle(Alone())
                    continue
                sender = asyncio.create_task(self._exchange(address, authorization, batch), name="pairdb")
                sender.add_done_callback(self._end)
                self._senders[sender] = list(batch)
                for call in batch:
                    call.sender = sender

    def _end(self, sender: asyncio.Task[None]) -> None:
        error = None if sender.cancelled() else sender.exception()
        for call in self._senders.pop(sender):
            if not call.answer.done():
                call.settle(copy(error) if isinstance(error, Exception) else Unavailable("the response ended early"))

    async def _exchange(self, address: Address, authorization: str | None, batch: dict[_Call, bytes]) -> None:
        # The calls of one tenant take that tenant's route, which more proxies know.
        calls = list(batch)
        tenant = calls[0].request.tenant
        mixed = any(call.request.tenant != tenant for call in calls)
        path = MIXED_CALLS if mixed else "batch/calls"
        encoded = (_with_tenant(data, call.request.tenant) if mixed else data for call, data in batch.items())
        body = b'{"calls":[%b]}' % b",".join(encoded)

        headers = {"Authorization": authorization} if authorization else {}
        request = Request("POST", path, {}, headers, body, streams="application/x-ndjson", tenant=tenant)
        request.connect_by = max(call.request.connect_by for call in calls)
        request.due = max(call.request.due for call in calls)
        response = await self._driver.send(address, request)
        if not response.stream:
            raise self._refusal(address, response, mixed)
        with closing(response.stream) as stream:
            try:
                while line := await stream.line(request.due):
                    result = json.loads(line)
                    calls[result.get("index", 0)].settle(_decode(result, response))
            except MALFORMED as error:
                raise_if_interruption(error)
                raise exchange_error(address, error) from error

    def _refusal(self, address: Address, response: Response, mixed: bool) -> Exception:
        if response.status == 200:
            return Unavailable(f"{address.url} responded, but not like a coordinator")
        error = response_error(address, response)
        if response.status in (404, 405, 501) or (response.status == 403 and not error.request_id):
            paused_until = self._unmixed_until if mixed else self._refused_until
            paused_until[address.url] = monotonic() + _REFUSAL_SECONDS
            return Alone()
        return Alone() if error.reason == "INVALID_REQUEST" or response.status == 413 else error


def _encode(request: Request) -> bytes:
    op = "list" if request.short_listing else request.method.lower()
    fields = {"op": op, "traceparent": request.headers.get("traceparent"), **request.fields}
    call: dict[str, object] = {name: value for name, value in fields.items() if value}
    if request.path in _MESSAGES:
        op, field = _MESSAGES[request.path]
        return b'%b,"%b":%b}' % (to_json(call | {"op": op}).removesuffix(b"}"), field, request.body or b"")
    if request.path == "query" and request.body:  # The fields of its body belong into the call itself.
        return b"%b,%b" % (to_json(call | {"op": "query"}).removesuffix(b"}"), request.body.removeprefix(b"{"))
    if request.body is not None:
        call["value"] = b64encode(request.body).decode()
    return to_json(call)


def _with_tenant(call: bytes, tenant: str) -> bytes:
    return b'{"tenant_id":%b,%b' % (to_json(tenant), call.removeprefix(b"{"))


def _decode(result: dict[str, Any], shared: Response) -> Response | Alone:
    if result.get("value_omitted"):
        return Alone()
    headers = {header: str(result[name]) for name, header in _HEADERS.items() if result.get(name)}
    headers["pairdb-time-ms"] = shared.headers.get("pairdb-time-ms", "")
    if "error" in result:
        return Response(result["status"], headers, parsed=result["error"])
    parsed = result.get("transaction") or result.get("increment") or result.get("page")
    return Response(204, headers, b64decode(result.get("value", "")), parsed=parsed)
