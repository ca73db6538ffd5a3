"""Runs the workers for many tenants against a real cluster."""

import asyncio
import os
import subprocess
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Any

import pytest
from pairdb import AsyncClient, AsyncTransaction, LeaseLost
from pairdb.testing import Cluster

from workers import PER_TENANT, PER_WORKER, Job, Worker, add_job

Scenario = Callable[[AsyncClient], Coroutine[Any, Any, None]]


def play(cluster: Cluster, scenario: Scenario) -> None:
    async def main() -> None:
        async with cluster.async_client() as client:
            await asyncio.wait_for(scenario(client), 120)  # The limit only ends a stuck test.

    asyncio.run(main())


@asynccontextmanager
async def working(
    client: AsyncClient, do: Callable[[Job], Awaitable[object]], timeout: float = 3600
) -> AsyncIterator[None]:
    task = asyncio.create_task(Worker(client, do, attempts=2, timeout=timeout, backoff=0.01).run())
    try:
        yield
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def new_tenant(client: AsyncClient, tenant: str, *bodies: str) -> AsyncClient:
    """Create a tenant with jobs that are due."""
    await client.create_tenant(tenant)
    db = client.for_tenant(tenant)

    async def add(tx: AsyncTransaction) -> None:
        for body in bodies:
            add_job(tx, body)

    await db.transact(add)
    return db


async def bodies(db: AsyncClient, prefix: str) -> list[str]:
    return sorted([entry.json()["body"] async for entry in db.range(prefix)])


async def until_jobs(db: AsyncClient, count: int) -> None:
    async with aclosing(db.watch("job/")) as updates:
        async for _ in updates:
            if len([key async for key in db.keys("job/")]) == count:
                return


async def until_held(client: AsyncClient, lease: str, held: bool) -> None:
    async with aclosing(client.follow_lease(lease)) as holders:
        async for holder in holders:
            if bool(holder) == held:
                return


def test_a_job_runs_if_it_has_committed_and_is_due(pairdb_cluster: Cluster) -> None:
    done: list[tuple[str, str]] = []

    async def do(job: Job) -> None:
        done.append((job.tenant, job.body))

    async def postponed(tx: AsyncTransaction) -> None:
        add_job(tx, "later", delay=3600)

    async def abandoned(tx: AsyncTransaction) -> None:
        add_job(tx, "never")
        raise RuntimeError("crash")

    async def scenario(client: AsyncClient) -> None:
        acme = await new_tenant(client, "acme", "old")
        await acme.transact(postponed)
        with pytest.raises(RuntimeError, match="crash"):
            await acme.transact(abandoned)
        pairdb_cluster.stop_node("storage-1")
        async with working(client, do):
            await until_jobs(acme, 1)
            await until_jobs(await new_tenant(client, "globex", "new"), 0)
        assert await bodies(acme, "") == ["later"]

    play(pairdb_cluster, scenario)
    assert done == [("acme", "old"), ("globex", "new")]


@pytest.mark.parametrize(("trouble", "timeout"), [("fails", 3600), ("hangs", 0.2), ("kills its worker", 0.2)])
def test_a_job_runs_out_of_attempts(pairdb_cluster: Cluster, trouble: str, timeout: float) -> None:
    attempts: list[int] = []

    async def do(job: Job) -> None:
        attempts.append(job.attempts)
        if trouble == "hangs":
            await asyncio.Event().wait()
        # After a cancellation, as after its death, the worker writes nothing.
        raise RuntimeError("crash") if trouble == "fails" else asyncio.CancelledError

    async def scenario(client: AsyncClient) -> None:
        acme = await new_tenant(client, "acme", "invoice")
        async with working(client, do, timeout):
            await until_jobs(acme, 0)
        assert await bodies(acme, "failed/") == ["invoice"]

    play(pairdb_cluster, scenario)
    assert attempts == [1, 2]


def test_a_malformed_job_is_set_aside(pairdb_cluster: Cluster) -> None:
    async def scenario(client: AsyncClient) -> None:
        acme = await new_tenant(client, "acme", "invoice")
        await acme.put("job/malformed", "{")
        async with working(client, asyncio.Queue[Job]().put):
            await until_jobs(acme, 0)
        assert await bodies(acme, "failed/") == ["{"]

    play(pairdb_cluster, scenario)


def test_slow_and_frozen_tenants_hold_up_no_other(pairdb_cluster: Cluster) -> None:
    def freeze(frozen: bool) -> None:
        program = os.environ.get("PAIRDB_COORDINATOR") or "coordinator"
        address = pairdb_cluster.addresses["grpc"]
        subprocess.run([program, "tenant", "set", "frozen", f"-frozen={frozen}", "-addr", address], check=True)

    async def scenario(client: AsyncClient) -> None:
        calls = asyncio.Queue[str]()
        released = asyncio.Event()

        async def do(job: Job) -> None:
            await calls.put(job.body)
            if job.tenant == "slow":
                await released.wait()

        await new_tenant(client, "slow", *["hangs"] * PER_WORKER)
        await new_tenant(client, "frozen", "waits")
        freeze(True)
        async with working(client, do):
            try:
                assert [await calls.get() for _ in range(PER_TENANT)] == ["hangs"] * PER_TENANT
                await new_tenant(client, "acme", "works")
                assert await calls.get() == "works"
                await asyncio.to_thread(freeze, False)
                assert await calls.get() == "waits"
            finally:
                released.set()

    play(pairdb_cluster, scenario)


def test_hung_threads_hold_up_only_their_own_tenant(pairdb_cluster: Cluster) -> None:
    began: list[str] = []
    released = threading.Event()

    def send(job: Job) -> None:
        began.append(job.tenant)
        if job.tenant == "slow":
            released.wait()

    async def scenario(client: AsyncClient) -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(PER_TENANT))
        abandoned = asyncio.Queue[Job]()

        async def do(job: Job) -> None:
            sending = asyncio.create_task(asyncio.to_thread(send, job))
            if job.tenant == "slow" and not released.is_set():
                await abandoned.put(job)
                await asyncio.wait([sending], timeout=0.01)
                raise TimeoutError  # Unlike a short timeout of the worker, this cannot strike the other tenant.
            await sending

        slow = await new_tenant(client, "slow", *["hangs"] * PER_TENANT)
        async with working(client, do):
            try:
                for _ in range(PER_TENANT):
                    await abandoned.get()
                acme = await new_tenant(client, "acme", *["works"] * 3 * PER_TENANT)
                await until_jobs(acme, 0)
                assert abandoned.empty()
            finally:
                released.set()
            await until_jobs(slow, 0)
        assert await bodies(slow, "failed/") == []

    play(pairdb_cluster, scenario)
    assert began.count("acme") == 3 * PER_TENANT


def test_a_job_is_not_written_into_a_successor(pairdb_cluster: Cluster) -> None:
    async def scenario(client: AsyncClient) -> None:
        replaced = asyncio.Event()

        async def do(job: Job) -> None:
            await client.delete_tenant("acme")
            await client.create_tenant("acme")
            replaced.set()
            raise RuntimeError("crash")

        acme = await new_tenant(client, "acme", "old")
        async with working(client, do):
            await replaced.wait()
        assert await bodies(acme, "") == []

    play(pairdb_cluster, scenario)


def test_a_job_does_not_run_in_a_successor(pairdb_cluster: Cluster) -> None:
    async def scenario(client: AsyncClient) -> None:
        calls = asyncio.Queue[Job]()
        worker = Worker(client, calls.put)
        acme = await new_tenant(client, "acme", "old")
        (entry,) = [entry async for entry in acme.range("job/", metadata=True)]
        await client.delete_tenant("acme")
        await client.create_tenant("acme")
        await worker._start(worker._parse("acme", entry), {})  # The watch has not reported the deletion yet.
        assert calls.empty()
        assert await bodies(acme, "") == []

    play(pairdb_cluster, scenario)


def test_a_worker_shares_the_shards_and_takes_them_back_from_a_dead_worker(pairdb_cluster: Cluster) -> None:
    async def scenario(client: AsyncClient) -> None:
        async with working(client, asyncio.Queue[Job]().put):
            await until_held(client, "shard/0", True)
            await client.put("worker/0", "", ttl=3600)  # This name sorts first.
            with suppress(LeaseLost):
                async with client.lease("shard/0", ttl=3600):
                    tenants = [await new_tenant(client, f"shop-{i}", "invoice") for i in range(16)]
                    pairdb_cluster.advance(3600)
                    for db in tenants:
                        await until_jobs(db, 0)

    play(pairdb_cluster, scenario)
