"""Operations on single keys, and ranges."""

import math
from collections.abc import AsyncGenerator, Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from typing import Any

from ._arguments import header
from ._codec import T, encode
from ._entry import Duration, Entry, decode_entry, expiry, seconds
from ._errors import InvalidRequest, PairDBError, error_for
from ._http import Request, Response
from ._session import Consistency, Receive, Session

_FIRST_PAGE_SIZE, _PAGE_GROWTH, _PAGE_SIZE = 16, 8, 1000
_Item = Callable[[str, Any], T]


@dataclass(frozen=True, slots=True)
class WriteResult:
    """The result of a write."""

    version: str
    """The version of the new value, for `if_version`."""
    duplicate: bool
    """Whether an earlier request with the same idempotency key made the write, possibly an attempt of this call."""


@dataclass(frozen=True, slots=True)
class Stat:
    """A key without its value, or a folder, which has only a name."""

    key: str
    version: str = ""
    size: int = 0
    """The length of the value in bytes."""
    expires_at: datetime | None = None
    folder: bool = False


async def get(
    session: Session, key: str, *, consistency: Consistency | None = None, timeout: Duration | None = None
) -> Entry | None:
    """Return the entry of a key, or None if the key has no value."""
    return await read(session, key, consistency or session.consistency, session.due(timeout))


async def read(session: Session, key: str, consistency: Consistency | None, due: float) -> Entry | None:
    async def parse(response: Response) -> Entry:
        headers = response.headers
        expires_at, kind = expiry(headers.get("pairdb-expires-at-ms")), headers.get("pairdb-type") or "string"
        return Entry(key, response.content, headers["pairdb-version"], expires_at, kind, session.codec)

    try:
        return await session.call(Request("GET", "keys/", {"key": key, "consistency": consistency}), due, parse)
    except PairDBError as error:
        if error.reason == "KEY_NOT_FOUND":
            return None
        raise


async def put(
    session: Session,
    key: str,
    value: object,
    *,
    if_absent: bool = False,
    if_present: bool = False,
    if_version: str = "",
    ttl: Duration | None = None,
    keep_ttl: bool = False,
    expires_at: datetime | None = None,
    consistency: Consistency | None = None,
    idempotency_key: str | None = None,
    idempotent: bool | None = None,
    timeout: Duration | None = None,
) -> WriteResult:
    """Write a value: bytes as they are, and by default a string as UTF-8 and anything else as JSON.

    The value expires after `ttl`, at `expires_at`, or with `keep_ttl` when the old value would have; otherwise never.
    The write takes effect at most once, however often the client retries. Pass an `idempotency_key` to extend that
    to your own repetitions of the call. `idempotent` overrides the client's option.

    Raises ConditionNotMet if `if_absent`, `if_present` or `if_version` does not hold. Passing None or "" as
    `if_version` is an error, so that a missing version cannot drop the condition.
    """
    fields = {
        "key": key,
        "consistency": consistency,
        "ttl_ms": None if ttl is None else math.ceil(seconds("ttl", ttl) * 1000),
        "keep_ttl": keep_ttl,
        "expires_at_ms": None if expires_at is None else round(expires_at.timestamp() * 1000),
        **_conditions(if_absent, if_present, if_version),
    }
    request = Request("PUT", "keys/", fields, body=encode(session.codec, value), writes=True)
    return await _write(session, request, idempotency_key, idempotent, session.due(timeout), _written)


async def _written(response: Response) -> WriteResult:
    return WriteResult(response.headers["pairdb-version"], "pairdb-duplicate" in response.headers)


async def delete(
    session: Session,
    key: str,
    *,
    if_present: bool = False,
    if_version: str = "",
    consistency: Consistency | None = None,
    idempotency_key: str | None = None,
    idempotent: bool | None = None,
    timeout: Duration | None = None,
) -> None:
    """Delete a key. An absent key is no error. Raises ConditionNotMet if `if_present` or `if_version` does not hold."""
    fields = {"key": key, "consistency": consistency, **_conditions(False, if_present, if_version)}
    request = Request("DELETE", "keys/", fields, writes=True)
    await _write(session, request, idempotency_key, idempotent, session.due(timeout), no_content)


async def no_content(response: Response) -> None:
    if response.status != 204:
        raise ValueError("want the status 204")


def _conditions(absent: bool, present: bool, version: str) -> dict[str, str]:
    if absent + present + bool(version) > 1:
        raise InvalidRequest("want at most one of if_absent, if_present and if_version")
    if present or version:
        return {"if_match": "*" if present else f'"{version}"'}
    return {"if_none_match": "*"} if absent else {}


def _write(
    session: Session, request: Request, chosen: str | None, idempotent: bool | None, due: float, receive: Receive[T]
) -> Awaitable[T]:
    fields, level = request.fields, session.consistency
    if "if_match" in fields or "if_none_match" in fields or fields.get("keep_ttl"):  # The old value matters.
        request.contends = [fields["key"]]
    if (request.contends or fields.get("expires_at_ms")) and level != "all":
        level = "quorum"
    fields["consistency"] = fields["consistency"] or level
    fields |= session.identify(chosen and header("idempotency_key", chosen), idempotent, fields["consistency"], due)
    request.repeatable = "idempotency_key" in fields
    return session.call(request, due, receive)


def range_(
    session: Session,
    prefix: str = "",
    *,
    start: str = "",
    end: str = "",
    after: str = "",
    reverse: bool = False,
    limit: int | None = None,
    metadata: bool = False,
    timeout: Duration | None = None,
) -> AsyncGenerator[Entry, None]:
    """Iterate over the entries with a prefix, from `start` up to but excluding `end`, in the order of the keys' bytes.

    `reverse` lists the same range from its end. Pages are fetched as needed, each within `timeout`, so a range is
    not a snapshot. `after` leaves out the keys up to that one, in the direction of the listing. The entries have a
    version and an expiry time only with `metadata`.
    """
    query = {"prefix": prefix, "start": start, "end": end, "reverse": reverse, "include_values": True}
    query |= {"after": after or None, "include_metadata": metadata or None}
    return _list(session, query, limit, timeout, partial(decode_entry, session.codec))


def keys(
    session: Session,
    prefix: str = "",
    *,
    start: str = "",
    end: str = "",
    after: str = "",
    delimiter: str = "",
    reverse: bool = False,
    limit: int | None = None,
    timeout: Duration | None = None,
) -> AsyncGenerator[str, None]:
    """Iterate like `range`, but over the keys alone.

    Keys that contain `delimiter` after the prefix are replaced by their folder, which ends with that delimiter.
    """
    query: dict[str, object] = {"prefix": prefix, "start": start, "end": end, "reverse": reverse}
    query |= {"after": after or None, "delimiter": delimiter or None}
    return _list(session, query, limit, timeout, lambda name, _: name)


def stats(
    session: Session,
    prefix: str = "",
    *,
    start: str = "",
    end: str = "",
    after: str = "",
    delimiter: str = "",
    reverse: bool = False,
    limit: int | None = None,
    timeout: Duration | None = None,
) -> AsyncGenerator[Stat, None]:
    """Iterate like `keys`, but with the version, size and expiry time of each key."""
    query = {"prefix": prefix, "start": start, "end": end, "reverse": reverse, "include_metadata": True}
    query |= {"after": after or None, "delimiter": delimiter or None}
    return _list(session, query, limit, timeout, _stat)


async def stat(session: Session, key: str, *, timeout: Duration | None = None) -> Stat | None:
    """Return the version, size and expiry time of a key at quorum, or None if the key has no value."""
    if not key:
        raise InvalidRequest("the key is empty")
    # No key contains NUL, so the range has only this key.
    found = [item async for item in stats(session, key, end=key + "\x01", timeout=timeout)]
    return found[0] if found else None


def _stat(name: str, body: Any) -> Stat:
    return Stat(name, body["version"], body["size"], expiry(body["expires_at_ms"])) if body else Stat(name, folder=True)


def _rows(query: dict[str, object], page: Any) -> list[tuple[str, Any]]:
    """Return the keys and folders of a page in order, each with what the page says about it."""
    # An older coordinator ignores the options that it lacks, and each page may come from another coordinator.
    ignored = any(page.get(name) != query.get(name) for name in ("after", "delimiter"))
    if ignored or (query.get("include_metadata") and page["keys"] and "metadata" not in page):
        raise error_for("UPGRADE_UNFINISHED", "after, delimiter and metadata need coordinators of release 0.3.0")
    bodies = page.get("metadata") or [{} for _ in page["keys"]]
    if query.get("include_values"):
        for i, body in enumerate(bodies):
            body["value"], body["type"] = page["values"][i], page["types"][i] if page.get("types") else None
    rows = list(zip(page["keys"], bodies, strict=True))
    if page.get("prefixes"):
        rows += [(name, None) for name in page["prefixes"]]
        rows.sort(key=lambda row: row[0], reverse=bool(query["reverse"]))
    return rows


async def _list(
    session: Session, query: dict[str, object], limit: int | None, timeout: Duration | None, item: _Item[T]
) -> AsyncGenerator[T, None]:
    async def parse(response: Response) -> tuple[list[T], str | None]:
        page = response.json()
        if not page["ordered"] and (query["start"] or query["end"] or query["reverse"] or limit):
            raise error_for("UPGRADE_UNFINISHED", "listings have no order until `coordinator upgrade finish`")
        return [item(*row) for row in _rows(query, page)], page.get("next_page_token")

    left, token = math.inf if limit is None else limit, None
    # The first page is small, because the caller may want only the first keys.
    size = left if left <= _PAGE_SIZE else _FIRST_PAGE_SIZE
    while left > 0:
        page = {**query, "page_size": int(min(left, size)), "page_token": token}
        entries, token = await session.call(Request("GET", "keys", page), session.due(timeout), parse)
        for entry in entries:
            yield entry
        left = left - len(entries) if token else 0
        size = min(_PAGE_GROWTH * size, _PAGE_SIZE)
