"""A blocking connection with a deadline. The timeouts of http.client restart with each byte."""

import io
import select
import socket
from collections.abc import Callable
from http.client import HTTPConnection, HTTPResponse
from time import monotonic
from typing import Any

from ._addresses import TLS, Address
from ._driver import IDLE_SECONDS
from ._http import Request, connect_error

_POLL_SECONDS = 0.25  # A thread that waits for a response notices its cancellation within this time.


class Connection(io.RawIOBase):
    """Stands between http.client and the socket. `check` runs before each wait, and may raise an exception."""

    def __init__(self, address: Address, due: float, tls: TLS, check: Callable[[], None]) -> None:
        self._address, self._check = address, check
        try:
            self._socket = socket.create_connection((address.host, address.port), _left(due))
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if address.secure:
                self._socket.settimeout(_left(due))
                self._socket = tls.context().wrap_socket(self._socket, server_hostname=address.host)
        except OSError as error:
            raise connect_error(address, error) from error
        self.disconnect = self._socket.close
        self._unsent: list[bytes] = []
        self.sendall = self._unsent.append  # The head and the body leave in one packet.
        self._http = HTTPConnection(address.host, address.port)
        self._http.default_port = 443 if address.secure else 80
        self._http.sock = self

    def exchange(self, request: Request) -> HTTPResponse:
        self.due, self._used = request.due, monotonic()
        target, headers, body = request.encode()
        self._http.putrequest(request.method, self._address.root + target, skip_host=True, skip_accept_encoding=True)
        self._http.putheader("Host", self._address.authority)
        for name, value in headers.items():
            self._http.putheader(name, value.encode())
        if body is not None:
            self._http.putheader("Content-Length", b"%d" % len(body))
        self._http.endheaders(body)
        data = memoryview(b"".join(self._unsent))
        self._unsent.clear()
        try:
            while data:
                data = data[self._wait(self._socket.send, data) :]
        except OSError:  # A proxy may have responded before it refused the rest of the body.
            self._used -= IDLE_SECONDS
        return self._http.getresponse()

    def reusable(self) -> bool:
        """Report whether the idle connection is still open. Sending on a closed one would put a write in doubt."""
        if monotonic() - self._used >= IDLE_SECONDS:
            return False
        if not hasattr(select, "poll"):
            return not select.select([self._socket], [], [], 0)[0]
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        return not poll.poll(0)

    def _wait(self, transfer: Callable[[Any], int], buffer: object) -> int:
        while monotonic() < self.due:
            self._check()
            timeout = min(_left(self.due), _POLL_SECONDS)
            if timeout != self._socket.gettimeout():
                self._socket.settimeout(timeout)
            try:
                return transfer(buffer)
            except TimeoutError:
                continue
        raise TimeoutError

    def makefile(self, mode: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._wait(self._socket.recv_into, buffer)

    def close(self) -> None:
        """Do nothing, because http.client closes its file after each response."""


def _left(due: float) -> float:
    return max(due - monotonic(), 0.001)
