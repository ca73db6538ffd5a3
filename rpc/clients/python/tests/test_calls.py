"""Runs the table of calls that all clients share."""

import asyncio
import inspect
import json
from datetime import datetime, timezone
from typing import Any

import pytest
from conftest import TESTDATA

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
        elif name == "ttl_ms":
            converted["ttl"] = value / 1000
        elif name == "expires_at_ms":
            converted["expires_at"] = datetime.fromtimestamp(value / 1000, timezone.utc)
        elif name not in ("call", "want", "save", "error", "outcome"):
            converted[name] = value
    return converted


async def perform(db: Client | AsyncClient, call: dict[str, Any], prefix: str) -> dict[str, Any]:
    result = getattr(db, call["call"])(**arguments(call, prefix))
    if inspect.isawaitable(result):
        result = await result
    match call["call"]:
        case "get" if result:
            return {"value": result.text, "version": result.version, "expires": result.expires_at is not None}
        case "stat" if result:
            return {"size": result.size, "version": result.version, "expires": result.expires_at is not None}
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
