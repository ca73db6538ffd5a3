"""Runs the change of a schema against a real cluster."""

import os
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from pairdb import Client, op
from pairdb.testing import Cluster

from schema import backfill, upgraded


@pytest.fixture
def client(pairdb_cluster: Cluster) -> Iterator[Client]:
    with pairdb_cluster.client(timeout=120) as client:  # The limit only ends a stuck test.
        yield client


def new_tenant(client: Client, tenant: str, *subjects: str) -> Client:
    """Create a tenant with tickets in the old form."""
    client.create_tenant(tenant)
    db = client.for_tenant(tenant)
    for i, subject in enumerate(subjects):
        db.put(f"ticket/{i}", {"subject": subject, "created": i})
    return db


def priorities(db: Client) -> list[str | None]:
    return [entry.json().get("priority") for entry in db.range("ticket/")]


def before_first_write(monkeypatch: pytest.MonkeyPatch, interfere: Callable[[], object]) -> None:
    """Call a function when the backfill has read its first ticket, but has not yet written it."""

    def interfere_and_upgrade(ticket: dict[str, Any]) -> dict[str, Any]:
        monkeypatch.undo()
        interfere()
        return upgraded(ticket)

    monkeypatch.setattr("schema.upgraded", interfere_and_upgrade)


def test_all_tenants_are_upgraded_in_spite_of_faults(pairdb_cluster: Cluster, client: Client) -> None:
    acme = new_tenant(client, "acme", "Urgent: fire", "Printer", "Urgent: flood")
    globex = new_tenant(client, "globex", "Mouse")
    pairdb_cluster.stop_node("storage-1")
    pairdb_cluster.lose_responses(1)
    assert backfill(client) == []
    high = acme.query("ticket/", {"priority": "high"}, order_by="created", reverse=True)
    assert [entry.key for entry in high] == ["ticket/2", "ticket/0"]
    assert priorities(globex) == ["normal"]


def test_a_repetition_writes_only_what_old_code_has_added(client: Client) -> None:
    acme = new_tenant(client, "acme", "Printer")
    backfill(client)
    first = acme.get("ticket/0")
    acme.put("ticket/1", {"subject": "Urgent"})
    assert backfill(client) == []
    assert acme.get("ticket/0") == first  # That compares the version too.
    assert priorities(acme) == ["normal", "high"]


def test_a_chosen_priority_is_kept() -> None:
    assert upgraded({"subject": "Urgent", "priority": "normal"})["priority"] == "normal"


def test_an_expiry_is_kept(pairdb_cluster: Cluster, client: Client) -> None:
    client.put("ticket/0", {"subject": "Spam"}, ttl=3600)
    backfill(client)
    assert priorities(client) == ["normal"]
    pairdb_cluster.advance(3600)
    assert priorities(client) == []


def test_a_concurrent_change_by_old_code_is_kept(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    acme = new_tenant(client, "acme", "Printer")
    before_first_write(monkeypatch, lambda: acme.put("ticket/0", {"subject": "Urgent"}))
    assert backfill(client) == ["acme"]
    assert backfill(client) == []
    assert [entry.json() for entry in acme.range("ticket/")] == [{"subject": "Urgent", "priority": "high"}]


def test_a_deleted_ticket_does_not_return(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    acme = new_tenant(client, "acme", "Printer")
    before_first_write(monkeypatch, lambda: acme.delete("ticket/0"))
    assert backfill(client) == []
    assert priorities(acme) == []


def test_deleted_and_frozen_tenants_hold_up_no_other(
    pairdb_cluster: Cluster, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    for tenant in ["deleted", "frozen", "globex"]:
        new_tenant(client, tenant, "Printer")
    program = os.environ.get("PAIRDB_COORDINATOR") or "coordinator"
    address = pairdb_cluster.addresses["grpc"]
    subprocess.run([program, "tenant", "set", "frozen", "-frozen=true", "-addr", address], check=True)
    before_first_write(monkeypatch, lambda: client.delete_tenant("deleted"))
    assert backfill(client) == ["frozen"]
    assert priorities(client.for_tenant("globex")) == ["normal"]


def test_a_constant_default_needs_no_backfill(pairdb_cluster: Cluster, client: Client) -> None:
    pairdb_cluster.create_index("ticket/", ["priority", "created"])
    acme = new_tenant(client, "acme", "Printer")
    acme.put("ticket/1", {"priority": "normal", "created": 1})
    acme.put("ticket/2", {"priority": "high", "created": 2})
    normal = acme.query("ticket/", {"priority": op({"in": ["normal", None]})}, order_by="created")
    assert [entry.key for entry in normal] == ["ticket/0", "ticket/1"]


def test_an_old_dataclass_refuses_the_new_field(client: Client) -> None:
    @dataclass
    class Ticket:
        subject: str

    client.put("ticket/0", upgraded({"subject": "Printer"}))
    (entry,) = client.range("ticket/")
    with pytest.raises(TypeError, match="priority"):
        entry.decode(Ticket)
