"""Makes the calls of the benchmark in Python. driver.mjs and godriver do the same in their languages.

usage: driver.py python | asyncio | http | cli | psycopg | psql

A driver reads a job from a line of JSON, with a "tenant", and in "workers" a list of calls for each concurrent worker.
It responds with a line that has an "error", or the sums of the calls' "result", "cpu" and "seconds".
A result says how many documents a call has met. A call to PairDB is an "op" with its arguments. A call to Postgres is a
list of statements with their parameters. Its result is that of the last statement that has rows: their number, or the
sum of their column n.
"""

import asyncio
import json
import multiprocessing
import os
import sys
import time
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from inspect import isawaitable
from multiprocessing.connection import Connection
from typing import Any

from driver_cli import CLI, Psql, children_time
from driver_http import HTTP


def finish(coroutine: Coroutine[Any, Any, Any]) -> Any:
    """Run a coroutine that never waits."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    raise RuntimeError("a call of the blocking client has waited")


async def result(value: Any) -> Any:
    return await value if isawaitable(value) else value


async def parsed(entries: Any) -> int:
    if hasattr(entries, "__aiter__"):
        return len([1 async for entry in entries if entry.json()])
    return sum(1 for entry in entries if entry.json())


class Calls:
    """The calls of both of our clients. Those of the blocking one return at once."""

    def __init__(self, blocking: bool) -> None:
        import pairdb

        self.pairdb: Any = pairdb
        self.blocking = blocking
        # With a longer timeout, writes would have no stamp, and cost more than with the default.
        self.client = (self.pairdb.Client if blocking else self.pairdb.AsyncClient)(timeout=20)
        self.versions: dict[str, str] = {}

    def begin(self, tenant: str) -> None:
        self.db = self.client.for_tenant(tenant)

    def run(self, call: dict[str, Any]) -> Any:
        return finish(self.make(**call))

    async def make(self, op: str, where: Any = None, any_of: Any = None, **arguments: Any) -> Any:
        if where or any_of:
            arguments["where"] = self.pairdb.any_of(*map(self.where, any_of)) if any_of else self.where(where)
        return await getattr(self, op)(**arguments)

    def where(self, conditions: dict[str, Any]) -> dict[str, Any]:
        return {field: self.pairdb.op(c) if isinstance(c, dict) else c for field, c in conditions.items()}

    async def transact(self, function: Callable[[Any], Coroutine[Any, Any, int]]) -> Any:
        return await result(self.db.transact((lambda tx: finish(function(tx))) if self.blocking else function))

    async def get(self, key: str) -> int:
        return await parsed([await result(self.db.get(key))])

    async def put(self, key: str, doc: object) -> int:
        await result(self.db.put(key, doc))
        return 1

    async def put_if(self, key: str, doc: object) -> int:
        condition = {"if_version": self.versions[key]} if key in self.versions else {"if_absent": True}
        self.versions[key] = (await result(self.db.put(key, doc, **condition))).version
        return 1

    async def update(self, key: str, doc: object) -> int:
        await result(self.db.update(key, lambda old: old.json() and doc))
        return 1

    async def patch(self, key: str) -> int:
        return len(await result(self.db.patch(key, add={"cents": 1})))

    async def get_many(self, keys: list[str]) -> int:
        return await parsed((await result(self.db.get_many(keys))).values())

    async def put_many(self, docs: dict[str, object]) -> int:
        return len(await result(self.db.put_many(docs)))

    async def delete_many(self, keys: list[str]) -> int:
        await result(self.db.delete_many(keys))
        return len(keys)

    async def delete_range(self, prefix: str) -> Any:
        return await result(self.db.delete_range(prefix))

    async def query(self, prefix: str, **options: Any) -> int:
        return await parsed(self.db.query(prefix, **options))

    async def page(self, prefix: str, **options: Any) -> Any:
        page = await result(self.db.query_page(prefix, **options))
        await parsed(page.entries + [entry.included["by"] for entry in page.entries])
        return page.total

    async def count(self, prefix: str, **options: Any) -> Any:
        return await result(self.db.count(prefix, **options))

    async def count_by(self, prefix: str, by: list[str]) -> int:
        return sum(count for _, count in await result(self.db.count_by(prefix, by)))

    async def aggregate(self, prefix: str, **options: Any) -> int:
        return sum(group.count for group in await result(self.db.aggregate(prefix, **options)))

    async def patch_where(self, prefix: str, **options: Any) -> Any:
        return (await result(self.db.patch_where(prefix, **options))).count

    async def delete_where(self, prefix: str, **options: Any) -> Any:
        return (await result(self.db.delete_where(prefix, **options))).count

    async def transaction(self, docs: dict[str, object]) -> Any:
        async def replace(tx: Any) -> int:
            found = await parsed((await result(tx.get_many(docs))).values())
            for key, doc in docs.items():
                tx.put(key, doc)
            return found

        return await self.transact(replace)

    async def book(self, prefix: str, key: str, doc: object) -> Any:
        async def replace(tx: Any) -> int:
            found = await parsed(await result(tx.range(prefix)))
            tx.put(key, doc)
            return found // 10

        return await self.transact(replace)

    async def gather(self, calls: list[dict[str, Any]]) -> Any:
        if not self.blocking:
            return (await asyncio.gather(*(self.make(**call) for call in calls)))[-1]
        if not hasattr(self.db, "gather"):
            return [self.run(call) for call in calls][-1]
        results = self.db.gather(*(partial(self.gathered, **call) for call in calls))
        return [await parsed(found if isinstance(found, list) else [found]) for found in results][-1]

    def gathered(self, calls: Any, op: str, where: Any = None, **arguments: Any) -> Any:
        conditions = {"where": self.where(where)} if where else {}
        return getattr(calls, "range" if op == "list" else op)(**conditions, **arguments)

    async def watch(self, prefix: str, changes: int, token: str | None = None) -> int:
        seen: set[str] = set()
        updates = self.db.watch(prefix, resume_token=token)
        while len(seen) < changes:
            update = next(updates) if self.blocking else await anext(updates)
            seen.update(change.key for change in update.changes if change.entry.json())
        await result(updates.close() if self.blocking else updates.aclose())
        return len(seen)

    async def tenant(self, name: str) -> int:
        await result(self.db.create_tenant(name))
        await result(self.db.delete_tenant(name))
        return 0

    async def list(self, prefix: str, **options: Any) -> int:
        return await parsed(self.db.range(prefix, **options))


class Psycopg:
    def __init__(self) -> None:
        import psycopg

        self.db: Any = psycopg.connect(autocommit=True, cursor_factory=psycopg.RawCursor)
        self.conflicts = psycopg.errors.SerializationFailure, psycopg.errors.DeadlockDetected

    def begin(self, tenant: str) -> None:
        pass

    def run(self, statements: list[list[Any]]) -> int:
        while True:
            with suppress(*self.conflicts):
                return next(filter(None, reversed([self.execute(*statement) for statement in statements])), 0)
            self.db.rollback()

    def execute(self, sql: str, *parameters: object) -> int:
        cursor = self.db.execute(sql, [json.dumps(p) if isinstance(p, dict) else p for p in parameters])
        rows = cursor.fetchall() if cursor.description else []
        return int(
            sum(row[0] for row in rows) if rows and cursor.description[0].name == "n" else max(cursor.rowcount, 0)
        )


def timed(work: Callable[[], int], cpu: Callable[[], float] = time.process_time) -> dict[str, Any]:
    began, before = time.monotonic(), cpu()
    try:
        return {"result": work(), "cpu": cpu() - before, "seconds": time.monotonic() - began}
    except Exception as error:
        return {"error": f"{type(error).__name__}: {error}"}


def worker(name: str, pipe: Connection, others: list[Connection]) -> None:
    for other in others:
        other.close()  # Otherwise no worker would notice that the driver has ended.
    runners = {"python": lambda: Calls(blocking=True), "http": lambda: HTTP(os.environ), "psycopg": Psycopg}
    runner: Any = (runners | {"cli": CLI, "psql": Psql})[name]()
    cpu = time.process_time if name in runners else children_time
    with suppress(EOFError, BrokenPipeError, KeyboardInterrupt):
        while True:
            tenant, calls = pipe.recv()
            runner.begin(tenant)
            pipe.send(timed(lambda calls=calls: sum(map(runner.run, calls)), cpu))  # type: ignore[misc]


def in_processes(name: str) -> Callable[..., dict[str, Any]]:
    pipes: list[Connection] = []

    def run(tenant: str, workers: list[list[Any]]) -> dict[str, Any]:
        while len(pipes) < len(workers):
            ours, theirs = multiprocessing.Pipe()
            pipes.append(ours)
            multiprocessing.get_context("fork").Process(target=worker, args=(name, theirs, pipes), daemon=True).start()
            theirs.close()
        for pipe, calls in zip(pipes, workers, strict=False):
            pipe.send((tenant, calls))
        answers = [pipe.recv() for pipe in pipes[: len(workers)]]
        failures = [answer for answer in answers if "error" in answer]
        return failures[0] if failures else {part: sum(answer[part] for answer in answers) for part in answers[0]}

    return run


def in_tasks() -> Callable[..., dict[str, Any]]:
    loop, runner = asyncio.new_event_loop(), Calls(blocking=False)

    def run(tenant: str, workers: list[list[Any]]) -> dict[str, Any]:
        took = []

        async def one(calls: list[Any]) -> int:
            began = time.monotonic()
            found = sum([await runner.make(**call) for call in calls])
            took.append(time.monotonic() - began)
            return int(found)

        async def every() -> int:
            return sum(await asyncio.gather(*map(one, workers)))

        runner.begin(tenant)
        return timed(lambda: loop.run_until_complete(every())) | {"seconds": sum(took)}

    return run


if __name__ == "__main__":
    respond = in_tasks() if sys.argv[1] == "asyncio" else in_processes(sys.argv[1])
    for line in sys.stdin:
        print(json.dumps(respond(**json.loads(line))), flush=True)
