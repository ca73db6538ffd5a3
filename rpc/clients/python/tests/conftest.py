"""Runs each test with both clients, and offers a network that fails."""

import inspect
import os
import re
import socket
import socketserver
import subprocess
import sys
import threading
import time
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from textwrap import dedent
from typing import Any, cast

import pytest
from anyio.from_thread import BlockingPortal, start_blocking_portal

from pairdb import AsyncClient, AsyncLease, Client, PairDBError
from pairdb.testing import Cluster

TESTDATA = Path(__file__).parents[4] / "testdata"

Connect = Callable[..., Client]
Handler = Callable[[socket.socket], object]
Serve = Callable[[Handler], str]


class Bridge:
    """Gives an object for asyncio the interface of its blocking twin. The event loop runs in another thread."""

    def __init__(self, target: object, portal: BlockingPortal) -> None:
        self._target, self._portal = target, portal

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._target, name)
        return partial(self._call, found) if callable(found) else found

    def _call(self, method: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        if inspect.iscoroutinefunction(method):
            return self._portal.call(partial(method, *args, **kwargs))
        result = method(*args, **kwargs)
        if isinstance(result, AsyncClient):
            return Bridge(result, self._portal)
        if isinstance(result, AbstractAsyncContextManager):
            return self._enter(result)
        return self._iterate(result) if inspect.isasyncgen(result) else result

    @contextmanager
    def _enter(self, manager: AbstractAsyncContextManager[object]) -> Iterator[object]:
        with self._portal.wrap_async_context_manager(manager) as entered:
            yield Bridge(entered, self._portal) if isinstance(entered, AsyncLease) else entered

    def _iterate(self, items: AsyncGenerator[object, None]) -> Iterator[object]:
        try:
            while (item := self._portal.call(anext, items, ...)) is not ...:
                yield item
        finally:
            self._portal.call(items.aclose)


@pytest.fixture(autouse=True)
def patience(monkeypatch: pytest.MonkeyPatch) -> None:
    """No default time limit ends a call just because the machine is busy."""
    monkeypatch.setitem(Client.__init__.__kwdefaults__ or {}, "timeout", 120)
    monkeypatch.setattr("pairdb._stamps._MAX_TIMEOUT_SECONDS", 120)
    monkeypatch.setattr("pairdb._stamps._MAX_DELAY_SECONDS", 120)
    monkeypatch.setattr("pairdb._comparison._SLOW_SECONDS", 120)
    monkeypatch.setattr("pairdb._lease._CLEANUP_SECONDS", 120)


@pytest.fixture
def cluster(pairdb_shared_cluster: Cluster) -> Cluster:
    """The tests keep apart by their tenants, because a reset can take a second."""
    return pairdb_shared_cluster


@pytest.fixture
def tenant(cluster: Cluster) -> str:
    return cluster.new_tenant()


@pytest.fixture
def blocking(cluster: Cluster, tenant: str) -> Iterator[Client]:
    with cluster.client(tenant=tenant) as client:
        yield client


@pytest.fixture(params=["blocking", "asyncio"])
def connect(request: pytest.FixtureRequest, cluster: Cluster, tenant: str) -> Iterator[Connect]:
    with ExitStack() as stack:
        portal = stack.enter_context(start_blocking_portal()) if request.param == "asyncio" else None

        def connect(addresses: object = cluster.addresses["http"], **options: Any) -> Client:
            to, options = cast(str, addresses), {"tenant": tenant, **options}
            client = cast(Client, Bridge(AsyncClient(to, **options), portal)) if portal else Client(to, **options)
            stack.callback(client.close)
            return client

        yield connect


@pytest.fixture
def db(connect: Connect) -> Client:
    return connect()


@pytest.fixture
def dns(monkeypatch: pytest.MonkeyPatch) -> dict[str, list[str]]:
    """The addresses of names. The lookup of a name without any fails."""
    records: dict[str, list[str]] = {}
    real = socket.getaddrinfo

    def look_up(host: str, *args: Any, **kwargs: Any) -> list[Any]:
        ips = records.get(host, [host])
        if not ips:
            raise socket.gaierror("DNS is down")
        return [found for ip in ips for found in real(ip, *args, **kwargs)]

    monkeypatch.setattr("socket.getaddrinfo", look_up)
    return records


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128


@pytest.fixture
def serve() -> Iterator[Serve]:
    """Starts TCP servers that pass each connection to a function, and returns their addresses."""
    with ExitStack() as stack:

        def serve(handler: Handler, at: tuple[str, int] = ("127.0.0.1", 0)) -> str:
            class Connection(socketserver.BaseRequestHandler):
                def handle(self) -> None:
                    with suppress(OSError):
                        handler(self.request)

            server = stack.enter_context(Server(at, Connection))
            threading.Thread(target=server.serve_forever, args=[0.005]).start()
            stack.callback(server.shutdown)
            return f"{at[0]}:{server.server_address[1]}"

        yield serve


def silent(connection: socket.socket) -> None:
    while connection.recv(65536):
        pass


class Relay:
    """Forwards connections to the coordinator, through functions that a test can replace."""

    def __init__(self, cluster: Cluster, serve: Serve) -> None:
        self.requests: Callable[[bytes], bytes] = lambda data: data
        self.responses: Callable[[bytes], bytes] = lambda data: data
        self.connections: set[socket.socket] = set()
        self.forgotten: set[socket.socket] = set()
        """The connections whose requests vanish, as behind a firewall that has dropped them."""
        self.sent = bytearray()
        self._port = int(cluster.addresses["http"].rpartition(":")[2])
        self.address = serve(self._forward)

    def take(self, pattern: bytes) -> list[bytes]:
        """Return the matches in what clients have sent since the last call."""
        sent, self.sent = self.sent, bytearray()
        return re.findall(pattern, bytes(sent))

    def cut(self) -> None:
        for connection in self.connections.copy():
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def _forward(self, client: socket.socket) -> None:
        def pump(source: socket.socket, sink: socket.socket, direction: str) -> None:
            with suppress(OSError):
                while data := source.recv(65536):
                    if source is client:
                        self.sent.extend(data)
                    if source not in self.forgotten:
                        sink.sendall(getattr(self, direction)(data))
            self.connections.discard(client)
            with suppress(OSError):
                sink.shutdown(socket.SHUT_RDWR)

        self.connections.add(client)
        with socket.create_connection(("127.0.0.1", self._port)) as server:
            threading.Thread(target=pump, args=[server, client, "responses"], daemon=True).start()
            pump(client, server, "requests")


@pytest.fixture
def relay(cluster: Cluster, serve: Serve) -> Relay:
    return Relay(cluster, serve)


def eventually(condition: Callable[[], object]) -> None:
    for _ in range(12_000):
        if condition():
            return
        time.sleep(0.005)
    pytest.fail("the condition never held")


def short_times(first: float = 0.2) -> Iterator[float]:
    """Yield growing timeouts. The caller stops once a call has got far enough before its timeout."""
    yield from (first * 2**doublings for doublings in range(8))
    pytest.fail("no timeout was long enough")


def failure(call: Callable[..., object], *args: object, **options: object) -> PairDBError:
    with pytest.raises(PairDBError) as raised:
        call(*args, **options)
    return raised.value


def run_python(code: str, **settings: object) -> str:
    """Run a program with variables COORDINATOR_*, and return its output."""
    environment = os.environ | {f"COORDINATOR_{name.upper()}": str(value) for name, value in settings.items()}
    return subprocess.check_output([sys.executable, "-c", dedent(code)], env=environment, text=True, timeout=120)
