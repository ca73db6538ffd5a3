"""A real cluster for tests: the production engine with three storage nodes in memory, and faults on demand."""

import json
import os
import subprocess
import uuid
from collections.abc import Sequence
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

from ._client import AsyncClient, Client
from ._entry import Duration, seconds


class Cluster:
    """Runs `coordinator -dev -test`: the given program, or else $PAIRDB_COORDINATOR, or else the one on the PATH.

    The cluster writes no files, and ends with `close` or with this process. Faults affect all tenants.

    Attributes:
        addresses: HOST:PORT of "http", "grpc", "redis" and "ops".
    """

    def __init__(self, program: str | None = None) -> None:
        program = program or os.environ.get("PAIRDB_COORDINATOR") or "coordinator"
        try:
            self._process = subprocess.Popen([program, "-dev", "-test"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        except FileNotFoundError:
            raise FileNotFoundError(f"no program {program!r}: put it on the PATH, or set PAIRDB_COORDINATOR") from None
        assert self._process.stdout is not None
        if not (line := self._process.stdout.readline()):
            self.close()
            raise RuntimeError(f"{program} ended with the status {self._process.returncode} before it could serve")
        self.addresses: dict[str, str] = json.loads(line)

    def client(self, **options: Any) -> Client:
        """Return a new client with the options of Client. The caller must close the client."""
        return Client(self.addresses["http"], **options)

    def async_client(self, **options: Any) -> AsyncClient:
        """Return a new client for asyncio. The caller must close the client."""
        return AsyncClient(self.addresses["http"], **options)

    def new_tenant(self) -> str:
        """Create a tenant, and return its name."""
        name = f"test-{uuid.uuid4().hex}"
        self._post("http", "v1/tenants", json.dumps({"tenant_id": name}))
        return name

    def create_index(self, prefix: str, fields: Sequence[str], *, unique: bool = False) -> None:
        """Declare an index for all present and future tenants, and wait until queries can use it."""
        with self.client() as admin:
            admin.create_index(prefix, fields, tenants="*", unique=unique)

    def stop_node(self, node: str) -> None:
        """Make "storage-1", "storage-2" or "storage-3" unreachable. With two stopped, there is no quorum."""
        self._post("ops", f"dev/nodes/{node}/stop")

    def start_node(self, node: str) -> None:
        """Make a stopped node reachable again."""
        self._post("ops", f"dev/nodes/{node}/start")

    def lose_responses(self, count: int) -> None:
        """Let the next writes take effect, but fail as in doubt. Retries count as writes, and 0 ends the fault."""
        self._post("ops", f"dev/lose-responses?count={count}")

    def advance(self, duration: Duration) -> None:
        """Let values, leases and idempotency keys age. The holder of a lease notices at its next renewal."""
        self._post("ops", f"dev/clock?advance={seconds('duration', duration):f}s")

    def reset(self) -> None:
        """Restore the state after the start: no keys, only the tenant "default", no faults, the machine's time."""
        self._post("ops", "dev/reset")

    def close(self) -> None:
        """End the cluster."""
        self._process.kill()
        self._process.communicate()

    def __enter__(self) -> "Cluster":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _post(self, listener: str, path: str, body: str = "") -> None:
        with closing(HTTPConnection(self.addresses[listener], timeout=30)) as connection:
            connection.request("POST", f"/{path}", body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            text = response.read().decode().strip()
        if response.status >= 300:
            raise RuntimeError(f"POST /{path}: {response.status} {text}")
