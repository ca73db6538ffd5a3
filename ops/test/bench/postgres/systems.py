"""Starts the servers and the drivers of their clients, and reads their clocks. That needs Linux."""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from driver_http import HTTP, compact

HERE = Path(__file__).parent
PEERS = {"python": "psycopg", "asyncio": "psycopg", "typescript": "pg", "go": "pgx", "http": "psycopg", "cli": "psql"}
"""Has the client of Postgres for each interface. Of http, only the servers count."""
AS_POSTGRES: dict[str, Any] = {"cwd": "/", "user": "postgres" if os.getuid() == 0 else None}  # It refuses root.

Documents = dict[str, dict[str, Any]]


class Failure(Exception):
    pass


def command(*words: object, **options: Any) -> str:
    done = subprocess.run([str(word) for word in words], capture_output=True, text=True, **options)
    if done.returncode:
        raise Failure(f"{' '.join(done.args):.200}: {done.stderr[-1000:]}")
    return str(done.stdout)


def eventually(work: Callable[[], object]) -> None:
    for _ in range(240):
        with suppress(Failure):
            work()
            return
        time.sleep(0.25)
    work()


def postgres_program(name: str) -> Path:
    """Find a program of Postgres in $PGBIN, or where Debian has the newest, or beside initdb on the path."""
    debian = sorted(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda folder: float(folder.parent.name))
    usual = debian[-1] if debian else Path(shutil.which("initdb") or "initdb").parent
    return Path(os.environ.get("PGBIN", usual), name)


def clock(pid: int | str) -> float:
    """Return the CPU time of a process, or 0 if it has ended. That of /proc/PID/stat is rounded to 10 ms."""
    with suppress(OSError):
        return time.clock_gettime(~int(pid) << 3 | 2)  # as clock_getcpuclockid computes it
    return 0


def family_clock(pid: int) -> float:
    """Return the CPU time of a Postgres with its present and past children."""
    ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[13:15]
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK") + clock(pid) + sum(map(clock, children))


class Checkout:
    """The program and the clients of a source tree."""

    def __init__(self, source: Path, program: Path | None, folder: Path, interfaces: list[str]) -> None:
        self.source, self.folder = source.resolve(), folder
        self.program = program.resolve() if program else folder / "coordinator"
        folder.mkdir()
        if not program:
            command("go", "build", "-o", self.program, ".", cwd=source)
        if "go" in interfaces:
            files = [HERE / "godriver" / name for name in ("main.go", "postgres.go")]
            # The driver for a client without these calls lacks the rows that need them.
            if "func (c *Client) PatchWhere(" in "".join(f.read_text() for f in source.glob("rpc/client/*.go")):
                files.append(HERE / "godriver/queries.go")
            command("go", "build", "-o", folder / "godriver", *files, cwd=source)
        if "typescript" in interfaces:
            package = folder / "package"
            ignore = shutil.ignore_patterns("node_modules", "dist")
            shutil.copytree(source / "rpc/clients/typescript", package, ignore=ignore)
            shutil.copy(HERE / "driver.mjs", folder)
            command("npm", "ci", cwd=package)
            command("npm", "pack", cwd=package)
            command("npm", "install", "--prefix", folder, *package.glob("pairdb-*.tgz"), "pg@8")

    def driver(self, client: str) -> list[object]:
        if client in ("go", "pgx"):
            return [self.folder / "godriver", client]
        if client in ("typescript", "pg"):
            return ["node", self.folder / "driver.mjs", client]
        return [sys.executable, "-B", HERE / "driver.py", client]


class Site:
    """What all systems share: a folder, certificates, a token, and the Postgres with PairDB's metadata."""

    def __init__(self, stack: ExitStack, folder: Path, program: Path) -> None:
        self.stack, self.folder, self.last_port = stack, folder, 26000  # That is below the ports of connections.
        self.env = {k: v for k, v in os.environ.items() if not k.startswith(("COORDINATOR_", "PG"))}
        self.env["HOME"] = str(folder)  # Clients of Postgres would look for the user's own certificates.
        authority = ["-authority", folder / "authority"]
        command(program, "certs", *authority, "-out", folder / "hosts", "127.0.0.1,localhost", env=self.env)
        grant = ["-subject", "bench", "-role", "admin", "-tenant", "*"]
        command(program, "token", *authority, *grant, "-out", folder / "token", env=self.env)
        self.pem, self.token = next((folder / "hosts").iterdir()), (folder / "token").read_text().strip()

        folder.chmod(0o711)
        (folder / "postgres").mkdir()
        (folder / "postgres").chmod(0o777)
        self.metadata_port = self.port()
        self.metadata = self.start_postgres(self.initdb("metadata"), self.metadata_port)

    def port(self) -> int:
        while True:
            self.last_port += 1
            with socket.socket() as probe, suppress(OSError):
                probe.bind(("127.0.0.1", self.last_port))
                return self.last_port

    def start(self, *words: object, **options: Any) -> subprocess.Popen[str]:
        """Start a process that ends with the benchmark."""
        process = subprocess.Popen([str(word) for word in words], text=True, **options)
        self.stack.callback(process.wait)
        self.stack.callback(process.send_signal, signal.SIGQUIT if "user" in options else signal.SIGKILL)
        return process

    def start_server(self, name: str, *words: object, **options: Any) -> int:
        with (self.folder / f"{name}.log").open("w") as log:
            return self.start(*words, stdout=log, stderr=log, env=self.env, **options).pid

    def initdb(self, name: str) -> Path:
        data = self.folder / "postgres" / name
        flags = "-A trust -U postgres -N -E UTF8 --locale C"
        command(postgres_program("initdb"), *flags.split(), data, **AS_POSTGRES)
        return data

    def start_postgres(self, data: Path, port: int, *settings: str) -> int:
        flags = ["-h", "127.0.0.1", "-p", port]
        options = [f"--{setting}" for setting in ("unix_socket_directories=", "max_connections=300", *settings)]
        pid = self.start_server(data.name, postgres_program("postgres"), "-D", data, *flags, *options, **AS_POSTGRES)
        eventually(lambda: command(postgres_program("pg_isready"), *flags, env=self.env))
        return pid


@dataclass
class Job:
    """The calls of one measurement. Each worker has a list of them. driver.py describes a call."""

    tenant: str
    workers: list[list[dict[str, Any]]]
    result: int  # what each call must return, on average
    items: float  # the keys or kB of each call


@dataclass
class Cost:
    """The seconds for one item of a job."""

    processes: list[float]
    client: float
    seconds: float

    def servers(self) -> float:
        return sum(self.processes)

    def total(self) -> float:
        return self.servers() + self.client


class System(ABC):
    """PairDB or Postgres, with its clients."""

    def __init__(self, name: str, site: Site, checkout: Checkout, env: dict[str, str]) -> None:
        self.name, self.site, self.checkout, self.env = name, site, checkout, site.env | env
        self.folder = site.folder / f"{name}-files"
        self.folder.mkdir()
        self.drivers: dict[str, subprocess.Popen[str]] = {}
        self.idle = [0.0]  # the load of each server without clients; that of Postgres is too small to be measured

    @abstractmethod
    def clocks(self) -> list[float]: ...

    @abstractmethod
    def create(self, tenant: str) -> None: ...

    @abstractmethod
    def store(self, tenant: str, documents: Documents) -> None: ...

    @abstractmethod
    def index(self, tenant: str, prefix: str, fields: list[str], unique: bool = False) -> None: ...

    def client_for(self, interface: str) -> str:
        return interface

    def load(self, seconds: float) -> float:
        before = sum(self.clocks())
        time.sleep(seconds)
        return (sum(self.clocks()) - before) / seconds

    def settle(self) -> None:
        """Wait for the work that follows a response, such as unlocking, but for at most a second."""
        for _ in range(50):
            if self.load(0.02) < 2 * sum(self.idle) + 0.05:
                return

    def ask(self, client: str, job: Job) -> Any:
        if client not in self.drivers:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            self.drivers[client] = self.site.start(
                *self.checkout.driver(client), env=self.env, cwd=self.folder, **pipes
            )
        driver = self.drivers[client]
        assert driver.stdin
        assert driver.stdout
        part = "sql" if client in PEERS.values() else "call"
        workers = [[call[part] for call in calls] for calls in job.workers]
        print(compact({"tenant": job.tenant, "workers": workers}), file=driver.stdin, flush=True)
        if line := driver.stdout.readline():
            return json.loads(line)
        del self.drivers[client]
        return {"error": "the driver has ended"}

    def measure(self, interface: str, job: Job) -> Cost:
        client, calls = self.client_for(interface), sum(map(len, job.workers))
        self.settle()
        began, before = time.monotonic(), self.clocks()
        answer = self.ask(client, job)
        self.settle()
        elapsed, after = time.monotonic() - began, self.clocks()
        if answer.get("error") or answer["result"] != calls * job.result:
            problem = answer.get("error") or f"the result is {answer['result']}, want {calls * job.result}"
            raise Failure(f"{self.name} through {client}: {problem:.300}")

        # The idle load is an estimate, which must not make a short job free.
        used = [max(b - a - idle * elapsed, (b - a) / 10) for a, b, idle in zip(before, after, self.idle, strict=True)]
        items = calls * job.items
        own = 0 if interface == "http" else answer["cpu"]
        return Cost([seconds / items for seconds in used], own / items, answer["seconds"] / items)


def calibrate(every: list[System]) -> None:
    """Wait for work such as compactions, and then measure our idle servers."""
    systems = [system for system in every if isinstance(system, Build)]
    for _ in range(100):
        before = [system.clocks() for system in systems]
        time.sleep(0.3)
        for system, earlier in zip(systems, before, strict=True):
            system.idle = [(b - a) / 0.3 for a, b in zip(earlier, system.clocks(), strict=True)]
        if all(sum(system.idle) < 0.1 for system in systems):
            return


class Build(System):
    def __init__(self, name: str, site: Site, checkout: Checkout, machines: int = 3, spread: bool = False) -> None:
        self.spread = spread
        grpc, http, storage, self.ops = ([f"127.0.0.1:{site.port()}" for _ in range(machines)] for _ in range(4))
        super().__init__(name, site, checkout, {
            "COORDINATOR_ADDR": ",".join(grpc), "COORDINATOR_HTTP_ADDR": ",".join(http),
            "COORDINATOR_CA": str(site.pem / "ca.pem"), "COORDINATOR_TOKEN": site.token,
            "PAIRDB_COORDINATOR": str(checkout.program), "PYTHONPATH": str(checkout.source / "rpc/clients/python/src"),
        })  # fmt: skip
        metadata = f"postgres://postgres@127.0.0.1:{site.metadata_port}"
        command(postgres_program("psql"), "-X", metadata, "-c", f'CREATE DATABASE "{name}"', env=site.env)

        self.pids = []
        nodes = "\n".join(f'storage_node "s{i}" {{ address = "{address}" }}' for i, address in enumerate(storage))
        for i in range(machines):
            config = self.folder / f"{i}.hcl"
            config.write_text((HERE / "machine.hcl.in").read_text().format(
                data=self.folder / str(i), nodes=nodes, metadata=f"{metadata}/{name}", pem=site.pem,
                grpc=grpc[i], http=http[i], ops=self.ops[i],
            ))  # fmt: skip
            flags = ["-config", config, "-storage-node", f"s{i}"]
            self.pids.append(site.start_server(f"{name}{i}", checkout.program, *flags))
        eventually(lambda: self.run("tenant", "create", "ready"))
        for address in grpc:
            put = ["put", "k", "v", "-tenant", "ready", "-consistency", "all", "-addr", address]
            eventually(lambda put=put: self.run(*put))  # type: ignore[misc]
        self.http = HTTP(self.env)

    def run(self, *words: object) -> None:
        command(self.checkout.program, *words, "-timeout", "5m", env=self.env)

    def clocks(self) -> list[float]:
        return [*map(clock, self.pids), family_clock(self.site.metadata)]

    def create(self, tenant: str) -> None:
        self.run("tenant", "create", tenant, *([] if self.spread else ["-partition-by", "tenant"]))

    def store(self, tenant: str, documents: Documents) -> None:
        self.http.begin(tenant)
        if self.http.put_many(documents) != len(documents):
            raise Failure(f"{self.name} has refused some documents of {tenant}")

    def index(self, tenant: str, prefix: str, fields: list[str], unique: bool = False) -> None:
        self.run("index", "create", f"-unique={unique}".lower(), "-tenants", tenant, prefix, *fields)

    def profile(self, machine: int, path: Path) -> None:
        connection = HTTPConnection(self.ops[machine])
        connection.request("GET", "/debug/pprof/profile?seconds=5")
        path.write_bytes(connection.getresponse().read())


class Postgres(System):
    SETTINGS = """shared_buffers=256MB max_wal_size=4GB checkpoint_timeout=15min random_page_cost=1.1 jit=off
        autovacuum=off max_parallel_workers=0 ssl=on"""

    def __init__(self, site: Site, checkout: Checkout, standbys: bool) -> None:
        port, data = site.port(), site.initdb("primary")
        super().__init__("postgres", site, checkout, {
            "PGHOST": "127.0.0.1", "PGPORT": str(port), "PGUSER": "postgres", "PGSSLMODE": "verify-full",
            "PGSSLROOTCERT": str(site.pem / "ca.pem"), "PGBIN": str(postgres_program("")),
        })  # fmt: skip
        for ours, theirs in ("host.pem", "server.crt"), ("host-key.pem", "server.key"):
            shutil.copy(site.pem / ours, data / theirs)
            (data / theirs).chmod(0o600)
            shutil.chown(data / theirs, data.owner())
        waits = ["synchronous_standby_names=ANY 1 (*)"] if standbys else []
        self.pid = site.start_postgres(data, port, *self.SETTINGS.split(), *waits)
        for name in ("standby1", "standby2") if standbys else ():
            source = f"host=127.0.0.1 port={port} user=postgres sslmode=require"
            copy = ["-d", source, "-R", "-N", "-c", "fast", "-D", data.with_name(name)]
            command(postgres_program("pg_basebackup"), *copy, env=site.env, **AS_POSTGRES)
            site.start_postgres(data.with_name(name), site.port(), *self.SETTINGS.split())

    def execute(self, script: str) -> None:
        command(postgres_program("psql"), "-Xq", "-v", "ON_ERROR_STOP=1", input=script, env=self.env)

    def client_for(self, interface: str) -> str:
        return PEERS[interface]

    def clocks(self) -> list[float]:
        return [family_clock(self.pid)]

    def create(self, tenant: str) -> None:
        self.execute(f"CREATE TABLE {tenant} (key text PRIMARY KEY, doc jsonb NOT NULL) WITH (fillfactor = 80)")

    def store(self, tenant: str, documents: Documents) -> None:
        self.execute(f"COPY {tenant} FROM STDIN;\n{self.rows(documents)}\\.\n")

    def index(self, tenant: str, prefix: str, fields: list[str], unique: bool = False) -> None:
        self.execute(f"{self.create_index(tenant, fields, unique)}; VACUUM ANALYZE {tenant}")

    @staticmethod
    def rows(documents: Documents) -> str:
        return "".join(f"{key}\t{compact(document)}\n" for key, document in documents.items())

    @staticmethod
    def create_index(tenant: str, fields: list[str], unique: bool = False) -> str:
        columns = ", ".join("((doc->'cents')::int)" if f == "cents" else f"(doc->>'{f}')" for f in fields)
        return f"CREATE {'UNIQUE' if unique else ''} INDEX ON {tenant} ({columns})"
