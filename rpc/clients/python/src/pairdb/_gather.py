"""The Gatherer of AsyncClient: the calls that begin in one round of an event loop share a request."""

import asyncio
import json
from contextlib import closing
from copy import copy
from dataclasses import dataclass
from time import monotonic

from ._addresses import Address
from ._calls import RESULTS, Alone, Party, Route, batches, decode, is_shareable, shared_request
from ._driver import Driver
from ._errors import PairDBError, Unavailable
from ._http import MALFORMED, POLL_SECONDS, Request, Response, exchange_error
from ._interruptions import raise_if_interruption

_MAX_REQUESTS = 64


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


class LoopGatherer:
    def __init__(self, driver: Driver, route: Route) -> None:
        self._driver = driver
        self._route = route
        self._round: dict[Party, list[_Call]] = {}
        self._senders: dict[asyncio.Task[None], list[_Call]] = {}
        self.address: Address | None = None

    def takes(self, request: Request) -> bool:
        return is_shareable(request)

    async def sleep(self, seconds: float) -> None:
        await self._driver.sleep(seconds)

    async def send(self, address: Address, request: Request) -> Response:
        party = self._route.party(address, request)
        if not party or len(self._senders) >= _MAX_REQUESTS:
            raise Alone
        loop = asyncio.get_running_loop()
        if not self._round:
            self.address = address
            loop.call_soon(self._flush)
        call = _Call(request, loop.create_future())
        self._round.setdefault(party, []).append(call)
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
            for batch in batches(call for call in calls if not call.answer.done()):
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
        calls = list(batch)
        request = shared_request(authorization, batch)
        request.streams = RESULTS
        response = await self._driver.send(address, request)
        if not response.stream:
            raise self._route.refusal(address, request, response)
        with closing(response.stream) as stream:
            try:
                while line := await stream.line(request.due):
                    result = json.loads(line)
                    calls[result.get("index", 0)].settle(decode(result, response))
            except MALFORMED as error:
                raise_if_interruption(error)
                raise exchange_error(address, error) from error
