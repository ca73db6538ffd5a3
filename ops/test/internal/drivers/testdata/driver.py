"""Drives a client in the mode "blocking", "asyncio" or "gunicorn". driver.go describes the protocol."""

import asyncio
import json
import os
import re
import signal
import sys
import threading
from contextlib import contextmanager
from datetime import date, datetime
from decimal import Decimal
from pathlib import Path
from wsgiref.simple_server import demo_app

import pairdb

clients, leases, printing = {}, {}, threading.Lock()


def send(r, **reply):
    with printing:
        print(json.dumps({"id": r["id"], **reply}), flush=True)


@contextmanager
def reporting(r):
    try:
        yield
    except pairdb.PairDBError as error:
        send(r, error=str(error), reason=error.reason, outcome=error.outcome)
    except Exception as error:
        send(r, error=repr(error))


def connect(kind, r):
    addresses = r["addresses"]
    options = {"timeout": r["millis"] / 1000} if r["millis"] else {}
    if r["ca"]:
        addresses = [f"https://{address}" for address in addresses]
        options |= {"token": Path(r["token_file"]).read_text, "ca": r["ca"]}
    clients[r["tenant"]] = kind(addresses, tenant=r["tenant"], **options)


def send_changes(r, update):
    for change in update.changes:
        send(r, key=change.key, value=change.entry and change.entry.text, deleted=change.entry is None)


def transaction(r):
    keys, remove = pairdb.Range(r["key"]), [pairdb.Delete(r["key"])]
    return {
        "if empty": {"compare": [pairdb.IfEmpty(keys)], "then": remove},
        "if lease": {"compare": [pairdb.IfLease(r["key"], 1)], "then": remove},
        "clear": {"then": [pairdb.DeleteRange(keys)]},
    }[r["value"]]


def safeguards(r):
    return {name: r[name] for name in ("idempotency_key", "if_absent", "if_version") if name in r}


def step(key, delta):
    return pairdb.Increment(key, delta) if delta else pairdb.Get(key)


def named_call(db, r):
    key, given = r["key"], safeguards(r)
    bounds = {"initial": 3, "min": 0, "max": 9, "ttl": 3600}
    keys = pairdb.Range(key + "/", limit=5)
    program = {
        "compare": [pairdb.IfValue(key, "5"), pairdb.IfEmpty(keys)],
        "then": [pairdb.Increment(key, -2, **bounds), pairdb.Put(key + "/a", "", ttl=3600), pairdb.GetRange(keys)],
        "otherwise": [pairdb.Delete(key)],
    }
    return {
        "put": lambda: db.put(key, "1", ttl=3600, **given),
        "delete": lambda: db.delete(key, **given),
        "increment": lambda: db.increment(key, 1, **given),
        "bounded increment": lambda: db.increment(key, -2, **bounds, **given),
        "transaction": lambda: db.commit(**program, **given),
    }[r["value"]]()


def edge_operand(operand):
    if not isinstance(operand, str) or not re.match(r"\d{4}-", operand):
        return operand
    return (datetime if "T" in operand else date).fromisoformat(operand)


def edge_condition(condition):
    match condition:
        case {"or": alternatives}:
            return pairdb.any_of(*(edge_conditions(each) for each in alternatives))
        case [field, "some", nested]:
            return {field: pairdb.op({"some": edge_conditions(nested)})}
        case [field, operator, operand, *_]:
            return {field: pairdb.op({operator: edge_operand(operand)})}


def edge_conditions(conditions):
    return [edge_condition(each) for each in conditions] or {}


def edge_call(db, call, given):
    """Make the call of an edge case, and return the words of its result."""
    where = edge_conditions(given.pop("where", []))
    match call:
        case "delete_range":
            db.commit(then=[pairdb.DeleteRange(pairdb.Range(**given))])
        case "read_range":
            return [e.key for e in db.commit(then=[pairdb.GetRange(pairdb.Range(**given))]).results[0].entries]
        case "put":
            db.put("d/1", {}, ttl=given["ttl_seconds"])
        case "find":
            return [entry.key for entry in db.query("d/", where, scan=True)]
        case "delete_where" | "patch_where":
            getattr(db, call)("d/", where, scan=True, **given)
        case "add":
            return [edge_json(db.patch("d/1", add=given)["n"])]
        case "aggregate":
            groups = db.aggregate("d/", by=["by"], sum=["n"], min=["n"], max=["n"], scan=True)
            return [edge_json([*g.values, g.sum["n"], g.min["n"], g.max["n"]]) for g in groups]
        case "rewrite":
            db.put("d/2", db.get("d/1").json())
    return []


def edge_json(value):
    """Return the JSON of a result, in which a float shows only the digits with which it calculates."""
    if isinstance(value, list):
        return f"[{','.join(map(edge_json, value))}]"
    return str(value) if isinstance(value, Decimal) else json.dumps(value)


def run_blocking(r):
    db, result = clients.get(r["tenant"]), {}
    with reporting(r):
        match r["op"]:
            case "connect":
                connect(pairdb.Client, r)
            case "close":
                db.close()
            case "get":
                if (entry := db.get(r["key"])) is not None:
                    result = {"value": entry.text, "version": entry.version}
            case "put":
                written = db.put(r["key"], r["value"], **safeguards(r))
                result = {"version": written.version, "duplicate": written.duplicate}
            case "delete":
                db.delete(r["key"])
            case "query":
                found = db.query(r["key"], {"status": pairdb.op({"starts_with": r["value"]})})
                result["values"] = [entry.key for entry in found]
            case "transact":
                committed = db.commit(then=[step(**s) for s in r["steps"]], **safeguards(r))
                result["values"] = [entry and entry.text for entry in committed.results]
            case "increment":
                result["value"] = str(db.increment(r["key"], **safeguards(r)))
            case "create":
                db.put(r["key"], r["value"], if_absent=True)
            case "patch":
                db.patch(r["key"], add={"visits": 1})
            case "keys":
                result["value"] = " ".join(db.keys(after=r["key"], delimiter=r["value"]))
            case "stat":
                result["value"] = str(db.stat(r["key"]).size)
            case "list":
                result["value"] = " ".join(db.keys(r["key"], atomic=True))
            case "commit":
                db.commit(**transaction(r))
            case "named":
                named_call(db, r)
            case "edge":
                result["value"] = " ".join(edge_call(db, r["value"], db.get(r["key"]).json(parse_float=Decimal)))
            case "watch":
                for update in db.watch(r["key"], relist=True):
                    send_changes(r, update)
            case "lease":
                with db.lease(r["key"], ttl=r["millis"] / 1000) as lease:
                    leases[r["tenant"]] = lease
                    send(r, value=str(lease.token))
                    lease.wait_lost()
                    send(r)
            case "held":
                result["held"] = not leases[r["tenant"]].lost
        send(r, **result)


async def run_async(r):
    db, result = clients.get(r["tenant"]), {}
    with reporting(r):
        match r["op"]:
            case "connect":
                connect(pairdb.AsyncClient, r)
            case "close":
                await db.close()
            case "increment":
                result["value"] = str(await db.increment(r["key"], **safeguards(r)))
            case "create":
                await db.put(r["key"], r["value"], if_absent=True)
            case "patch":
                await db.patch(r["key"], add={"visits": 1})
            case "keys":
                result["value"] = " ".join([name async for name in db.keys(after=r["key"], delimiter=r["value"])])
            case "stat":
                result["value"] = str((await db.stat(r["key"])).size)
            case "list":
                result["value"] = " ".join([key async for key in db.keys(r["key"], atomic=True)])
            case "commit":
                await db.commit(**transaction(r))
            case "named":
                await named_call(db, r)
            case "watch":
                async for update in db.watch(r["key"], relist=True):
                    send_changes(r, update)
            case "lease":
                async with db.lease(r["key"], ttl=r["millis"] / 1000) as lease:
                    leases[r["tenant"]] = lease
                    send(r, value=str(lease.token))
                    await lease.wait_lost()
                    send(r)
            case "held":
                result["held"] = not leases[r["tenant"]].lost
        send(r, **result)


def drive_async():
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    running = set()  # The loop has only weak references to its tasks.
    for line in sys.stdin:
        running.add(future := asyncio.run_coroutine_threadsafe(run_async(json.loads(line)), loop))
        future.add_done_callback(running.discard)


def drive_blocking():
    for line in sys.stdin:
        threading.Thread(target=run_blocking, args=[json.loads(line)], daemon=True).start()


def drive_in_gunicorn():
    """Drive the blocking client in a worker, which gunicorn forks after the import of the package."""
    from gunicorn.app.base import BaseApplication

    def work(master):
        drive_blocking()
        os.kill(master, signal.SIGTERM)

    def begin(worker):
        threading.Thread(target=work, args=[worker.ppid], daemon=True).start()

    class Application(BaseApplication):
        def load_config(self):
            settings = {"preload_app": True, "threads": 2, "bind": "127.0.0.1:0", "loglevel": "error", "timeout": 0}
            for name, value in settings.items():
                self.cfg.set(name, value)
            self.cfg.set("post_worker_init", begin)
            if "control_socket_disable" in self.cfg.settings:
                self.cfg.set("control_socket_disable", True)

        def load(self):
            return demo_app

    Application().run()


{"asyncio": drive_async, "blocking": drive_blocking, "gunicorn": drive_in_gunicorn}[sys.argv[1]]()
