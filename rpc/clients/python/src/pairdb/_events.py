"""Server-sent events across connections."""

from collections.abc import AsyncGenerator, Callable
from contextlib import closing
from functools import partial
from time import monotonic

from ._errors import DeadlineExceeded, PairDBError, Unavailable
from ._http import Request, Response, Stream
from ._session import Session, backoff, log

_SILENCE_SECONDS = 20  # A coordinator sends an event at least every 15 s.

Event = dict[str, str]


async def events(session: Session, new_request: Callable[[], Request]) -> AsyncGenerator[tuple[Event, bool], None]:
    """Yield events, each with whether it is the first of its connection, and reconnect forever.

    The stream fails after a permanent error, or if the very first event does not arrive within the timeout.
    """
    begun = False
    while True:
        request = new_request()
        request.headers["Accept"] = request.streams = "text/event-stream"
        request.urgent = True
        try:
            stream, event = await session.call(request, session.due(), partial(_first_event, request))
        except PairDBError as error:
            if not (begun and error.temporary):
                raise
            log.warning("reconnecting a stream: %s", error)
            await session.driver.sleep(error.retry_after)
        else:
            begun = True
            try:
                with closing(stream):
                    yield event, True
                    while following := await _next_event(stream, monotonic() + _SILENCE_SECONDS):
                        yield following, False
            except (Unavailable, DeadlineExceeded):
                assert request.address
                request.address.report(healthy=False)
        await session.driver.sleep(backoff(1, 0.2))


async def _first_event(request: Request, response: Response) -> tuple[Stream, Event]:
    if not response.stream:
        raise ValueError("want a stream of events")
    try:
        event = await _next_event(response.stream, request.due)
        if event is None or "retry" in event:  # The coordinator hides temporary errors from browsers.
            raise Unavailable("the coordinator cannot continue the stream now")
    except BaseException:
        response.stream.close()
        raise
    return response.stream, event


async def _next_event(stream: Stream, due: float) -> Event | None:
    event: Event = {}
    while (line := await stream.line(due)) is not None:
        name, _, value = line.decode().partition(":")
        if name:
            event[name] = value.strip()
        elif event and not line:
            return event
    return None
