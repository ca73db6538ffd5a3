"""Conflicts between clients, which cannot take turns."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import Connect

from pairdb import Client, Contention, Transaction
from pairdb._transact import _conflict_pause


def test_no_update_among_24_rivals_fails(connect: Connect) -> None:
    def add(db: Client) -> int:
        return db.update("n", lambda entry: int(entry.text) + 1 if entry else 1)

    with ThreadPoolExecutor(24) as pool:
        sums = pool.map(add, [connect() for _ in range(24)])
    assert sorted(sums) == list(range(1, 25))


def test_pause_grows_from_the_failed_run(blocking: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    now = time.monotonic()
    pauses: list[float] = []

    async def sleep(seconds: float) -> None:
        nonlocal now
        now += seconds
        pauses.append(seconds)

    def overtaken(_: object) -> int:
        nonlocal now
        now += 0.05
        return blocking.increment("n") if len(pauses) < 5 else 0

    monkeypatch.setattr("random.uniform", max)
    monkeypatch.setattr("pairdb._transact.monotonic", lambda: now)
    monkeypatch.setattr(blocking._session.driver, "sleep", sleep)
    blocking.update("n", overtaken)
    assert pauses == pytest.approx([0.1, 0.2, 0.4, 0.8, 0.8])


@pytest.mark.parametrize(("run", "left", "want"), [(0, 60, 0.1), (1, 8, 0.5), (1, 0.5, 0.1), (1, 0.01, 0.01)])
def test_longest_pause(run: float, left: float, want: float, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("random.uniform", max)
    assert _conflict_pause(1000, run, left) == want


@pytest.mark.parametrize(("ranged", "want"), [(False, "the key 'busy/1'"), (True, "the keys with the prefix 'busy/'")])
def test_error_names_what_is_busy(blocking: Client, monkeypatch: pytest.MonkeyPatch, ranged: bool, want: str) -> None:
    async def sleep_past_the_deadline(_: float) -> None:
        monkeypatch.setattr("pairdb._transact.monotonic", lambda: float("inf"))

    def overtaken(tx: Transaction) -> None:
        tx.get("calm")
        if ranged:
            tx.range("busy/")
        else:
            tx.get("busy/1")
        blocking.increment("busy/1")
        tx.put("out", "")

    monkeypatch.setattr(blocking._session.driver, "sleep", sleep_past_the_deadline)
    with pytest.raises(Contention, match=want):
        blocking.transact(overtaken)
