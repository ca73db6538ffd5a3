"""Runs the feed for a search index against a real cluster. Each run of the feed opens the index anew."""

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from threading import Timer
from typing import Any
from unittest.mock import Mock

import pytest
from pairdb import Client, TenantUpdate

from search import apply, feed, open_index, search


@dataclass
class Desk:
    client: Client
    path: str
    index: sqlite3.Connection  # The connection of those who search.

    def feed_until(self, done: Callable[[TenantUpdate], object]) -> list[TenantUpdate]:
        """Run the feed until it has stored an update of acme for which `done` holds, and return acme's updates."""
        seen: list[TenantUpdate] = []

        def watch_tenants(*args: Any, **options: Any) -> Iterator[TenantUpdate]:
            with closing(self.client.watch_tenants(*args, **options)) as updates:
                for update in updates:
                    yield update
                    if update.tenant == "acme":
                        seen.append(update)
                        if done(update):
                            return

        stuck = Timer(120, self.client.close)
        stuck.start()
        try:
            with closing(open_index(self.path)) as index:
                feed(Mock(watch_tenants=watch_tenants), index)
        finally:
            stuck.cancel()
        return seen

    def catch_up(self) -> list[TenantUpdate]:
        """Run the feed until the index equals the tickets of acme."""
        want = {entry.key: entry.text for entry in self.client.for_tenant("acme").range("ticket/")}
        return self.feed_until(lambda update: not update.resync and self.copy() == want)

    def copy(self) -> dict[str, str]:
        query = "SELECT key, text FROM words LEFT JOIN tickets ON id = words.rowid WHERE tenant IS NOT 'default'"
        return dict(self.index.execute(query))


@pytest.fixture
def desk(pairdb_client: Client, tmp_path: Path) -> Iterator[Desk]:
    """An index that has the three tickets of acme."""
    pairdb_client.create_tenant("acme")
    tickets = {"ticket/1": "printer jams", "ticket/2": "printer burns", "ticket/3": "mouse squeaks"}
    pairdb_client.for_tenant("acme").put_many(tickets)
    path = str(tmp_path / "index.db")
    with closing(open_index(path)) as index:
        desk = Desk(pairdb_client, path, index)
        desk.catch_up()
        yield desk


def test_a_search_finds_only_its_tenants_tickets(desk: Desk) -> None:
    assert sorted(search(desk.index, "acme", "Printer")) == ["ticket/1", "ticket/2"]
    assert search(desk.index, "acme", 'mouse "squeaks') == ["ticket/3"]
    assert search(desk.index, "globex", "printer") == []


def test_a_restart_continues_without_a_listing(desk: Desk) -> None:
    acme = desk.client.for_tenant("acme")
    acme.put("ticket/1", "printer works")
    acme.delete("ticket/2")
    assert not any(update.reset for update in desk.catch_up())
    assert search(desk.index, "acme", "printer") == ["ticket/1"]


def test_a_crash_stores_neither_changes_nor_their_token(desk: Desk, monkeypatch: pytest.MonkeyPatch) -> None:
    def crash(index: sqlite3.Connection, update: TenantUpdate) -> None:
        apply(index, update)
        if any(change.key == "ticket/4" for change in update.changes):
            raise RuntimeError("crash")

    desk.client.for_tenant("acme").put("ticket/4", "screen flickers")
    monkeypatch.setattr("search.apply", crash)
    with pytest.raises(RuntimeError, match="crash"):
        desk.catch_up()
    assert search(desk.index, "acme", "screen") == []
    monkeypatch.undo()
    desk.catch_up()
    assert search(desk.index, "acme", "screen") == ["ticket/4"]


def test_an_interrupted_resync_keeps_the_index_and_then_sweeps_it(desk: Desk) -> None:
    acme = desk.client.for_tenant("acme")
    acme.delete("ticket/2")
    acme.put("ticket/3", "mouse works")
    before = desk.copy()
    with desk.index:
        desk.index.execute("DELETE FROM tokens")  # A tenant without a token is listed, as in a resync.
        desk.index.execute("UPDATE words SET text = 'not indexed again' WHERE text = 'printer jams'")

    desk.feed_until(lambda update: update.reset)
    assert desk.copy().keys() == before.keys()
    desk.feed_until(lambda update: not update.resync)
    assert desk.copy() == {"ticket/1": "not indexed again", "ticket/3": "mouse works"}


@pytest.mark.parametrize("in_listing", [False, True])
def test_a_successor_inherits_no_tickets(desk: Desk, in_listing: bool) -> None:
    if in_listing:
        with desk.index:
            desk.index.execute("DELETE FROM tokens")
        desk.feed_until(lambda update: update.reset)
    desk.client.delete_tenant("acme")
    desk.client.create_tenant("acme")
    desk.client.for_tenant("acme").put("ticket/1", "kettle leaks")

    desk.feed_until(lambda update: update.tenant_deleted)
    assert desk.copy() == {}
    desk.catch_up()
    assert desk.copy() == {"ticket/1": "kettle leaks"}
