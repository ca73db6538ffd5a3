"""Makes the calls of driver.py by the requests of api.md, with the largest pages and without idempotency keys."""

import base64
import json
import os
import select
import ssl
from collections.abc import Callable, Iterator, Mapping
from http.client import HTTPResponse, HTTPSConnection
from typing import Any
from urllib.parse import urlencode


def compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def conditions(where: Mapping[str, Any]) -> list[list[Any]]:
    tests = {field: test if isinstance(test, dict) else {"=": test} for field, test in where.items()}
    return [[field, operator, value] for field, test in tests.items() for operator, value in test.items()]


def pages(fetch: Callable[[str], Any]) -> Iterator[Any]:
    page = fetch("")
    yield page
    while token := page.get("next_page_token"):
        page = fetch(token)
        yield page


class HTTP:
    def __init__(self, env: Mapping[str, str]) -> None:
        addresses = env["COORDINATOR_HTTP_ADDR"].split(",")
        context = ssl.create_default_context(cafile=env["COORDINATOR_CA"])
        self.connection = HTTPSConnection(addresses[os.getpid() % len(addresses)], context=context, timeout=300)
        self.headers = {"Authorization": "Bearer " + env["COORDINATOR_TOKEN"], "Content-Type": "application/json"}
        self.versions: dict[str, str] = {}

    def begin(self, tenant: str) -> None:
        self.api = f"/v1/tenants/{tenant}/"
        idle = self.connection.sock
        if idle and select.select([idle], [], [], 0)[0]:
            self.connection.close()  # The server has closed its end.

    def run(self, call: dict[str, Any]) -> Any:
        arguments = dict(call)
        if "any_of" in arguments:
            arguments["where"] = [{"or": [conditions(where) for where in arguments.pop("any_of")]}]
        elif any(isinstance(test, dict) for test in arguments.get("where", {}).values()):
            arguments["where"] = conditions(arguments["where"])
        return getattr(self, arguments.pop("op"))(**arguments)

    def send(self, method: str, path: str, body: object = None, **headers: str) -> HTTPResponse:
        url = path if path[0] == "/" else self.api + path
        self.connection.request(method, url, None if body is None else compact(body), {**self.headers, **headers})
        response = self.connection.getresponse()
        if response.status >= 300:
            raise RuntimeError(response.read())
        return response

    def call(self, method: str, path: str, body: object = None) -> Any:
        return json.loads(self.send(method, path, body).read() or "{}")

    def batches(self, path: str, field: str, items: list[Any]) -> int:
        responses = [self.call("POST", path, {field: items[i : i + 1000]}) for i in range(0, len(items), 1000)]
        return sum(not result.get("error") for response in responses for result in response["results"])

    def get(self, key: str) -> int:
        return int(bool(self.send("GET", "keys/" + key).read()))

    def put(self, key: str, doc: object) -> int:
        self.call("PUT", "keys/" + key, doc)
        return 1

    def put_if(self, key: str, doc: object) -> int:
        condition = {"If-Match": f'"{self.versions[key]}"'} if key in self.versions else {"If-None-Match": "*"}
        response = self.send("PUT", "keys/" + key, doc, **condition)
        response.read()
        self.versions[key] = response.headers["PairDB-Version"]
        return 1

    def update(self, key: str, doc: object) -> int:
        return self.transaction({key: doc})

    def patch(self, key: str) -> int:
        step = {"kind": "patch", "key": key, "patch": {"add": {"cents": 1}}}
        return len(self.call("POST", "transactions", {"then": [step]})["results"])

    def get_many(self, keys: list[str]) -> int:
        return self.batches("batch/read", "keys", keys)

    def put_many(self, docs: Mapping[str, object]) -> int:
        items = [{"key": key, "value": base64.b64encode(compact(doc).encode()).decode()} for key, doc in docs.items()]
        return self.batches("batch/write", "items", items)

    def delete_many(self, keys: list[str]) -> int:
        return self.batches("batch/write", "items", [{"key": key, "delete": True} for key in keys])

    def listing(self, **fields: object) -> Iterator[Any]:
        return pages(lambda token: self.call("GET", "keys?" + urlencode(fields | {"page_token": token})))

    def delete_range(self, prefix: str) -> int:
        return sum(self.delete_many(page["keys"]) for page in self.listing(prefix=prefix, page_size=1000))

    def asking(self, path: str = "query", **query: object) -> Iterator[Any]:
        return pages(lambda token: self.call("POST", path, query | {"page_token": token}))

    def query(self, limit: int = 0, **query: Any) -> int:
        if limit:
            return len(next(self.asking(**query, include_values=True, limit=limit, whole=True))["keys"])
        return sum(len(page["keys"]) for page in self.asking(**query, include_values=True, limit=1000))

    def page(self, **query: Any) -> Any:
        return next(self.asking(**query, include_values=True, whole=True))["total"]

    def count(self, **query: Any) -> Any:
        return next(self.asking(**query, count=True, whole=True))["count"]

    def aggregate(self, by: list[str], **query: Any) -> Any:
        return self.count(**query, count_by=by)

    count_by = aggregate

    def change(self, path: str, **request: object) -> int:
        count = 0
        response: dict[str, Any] = {"more": True}
        while response["more"] and count != request.get("limit"):
            response = self.call("POST", path, request | {"page_token": response.get("next_page_token", "")})
            count += response["count"]
        return count

    def patch_where(self, **request: Any) -> int:
        edits = {name: request.pop(name) for name in ("add", "set") if name in request}
        return self.change("patch-where", **request, patch=edits)

    def delete_where(self, **request: Any) -> int:
        return self.change("delete-where", **request)

    def transaction(self, docs: Mapping[str, object]) -> int:
        then = [{"kind": "write", "key": key, "text": compact(doc)} for key, doc in docs.items()]
        while True:
            found = self.call("POST", "batch/read", {"keys": [*docs]})["results"]
            compare = [{"key": key, "version": one["version"]} for key, one in zip(docs, found, strict=True)]
            if self.call("POST", "transactions", {"compare": compare, "then": then})["matched"]:
                return len(docs)

    def events(self, prefix: str, token: str = "") -> HTTPResponse:
        path = "watch?" + urlencode({"prefix": prefix, "include_values": "true"})
        return self.send("GET", path, **{"Last-Event-ID": token})

    def resume_token(self, tenant: str, prefix: str) -> str:
        self.begin(tenant)
        token = next(line[4:].decode().strip() for line in self.events(prefix) if line.startswith(b"id: "))
        self.connection.close()
        return token

    def watch(self, prefix: str, changes: int, token: str = "") -> int:
        seen: set[str] = set()
        for line in self.events(prefix, token):
            if line.startswith(b"data: "):
                seen.update(change["key"] for change in json.loads(line[6:])["changes"])
            if len(seen) >= changes:
                break
        self.connection.close()
        return len(seen)

    def tenant(self, name: str) -> int:
        self.call("POST", "/v1/tenants", {"tenant_id": name})
        self.call("DELETE", f"/v1/tenants/{name}?confirm={name}")
        return 0

    def list(self, prefix: str, atomic: bool = False, limit: int = 0) -> int:
        if atomic:
            step = {"kind": "read_range", "range": {"prefix": prefix}, "include_values": True}
            return len(self.call("POST", "transactions", {"then": [step]})["results"][0]["entries"])
        listed = self.listing(prefix=prefix, include_values="true", page_size=limit or 1000)
        return len(next(listed)["keys"]) if limit else sum(len(page["keys"]) for page in listed)
