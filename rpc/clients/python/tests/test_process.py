"""The process changes underneath the client, or observes it."""

import asyncio
import gc
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import Relay, run_python

import pairdb
from pairdb import Client
from pairdb.testing import Cluster


@pytest.mark.parametrize("setup", ["pass", "import gevent.monkey; gevent.monkey.patch_all()"])
def test_child_never_acts_for_its_parent(cluster: Cluster, tenant: str, setup: str) -> None:
    code = f"""
        {setup}
        import os, sys, pairdb

        def fails(use):
            try:
                use()
            except (pairdb.ClientClosed, pairdb.LeaseLost):
                return True

        db = pairdb.Client(timeout=120)
        updates = db.watch(from_now=True)
        next(updates)
        with db.mirror() as mirror, db.lease("l", ttl=600) as lease:
            if os.fork() == 0:
                assert fails(mirror.items) and fails(lease.check) and fails(lambda: list(updates))
                db.put("k", "v")
                sys.exit()
            assert os.wait()[1] == 0
            assert db.lease_holder("l").token == lease.token
            assert next(change.key for update in updates for change in update.changes) == "k"
    """
    run_python(code, http_addr=cluster.addresses["http"], tenant=tenant)


def test_ended_mirror_fails(db: Client) -> None:
    with db.mirror() as mirror:
        assert not mirror
    with pytest.raises(pairdb.ClientClosed):
        mirror.get("k")
    with db.mirror() as mirror:
        db.close()
        with pytest.raises(pairdb.ClientClosed):
            mirror.get("k")


def test_several_event_loops(cluster: Cluster, tenant: str) -> None:
    db = cluster.async_client(tenant=tenant)
    assert [asyncio.run(db.increment("n")) for _ in range(3)] == [1, 2, 3]
    assert len(db._session.pool._locals) == 1
    gc.collect()  # A leaked connection would warn.


def test_calls_need_no_thread_of_the_loop(cluster: Cluster, tenant: str) -> None:
    address = cluster.addresses["http"].replace("127.0.0.1", "localhost")
    finished = threading.Event()

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(1))
        busy = loop.run_in_executor(None, finished.wait)
        try:
            async with pairdb.AsyncClient(address, tenant=tenant) as db:
                await db.put("large", bytes(2 << 20))
                assert await db.get("large")
        finally:
            finished.set()
            await busy

    asyncio.run(main())


def test_lease_notices_sleep(db: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(pairdb.LeaseLost), db.lease("l", ttl=600):
        monkeypatch.setattr("pairdb._lease.time", lambda: time.time() + 600)


def test_tracing(relay: Relay, tenant: str) -> None:
    code = """
        import asyncio, pairdb
        from opentelemetry import trace
        from opentelemetry.sdk.trace import TracerProvider, export
        from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

        provider, exporter = TracerProvider(), InMemorySpanExporter()
        provider.add_span_processor(export.SimpleSpanProcessor(exporter))
        trace.set_tracer_provider(provider)

        async def main(db):
            await asyncio.gather(db.get("a"), db.increment("b"))

        with trace.get_tracer("test").start_as_current_span("parent") as parent:
            pairdb.Client(timeout=120).put("k", "v")
            asyncio.run(main(pairdb.AsyncClient(timeout=120)))
            for span in exporter.get_finished_spans():
                assert span.parent == parent.context and span.status.is_ok
                print(f"{span.context.trace_id:032x}-{span.context.span_id:016x}")
    """
    spans = run_python(code, http_addr=relay.address, tenant=tenant).encode().split()
    assert len(spans) == 3
    assert sorted(relay.take(rb"traceparent\W+00-(\w+-\w+)")) == sorted(spans)


def test_trace_of_sentry_continues(relay: Relay, tenant: str) -> None:
    code = """
        import asyncio, pairdb, sentry_sdk

        async def main(db):
            await asyncio.gather(db.get("a"), db.increment("b"))

        events = []
        sentry_sdk.init(traces_sample_rate=1, before_send_transaction=lambda event, _: events.append(event))
        with sentry_sdk.start_transaction() as parent:
            pairdb.Client(timeout=120).put("k", "v")
            asyncio.run(main(pairdb.AsyncClient(timeout=120)))
        assert [span["op"] for span in events[0]["spans"]].count("http.client") == 2, events
        print(f"00-{parent.trace_id}-{parent.span_id}-01")
    """
    parent = run_python(code, http_addr=relay.address, tenant=tenant).encode().strip()
    assert relay.take(rb"traceparent\W+([\w-]+)") == [parent] * 3


def test_mirror_ends_with_its_loop(cluster: Cluster, tenant: str) -> None:
    code = """
        import asyncio, pairdb

        loop, block = asyncio.new_event_loop(), pairdb.AsyncClient(timeout=120).mirror()
        mirror = loop.run_until_complete(block.__aenter__())
        loop.close()
        try:
            mirror.get("k")
        except pairdb.ClientClosed as error:
            print(error)
    """
    assert "has ended" in run_python(code, http_addr=cluster.addresses["http"], tenant=tenant)
