"""Lets the calls that begin in one round of an event loop share a request. Each call retries by itself."""

import asyncio
import json
from base64 import b64decode, b64encode
from contextlib import closing
from copy import copy
from dataclasses import dataclass, field
from time import monotonic
from typing import Any

from ._addresses import Address
from ._codec import to_json
from ._driver import Driver
from ._errors import PairDBError, Unavailable
from ._http import MALFORMED, Message, Request, Response, digest, exchange_error, response_error

_MAX_CALLS, _MAX_BYTES, _MAX_CALL_BYTES = 256, 512 << 10, 64 << 10
_MAX_REQUESTS = 64
_REFUSAL_SECONDS = 60


class Alone(Exception):
    """The call has had no effect, and needs a request of its own."""


@dataclass
class _Batch:
    message: Message
    calls: list[bytes] = field(default_factory=list)
    answers: list[asyncio.Future[Response | Exception]] = field(default_factory=list)
    size: int = 0
    waiting: int = 0

    def settle(self, index: int, answer: Response | Exception) -> None:
        if not self.answers[index].done():
            self.answers[index].set_result(answer)

    def expire(self, index: int) -> None:
        self.settle(index, exchange_error(self.message.address, TimeoutError()))


class Gatherer:
    def __init__(self, driver: Driver, root: str) -> None:
        self._driver, self._target = driver, f"{root}batch/calls"
        self._open: dict[tuple[Address, str | None], _Batch] = {}
        self._senders: dict[int, asyncio.Task[None]] = {}
        self._refused_until: dict[Address, float] = {}
        self.address: Address | None = None
        """Where the calls of this round go, unless they follow contention."""

    async def send(self, request: Request, single: Message) -> Response:
        """Return the response that the single message would get, or raise Alone."""
        address, loop = single.address, asyncio.get_running_loop()
        refused = self._refused_until.get(address, 0) > monotonic()
        if refused or len(single.body or b"") > _MAX_CALL_BYTES or len(self._senders) >= _MAX_REQUESTS:
            raise Alone
        call, group = _encode(request, single), (address, single.headers.get("Authorization"))
        batch = self._open.get(group)
        if not batch or len(batch.calls) == _MAX_CALLS or batch.size + len(call) > _MAX_BYTES:
            batch = self._open[group] = _Batch(single)
            self.address = self.address or address
            self._senders[id(batch)] = sender = loop.create_task(self._run(batch), name="pairdb")
            sender.add_done_callback(lambda _: self._end(batch))
        timer = loop.call_later(single.due - monotonic(), batch.expire, len(batch.calls))
        batch.calls.append(call)
        batch.answers.append(loop.create_future())
        batch.size += len(call)
        batch.waiting += 1
        batch.message.due = max(batch.message.due, single.due)
        batch.message.connect_by = max(batch.message.connect_by, single.connect_by)
        answer = None
        try:
            answer = await batch.answers[-1]
        finally:
            timer.cancel()
            batch.waiting -= 1
            if not batch.waiting and not isinstance(answer, Response) and id(batch) in self._senders:
                self._open.pop(group, None)
                self._senders[id(batch)].cancel()
        if isinstance(answer, Exception):
            raise answer
        return answer

    def _end(self, batch: _Batch) -> None:
        del self._senders[id(batch)]
        for answer in batch.answers:
            if not answer.done():
                answer.set_result(Unavailable(f"the response of {batch.message.address.url} ended early"))

    async def _run(self, batch: _Batch) -> None:
        await asyncio.sleep(0)  # An eager task would begin before the other calls.
        self._open.clear()
        self.address = None
        live = [index for index, answer in enumerate(batch.answers) if not answer.done()]
        try:
            await self._exchange(batch, live)
        except (Alone, PairDBError) as error:
            for index in live:
                batch.settle(index, copy(error))

    async def _exchange(self, batch: _Batch, live: list[int]) -> None:
        if len(live) < 2:
            raise Alone
        first, address = batch.message, batch.message.address
        body = b'{"calls":[%b]}' % b",".join(batch.calls[index] for index in live)
        headers = {"Content-Type": "application/json", "Content-Digest": digest(body)}
        if "Authorization" in first.headers:
            headers["Authorization"] = first.headers["Authorization"]
        address.use()
        message = Message(address, "POST", self._target, headers, body, first.connect_by, first.due, streams=True)
        response = await self._driver.send(message)
        if not response.stream:
            raise self._refusal(address, response)
        with closing(response.stream) as stream:
            try:
                while line := await stream.line(first.due):
                    result = json.loads(line)
                    batch.settle(live[result.get("index", 0)], _decode(result, response))
            except MALFORMED as error:
                raise exchange_error(address, error) from error

    def _refusal(self, address: Address, response: Response) -> Exception:
        error = response_error(address, response)
        if response.status in (404, 405, 501) or (response.status == 403 and not error.request_id):
            self._refused_until[address] = monotonic() + _REFUSAL_SECONDS
            return Alone()
        return Alone() if error.reason == "INVALID_REQUEST" or response.status == 413 else error


def _encode(request: Request, single: Message) -> bytes:
    headers, query = single.headers, request.query
    fields = {
        "op": request.method.lower(),
        "timeout_ms": int(headers["PairDB-Timeout-Ms"]),
        "traceparent": headers.get("traceparent"),
        "if_match": headers.get("If-Match"),
        "if_none_match": headers.get("If-None-Match"),
        "idempotency_key": headers.get("Idempotency-Key"),
        "stamp_ms": int(headers.get("PairDB-Stamp-Ms", 0)),
        **query,
    }
    call = {name: value for name, value in fields.items() if value}
    if "ttl" in call:
        call["ttl_ms"] = int(call.pop("ttl").removesuffix("ms"))
    if isinstance(request.body, bytes):
        call["value"] = b64encode(request.body).decode()
    elif request.body:
        call.update(op="transact", transaction=request.body)
    return to_json(call).encode()


def _decode(result: dict[str, Any], shared: Response) -> Response | Alone:
    if result.get("value_omitted"):
        return Alone()
    fields = {
        "pairdb-time-ms": shared.headers.get("pairdb-time-ms"),
        "pairdb-follow": result.get("follow"),
        "pairdb-version": result.get("version"),
        "pairdb-duplicate": result.get("is_duplicate"),
        "pairdb-expires-at-ms": result.get("expires_at_ms"),
        "pairdb-type": result.get("type"),
    }
    headers = {name: str(value) for name, value in fields.items() if value}
    if "error" in result:
        return Response(result["status"], headers, parsed=result["error"])
    return Response(204, headers, b64decode(result.get("value", "")), parsed=result.get("transaction"))
