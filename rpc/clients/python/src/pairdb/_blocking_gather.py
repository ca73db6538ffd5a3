"""The calls of `Client.gather`, which share a request.

Each function of `gather` returns one call, whose operation is suspended where it would send its request. Once all
functions have returned, the requests are sent together. The operations then go on in step, so that their retries share
a pause and a request too.
No function of the application is ever suspended, so none meets the locks or thread-local values of another.
"""

import json
from collections.abc import Callable, Coroutine, Generator, Iterable, Iterator
from contextvars import copy_context
from copy import copy
from dataclasses import dataclass
from time import monotonic
from types import coroutine
from typing import Any, Generic, NoReturn, TypeVar

from ._addresses import Address
from ._blocking_driver import run
from ._calls import RESULTS, Alone, Party, Route, batches, decode, is_shareable, shared_request
from ._driver import Driver, T
from ._errors import InvalidRequest, Outcome, PairDBError, Unavailable
from ._help import internal
from ._http import MALFORMED, Request, Response, exchange_error
from ._interruptions import raise_if_interruption

T_co = TypeVar("T_co", covariant=True)


def _misuse(what: str) -> InvalidRequest:
    want = 'want a function that returns one call as it is, such as lambda d: d.get("a")'
    return InvalidRequest(f"{what}, {want}; the results exist only after gather", "not_applied")


@dataclass(eq=False, slots=True)
class _Attempt:
    address: Address
    request: Request
    answer: Response | Exception | None = None


@dataclass(slots=True)
class _Pause:
    until: float


_Wait = _Attempt | _Pause


@coroutine
def _suspend(wait: _Wait) -> Generator[_Wait, None, None]:
    yield wait


class Call(Generic[T_co]):
    """A call that `gather` will send. It has no result yet, so the function must return it as it is."""

    @internal
    def __init__(self, operation: Coroutine[Any, None, T_co]) -> None:
        self._operation = operation
        self._context = copy_context()  # The operation's span must not become the parent of the next call.
        self._result: Any = None
        self._error: Exception | None = None
        self._wait: _Wait | None = None
        self._step()
        self._writes = isinstance(self._wait, _Attempt) and self._wait.request.writes

    def _step(self) -> None:
        """Run the operation until it waits, or to its end."""
        self._wait = None
        try:
            self._wait = self._context.run(self._operation.send, None)
        except StopIteration as end:
            self._result = end.value

    def _resume(self) -> None:
        try:
            self._step()
        except Exception as error:
            raise_if_interruption(error)
            self._error = error

    def _contradicts(self, outcome: Outcome | None) -> bool:
        """Tell whether this is a write that did not have the outcome. No outcome means that nothing was written."""
        own = getattr(self._error, "outcome", None) if self._error else "applied"
        return self._writes and own != (outcome or "not_applied")

    def __bool__(self) -> NoReturn:
        raise _misuse("a function of gather tests the result of its call")

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(_misuse(f"a function of gather uses .{name} of its call's result").args[0])


class Listing(Call[list[T]]):
    """The call of an iterator. If the function iterates by itself, the call needs a request of its own."""

    def __iter__(self) -> Iterator[T]:
        while isinstance(self._wait, _Attempt):
            self._wait.answer = Alone()
            self._step()
        return iter(self._result)


class Round:
    """The Gatherer of one `gather`."""

    def __init__(self, driver: Driver, route: Route) -> None:
        self._driver = driver
        self._route = route
        self._attempts: list[_Attempt] = []
        self._started = False
        self._ended = False
        self.address: Address | None = None

    def run(self, functions: Iterable[Callable[[], object]]) -> tuple[object, ...]:
        """Return the results of the functions' calls, or raise the error of the first that has failed."""
        returned: list[object] = []
        try:
            for function in functions:
                first = len(self._attempts)
                returned.append(function())
                self._check(len(returned), returned[-1], self._attempts[first:])
            self._started = True
            calls = dict.fromkeys(call for call in returned if isinstance(call, Call))
            self._finish(list(calls))
            return tuple(each._result if isinstance(each, Call) else each for each in returned)
        finally:
            self._ended = True
            for call in returned:
                if isinstance(call, Call):
                    call._context.run(call._operation.close)

    @staticmethod
    def _check(number: int, returned: object, made: list[_Attempt]) -> None:
        own = returned._wait if isinstance(returned, Call) else None
        if any(attempt is not own and not attempt.answer for attempt in made):
            raise _misuse(f"function {number} of gather makes a call that it does not return")

    def _finish(self, calls: list[Call[object]]) -> None:
        while waiting := [call for call in calls if call._wait]:
            sending = [call for call in waiting if isinstance(call._wait, _Attempt)]
            if sending:
                run(self._flush())
            else:
                until = max(call._wait.until for call in waiting if isinstance(call._wait, _Pause))
                run(self._driver.sleep(max(until - monotonic(), 0)))
            for call in sending or waiting:
                call._resume()

        error = next((call._error for call in calls if call._error), None)
        others = [call for call in calls if call._error is not error]
        if isinstance(error, PairDBError) and any(call._contradicts(error.outcome) for call in others):
            error.outcome = "in_doubt"  # Whoever repeats the gather after "not_applied" must repeat no write.
        if error:
            raise error

    def takes(self, request: Request) -> bool:
        if self._ended:
            raise _misuse("the argument of a function is used after its gather")
        return True  # A call that cannot share waits too, so that a faulty function leaves no write behind.

    async def sleep(self, seconds: float) -> None:
        await (_suspend(_Pause(monotonic() + seconds)) if self._started else self._driver.sleep(seconds))

    async def send(self, address: Address, request: Request) -> Response:
        attempt = _Attempt(address, request)
        self._attempts.append(attempt)
        self.address = self.address or address
        await _suspend(attempt)
        if isinstance(attempt.answer, Response):
            return attempt.answer
        raise attempt.answer or Alone()

    async def _flush(self) -> None:
        self.address = None  # A retry must be free to choose another coordinator.
        waiting, self._attempts = self._attempts, []
        parties: dict[Party, list[_Attempt]] = {}
        for attempt in waiting:
            party = is_shareable(attempt.request) and self._route.party(attempt.address, attempt.request)
            if party and not attempt.answer:
                parties.setdefault(party, []).append(attempt)

        for (address, authorization, _), attempts in parties.items():
            for batch in batches(attempts):
                failure: Exception = Unavailable("the response ended early")
                try:
                    await self._exchange(address, authorization, batch)
                except (PairDBError, Alone) as error:
                    failure = error
                for attempt in batch:
                    attempt.answer = attempt.answer or copy(failure)

    async def _exchange(self, address: Address, authorization: str | None, batch: dict[_Attempt, bytes]) -> None:
        """Read the response whole, because the driver closes the connection of a stream."""
        attempts = list(batch)
        if len(attempts) == 1:
            raise Alone
        request = shared_request(authorization, batch)
        request.gives_up = lambda: all(each.request.gives_up and each.request.gives_up() for each in attempts)
        response = await self._driver.send(address, request)
        if response.status != 200 or response.content_type != RESULTS:
            raise self._route.refusal(address, request, response)
        try:
            for result in map(json.loads, response.content.splitlines()):
                attempts[result.get("index", 0)].answer = decode(result, response)
        except MALFORMED as error:
            raise_if_interruption(error)
            raise exchange_error(address, error) from error
