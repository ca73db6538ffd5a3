"""Makes the calls of driver.py by the command line, and by psql. Each call starts a process."""

import itertools
import json
import os
import re
import resource
import subprocess
from typing import Any

from driver_http import compact, conditions


def children_time() -> float:
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def output(*words: str, stdin: str = "") -> str:
    done = subprocess.run(words, input=stdin, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(done.stderr[-300:])
    return done.stdout


def condition_words(where: dict[str, Any]) -> list[str]:
    return [f"{field} {operator} {compact(value)}" for field, operator, value in conditions(where)]


class CLI:
    def begin(self, tenant: str) -> None:
        self.program, self.flags = os.environ["PAIRDB_COORDINATOR"], ["-tenant", tenant, "-timeout", "5m"]

    def command(self, *words: str, stdin: str = "", **options: object) -> str:
        texts = {name: ",".join(value) if isinstance(value, list) else value for name, value in options.items()}
        flags = [f"-{name.replace('_', '-')}={text}" for name, text in texts.items()]
        return output(self.program, *words, *flags, *self.flags, stdin=stdin)

    def run(self, call: dict[str, Any]) -> int:
        options = dict(call)
        op, prefix, where = options.pop("op"), options.pop("prefix", ""), options.pop("where", {})
        tests = condition_words(where)
        if "any_of" in options:
            tests.append(" or ".join(condition_words(where)[0] for where in options.pop("any_of")))
        match op:
            case "get":
                return int(bool(self.command("get", call["key"])))
            case "put":
                return self.command("put", call["key"], "-", stdin=compact(call["doc"])).count("stored")
            case "patch":
                return len(json.loads(self.command("patch", call["key"], '{"add": {"cents": 1}}')))
            case "delete_many":
                self.command("delete", *call["keys"])
                return len(call["keys"])
            case "delete_range" | "delete_where":
                flags = [f"-where={test}" for test in tests]
                return int(json.loads(self.command("delete", *flags, prefix=prefix, yes=True, json=True))["deleted"])
            case "patch_where":
                edits = {name: options.pop(name) for name in ("add", "set") if name in options}
                patch = compact({"where": conditions(where), **edits})
                printed = self.command("patch", patch, prefix=prefix, json=True, **options)
                return printed.count("\n") if options.get("returning") else int(json.loads(printed)["patched"])
            case "list":
                return self.command("keys", prefix=prefix, values=True, **options).count("\n")
            case "query":
                return self.command("query", prefix, *tests, **options).count("\n")
            case "count":
                return int(self.command("query", prefix, *tests, count=True))
            case "count_by" | "aggregate":
                groups = self.command("query", prefix, count=True, **options).splitlines()
                return sum(int(group.split("\t")[1]) for group in groups)
            case "watch":
                return self.watch(prefix, call["changes"])
            case "tenant":
                self.command("tenant", "create", call["name"])
                self.command("tenant", "delete", call["name"], yes=True)
            case _:
                output(self.program, *call["words"], "-timeout", "5m")
        return 0

    def watch(self, prefix: str, changes: int) -> int:
        words = [self.program, "watch", "-values", "-prefix", prefix, *self.flags]
        with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
            seen = sum(1 for _ in itertools.islice(process.stdout or (), changes))
            process.terminate()
        return seen


class Psql:
    def begin(self, tenant: str) -> None:
        os.environ["PATH"] = os.environ["PGBIN"]

    def run(self, call: Any) -> int:
        if isinstance(call, dict):
            output(*call["run"])
            return 0
        printed = output("psql", "-XAt", "-v", "ON_ERROR_STOP=1", stdin="".join(map(self.script, call))).splitlines()
        if " AS n" in call[-1][0]:
            return sum(int(line.split("|")[0]) for line in printed)
        if call[-1][0].startswith("SELECT"):
            return len(printed)
        changed = printed[-1].split()[-1]  # as in INSERT 0 1
        return int(changed) if changed.isdigit() else 0

    def script(self, statement: list[Any]) -> str:
        def literal(found: re.Match[str]) -> str:
            value = statement[int(found[1])]
            text = "{" + ",".join(value) + "}" if isinstance(value, list) else value
            return f"'{compact(value) if isinstance(value, dict) else text}'"

        return re.sub(r"\$(\d)", literal, statement[0]) + ";\n"
