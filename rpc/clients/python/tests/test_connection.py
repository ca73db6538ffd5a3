"""The blocking client's HTTP, against servers that send given bytes."""

import socket
import threading
from collections.abc import Iterator
from contextlib import closing
from time import monotonic
from typing import Any

import pytest
from conftest import Handler, Serve, failure, silent

from pairdb import Client
from pairdb._addresses import TLS, Address
from pairdb._blocking_driver import BlockingDriver, run
from pairdb._http import Request, Response

OK = b"HTTP/1.1 200 OK\r\nEmpty:\r\nPairDB-Version: 1 \r\n"
SIZED = OK + b"Content-Length: 5\r\n\r\nvalue"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n2;a=b\r\nva\r\n3\r\nlue\r\n"
CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"

WHOLE = {
    "sized": SIZED,
    "chunked": CHUNKED + b"0\r\n\r\n",
    "trailer": CHUNKED + b"0\r\nPairDB-Version: 2\r\n\r\n",
    "offer of an upgrade": SIZED.replace(b"Empty:", b"Connection: Upgrade\r\nUpgrade: h2c"),
    "interim": CONTINUE + b"HTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\n" + SIZED,
}
LAST = {
    "close": SIZED.replace(b"Empty:", b"Connection: close"),
    "HTTP/1.0": SIZED.replace(b"1.1", b"1.0"),
    "second response": SIZED + SIZED.replace(b"value", b"wrong"),
    "start of a second response": SIZED + b"HT",
    "surplus": SIZED + b"?",
}
MALFORMED = {
    "other protocol": b"-ERR unknown command\r\n",
    "header": OK + b"no colon\r\n\r\n",
    "negative length": OK + b"Content-Length: -1\r\n\r\n",
    "two lengths": SIZED.replace(b"Empty:", b"Content-Length: 2"),
    "length and chunks": WHOLE["chunked"].replace(b"Empty:", b"Content-Length: 2"),
    "chunk": CHUNKED + b"x\r\n",
    "upgrade": b"HTTP/1.1 101 X\r\nConnection: upgrade\r\nUpgrade: h2c\r\n\r\n",
    "interim content": b"HTTP/1.1 199 X\r\nContent-Length: 1\r\n\r\n?" + SIZED,
    "long status": b"HTTP/1.1 200 " + b"x" * 200_000,
    "long header": OK + b"Long: " + b"x" * 200_000,
    "many headers": OK + b"A: b\r\n" * 40_000,
    "long trailer": CHUNKED + b"0\r\nLong: " + b"x" * 200_000,
    "many interim responses": CONTINUE * 10_000,
}


@pytest.fixture
def driver() -> Iterator[BlockingDriver]:
    driver = BlockingDriver(TLS(None, None, None))
    yield driver
    run(driver.close())


@pytest.fixture(params=[1, 65536], ids=["bytewise", "at once"])
def any_packets(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pairdb._connection._READ_BYTES", request.param)


class Repeater:
    """Gives each request the same response, and closes no connection."""

    def __init__(self, response: bytes) -> None:
        self._response = response
        self.connections = 0

    def __call__(self, connection: socket.socket) -> None:
        self.connections += 1
        while connection.recv(65536):
            connection.sendall(self._response)


def once(*responses: bytes) -> Handler:
    """Return a handler that gives each connection the next response, and then ends the connection."""
    remaining = iter(responses)

    def respond(connection: socket.socket) -> None:
        connection.recv(65536)
        connection.sendall(next(remaining))
        connection.shutdown(socket.SHUT_WR)
        silent(connection)

    return respond


def send(driver: BlockingDriver, address: Address, **options: Any) -> Response:
    due = monotonic() + 120
    return run(driver.send(address, Request("PUT", "/", connect_by=due, due=due, **options)))


@pytest.mark.usefixtures("any_packets")
@pytest.mark.parametrize("case", WHOLE)
def test_whole_response_keeps_its_connection(driver: BlockingDriver, serve: Serve, case: str) -> None:
    server = Repeater(WHOLE[case])
    address = Address(serve(server), False)
    for _ in range(2):
        response = send(driver, address)
        assert (response.status, response.headers["pairdb-version"], response.content) == (200, "1", b"value")
        assert "link" not in response.headers
    assert server.connections == 1


@pytest.mark.usefixtures("any_packets")
@pytest.mark.parametrize("case", LAST)
def test_last_response_ends_its_connection(driver: BlockingDriver, serve: Serve, case: str) -> None:
    server = Repeater(LAST[case])
    address = Address(serve(server), False)
    assert [send(driver, address).content for _ in range(2)] == [b"value"] * 2
    assert server.connections == 2


@pytest.mark.parametrize("header", [b"", b"Content-Length: 5\r\n", b"Transfer-Encoding: chunked\r\n"])
def test_status_204_has_no_content(driver: BlockingDriver, serve: Serve, header: bytes) -> None:
    address = Address(serve(Repeater(b"HTTP/1.1 204 X\r\n%s\r\n" % header)), False)
    assert [send(driver, address).content for _ in range(2)] == [b""] * 2


@pytest.mark.usefixtures("any_packets")
def test_content_without_length_ends_with_the_connection(driver: BlockingDriver, serve: Serve) -> None:
    assert send(driver, Address(serve(once(OK + b"\r\nvalue")), False)).content == b"value"


@pytest.mark.parametrize("case", WHOLE)
def test_truncated_response_leaves_doubt(serve: Serve, case: str) -> None:
    prefixes = [WHOLE[case][:length] for length in range(len(WHOLE[case]))]
    with Client(serve(once(*prefixes)), idempotent=False) as db:
        for prefix in prefixes:
            error = failure(db.put, "k", "v")
            assert (error.reason, error.outcome) == ("UNAVAILABLE", "in_doubt"), prefix


@pytest.mark.parametrize("case", MALFORMED)
def test_malformed_response_leaves_doubt(serve: Serve, case: str) -> None:
    with Client(serve(Repeater(MALFORMED[case])), idempotent=False) as db:
        error = failure(db.put, "k", "v")
    assert (error.reason, error.outcome) == ("UNAVAILABLE", "in_doubt")


@pytest.mark.usefixtures("any_packets")
@pytest.mark.parametrize("response", [SIZED, WHOLE["trailer"], OK + b"\r\nvalue"], ids=["sized", "chunked", "closed"])
def test_stream_has_all_its_content(driver: BlockingDriver, serve: Serve, response: bytes) -> None:
    response = response.replace(b"Empty:", b"Content-Type: Text/Lines; charset=utf-8").replace(b"lue", b"\nu\n")
    stream = send(driver, Address(serve(once(response)), False), streams="text/lines").stream
    assert stream
    with closing(stream):
        lines = [run(stream.line(monotonic() + 120)) for _ in range(3)]
    assert lines == [bytearray(b"va"), bytearray(b"u"), None]


@pytest.mark.parametrize("stays_open", [False, True])
def test_early_response_ends_the_request(driver: BlockingDriver, serve: Serve, stays_open: bool) -> None:
    done = threading.Event()

    def refuse(connection: socket.socket) -> None:
        connection.recv(1)
        connection.sendall(b"HTTP/1.1 413 X\r\nContent-Length: 0\r\n\r\n")
        if stays_open:
            done.wait()

    address = Address(serve(refuse), False)
    statuses = [send(driver, address, body=bytes(32 << 20)).status for _ in range(2)]
    done.set()
    assert statuses == [413, 413]


@pytest.mark.parametrize("text", ["a\r\nB: c", "a\nB: c", "a\rb", "a\0"])
def test_header_cannot_be_injected(driver: BlockingDriver, text: str) -> None:
    for headers in {"A": text}, {text: "a"}:
        error = failure(send, driver, Address("127.0.0.1:1", False), headers=headers)
        assert (error.reason, error.outcome) == ("INVALID_REQUEST", "not_applied")


def test_handled_exception_is_not_raised_again(driver: BlockingDriver, serve: Serve) -> None:
    try:
        raise LookupError
    except LookupError:
        assert send(driver, Address(serve(once(SIZED * 2)), False)).content == b"value"


@pytest.mark.parametrize("raised", [KeyboardInterrupt, RuntimeError])
def test_exception_of_a_signal_passes_the_parser(
    driver: BlockingDriver, serve: Serve, monkeypatch: pytest.MonkeyPatch, raised: type[BaseException]
) -> None:
    def interrupt(*_: object) -> None:
        raise raised

    monkeypatch.setattr("pairdb._connection._Reader.on_header", interrupt)
    with pytest.raises(raised):
        send(driver, Address(serve(once(SIZED)), False))


@pytest.mark.parametrize("transfer", ["send", "recv"])
def test_time_limit_of_a_signal_reaches_the_caller(
    serve: Serve, monkeypatch: pytest.MonkeyPatch, transfer: str
) -> None:
    """A handler can raise after bytes have moved. A second transfer would leave a response to the next call."""
    caller = threading.current_thread()
    limits = [TimeoutError("the task's time is up")]
    original = getattr(socket.socket, transfer)

    def interrupted(connection: socket.socket, argument: object) -> object:
        result = original(connection, argument)
        if limits and threading.current_thread() is caller:
            raise limits.pop()
        return result

    server = Repeater(SIZED)
    with Client(serve(server)) as db:
        monkeypatch.setattr(socket.socket, transfer, interrupted)
        with pytest.raises(TimeoutError, match="the task's time is up"):
            db.get("first", timeout=2)
        assert db.get("second")
    assert server.connections == 2
