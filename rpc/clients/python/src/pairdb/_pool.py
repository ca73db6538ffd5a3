"""The open connections of a client."""

import os
from collections import defaultdict
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable
from typing import cast

import httpcore
import httpx

from ._driver import Transport

_MAX_IDLE = 48


class Pool:
    """Lends each request a transport of its own, with one connection. Safe for threads.

    The pool of one shared transport would examine all its connections for each request, which takes milliseconds.
    """

    def __init__(self, new_transport: Callable[[], Transport]) -> None:
        self._new_transport = new_transport
        self._idle: defaultdict[bytes, list[Transport]] = defaultdict(list)
        self._all: set[Transport] = set()
        self._pid = os.getpid()

    async def send(self, request: httpx.Request) -> httpx.Response:
        """Return the response as soon as its headers have arrived. The caller must close the response."""
        if self._pid != os.getpid():  # After a fork, shared connections would mix up the responses.
            self._idle, self._all, self._pid = defaultdict(list), set(), os.getpid()
        method, url, headers = request.method, str(request.url), request.headers.raw
        message = httpcore.Request(method, url, headers=headers, content=request.content, extensions=request.extensions)
        idle = self._idle[request.url.netloc]
        try:
            transport = idle.pop()
        except IndexError:
            transport = self._new_transport()
            self._all.add(transport)
        try:
            response = await transport.handle_async_request(message)
        except BaseException:
            await self._discard(transport)
            raise

        async def give_back(intact: bool) -> None:
            if intact and len(idle) < _MAX_IDLE and transport in self._all:
                idle.append(transport)
            else:
                await self._discard(transport)

        return httpx.Response(response.status, headers=response.headers, stream=_Loan(response, give_back))

    async def close(self) -> None:
        for transport in self._all.copy():
            await self._discard(transport)

    async def _discard(self, transport: Transport) -> None:
        self._all.discard(transport)
        await transport.aclose()


class _Loan(httpx.AsyncByteStream):
    """A response body that returns its transport to the pool when it is closed."""

    def __init__(self, response: httpcore.Response, give_back: Callable[[bool], Awaitable[None]]) -> None:
        self._response, self._give_back = response, give_back

    def __aiter__(self) -> AsyncIterator[bytes]:
        return aiter(cast(AsyncIterable[bytes], self._response.stream))

    async def aclose(self) -> None:
        intact = False
        try:
            await self._response.aclose()
            intact = True
        finally:
            await self._give_back(intact)
