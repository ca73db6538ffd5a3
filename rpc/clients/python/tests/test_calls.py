"""Runs the table of calls that all clients share."""

import asyncio
import inspect
import json
from datetime import datetime, timezone
from typing import Any

import pytest
from conftest import TESTDATA

import pairdb
from pairdb import AsyncClient, Client, PairDBError
from pairdb.testing import Cluster

ROWS = json.loads((TESTDATA / "calls.json").read_text())["rows"]


def arguments(call: dict[str, Any], prefix: str) -> dict[str, Any]:
    converted: dict[str, Any] = {}
    for name, value in call.items():
        if name in ("key", "prefix", "start", "end", "after", "idempotency_key"):
            converted[name] = prefix + value
        elif name in ("by", "initial", "min", "max"):
            converted[name.replace("by", "delta")] = int(value)
        elif name in ("keys", "puts", "deletes"):
            converted[name] = [prefix + key for key in value]
        elif name == "ttl_ms":
            converted["ttl"] = value / 1000
        elif name == "expires_at_ms":
            converted["expires_at"] = datetime.fromtimestamp(value / 1000, timezone.utc)
        elif name not in ("call", "want", "save", "error", "outcome"):
            converted[name] = value
    return converted


async def transaction(db: Any, name: str, given: dict[str, Any], prefix: str) -> dict[str, Any]:
    test, key, puts, deletes = (given.pop(each, None) for each in ("test", "idempotency_key", "puts", "deletes"))
    r = pairdb.Range(**given)

    def function(tx: Any) -> Any:
        for each in puts or []:
            tx.put(each, "own")
        for each in deletes or []:
            tx.delete(each)
        return tx.range(**given)

    def show(entries: list[pairdb.Entry]) -> dict[str, Any]:
        return {"entries": [f"{entry.key.removeprefix(prefix)}={entry.text}" for entry in entries]}

    async def wait(result: Any) -> Any:
        return await result if inspect.isawaitable(result) else result

    if name == "tx_range":
        return show(await wait(db.transact(function)))
    if name == "compare_range":
        tests = {"empty": pairdb.IfEmpty(r), "not_empty": pairdb.IfNotEmpty(r)}
        return {"matched": (await wait(db.commit(compare=[tests.get(test, pairdb.IfRangeVersion(r, test))]))).matched}
    step = pairdb.GetRange(r) if name == "get_range" else pairdb.DeleteRange(r)
    (found,) = (await wait(db.commit(then=[step], idempotency_key=key))).results
    last_key = found.last_key.removeprefix(prefix)
    return show(found.entries) | {"version": found.version, "deleted": found.deleted, "last_key": last_key}


async def perform(db: Client | AsyncClient, call: dict[str, Any], prefix: str) -> dict[str, Any]:
    if call["call"] in ("tx_range", "compare_range", "get_range", "step_delete_range"):
        return await transaction(db, call["call"], arguments(call, prefix), prefix)
    result = getattr(db, call["call"])(**arguments(call, prefix))
    if inspect.isawaitable(result):
        result = await result
    match call["call"]:
        case "get" if result:
            return {"value": result.text, "version": result.version, "expires": result.expires_at is not None}
        case "stat" if result:
            return {"size": result.size, "version": result.version, "expires": result.expires_at is not None}
        case "delete_range":
            return {"deleted": result}
        case "put":
            return {"version": result.version, "duplicate": result.duplicate}
        case "keys":
            keys = [key async for key in result] if inspect.isasyncgen(result) else result
            return {"keys": [key.removeprefix(prefix) for key in keys]}
    return {"value": None if result is None else str(result)}


async def run_row(db: Client | AsyncClient, row: dict[str, Any]) -> None:
    saved: dict[str, str] = {}

    def substitute(fields: dict[str, Any]) -> dict[str, Any]:
        return {name: saved.get(str(value), value) for name, value in fields.items()}

    for call in row["calls"]:
        try:
            got = await perform(db, substitute(call), f"{ROWS.index(row)}/")
        except PairDBError as error:
            got = {"error": error.reason, "outcome": error.outcome}
        want = {"error": call.get("error"), **substitute(call.get("want", {}))}
        if "outcome" in call:
            want["outcome"] = call["outcome"]
        assert {name: got.get(name) for name in want} == want, (row["name"], call)
        if "save" in call:
            saved["$" + call["save"]] = got["version"]


def test_blocking(cluster: Cluster, tenant: str) -> None:
    for row in ROWS:
        with cluster.client(tenant=tenant, consistency=row.get("consistency")) as db:
            asyncio.run(run_row(db, row))


@pytest.mark.parametrize("at_once", [1, len(ROWS)])
def test_asyncio(cluster: Cluster, tenant: str, at_once: int) -> None:
    async def main(level: str | None) -> None:
        rows = [row for row in ROWS if row.get("consistency") == level]
        async with cluster.async_client(tenant=tenant, consistency=level) as db:
            for first in range(0, len(rows), at_once):
                await asyncio.gather(*(run_row(db, row) for row in rows[first : first + at_once]))

    for level in {row.get("consistency") for row in ROWS}:
        asyncio.run(main(level))
