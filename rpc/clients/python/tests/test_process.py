"""The process changes underneath the client, or observes it."""

import asyncio
import gc
import time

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

        db = pairdb.Client()
        updates = db.watch(from_now=True)
        next(updates)
        with db.mirror() as mirror, db.lease("l") as lease:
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
    assert len(db._session._locals) == 1
    gc.collect()  # A leaked connection would warn.


def test_lease_notices_sleep(db: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(pairdb.LeaseLost), db.lease("l", ttl=600):
        monkeypatch.setattr("pairdb._lease.time", lambda: time.time() + 600)


def test_tracing(relay: Relay, tenant: str) -> None:
    code = """
        import asyncio, pairdb, sentry_sdk
        from opentelemetry import trace
        from opentelemetry.sdk.trace import TracerProvider, export
        from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

        provider, exporter = TracerProvider(), InMemorySpanExporter()
        provider.add_span_processor(export.SimpleSpanProcessor(exporter))
        trace.set_tracer_provider(provider)
        sentry_sdk.init(traces_sample_rate=1)

        async def main(db):
            await asyncio.gather(db.get("a"), db.increment("b"))

        with trace.get_tracer("test").start_as_current_span("parent") as parent, sentry_sdk.start_transaction():
            pairdb.Client().put("k", "v")
            asyncio.run(main(pairdb.AsyncClient()))
            for span in exporter.get_finished_spans():
                assert span.parent == parent.context and span.status.is_ok
                print(f"{span.context.trace_id:032x}-{span.context.span_id:016x}")
    """
    spans = run_python(code, http_addr=relay.address, tenant=tenant).encode().split()
    assert (len(spans), relay.sent.count(b"sentry-trace: ")) == (3, 2)
    assert sorted(relay.take(rb"traceparent\W+00-(\w+-\w+)")) == sorted(spans)
