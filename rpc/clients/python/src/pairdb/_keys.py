"""Operations on single keys, and ranges."""

import math
from base64 import b64decode
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import dataclass
from datetime import datetime

from ._arguments import header
from ._codec import encode
from ._entry import Duration, Entry, expiry, seconds
from ._errors import InvalidRequest, PairDBError, error_for
from ._http import Request, Response
from ._session import Consistency, Session

_PAGE_SIZE = 1000


@dataclass(frozen=True, slots=True)
class WriteResult:
    """The result of a write."""

    version: str
    """The version of the new value, for `if_version`."""
    duplicate: bool
    """Whether an earlier request with the same idempotency key made the write, possibly an attempt of this call."""


async def get(
    session: Session, key: str, *, consistency: Consistency | None = None, timeout: Duration | None = None
) -> Entry | None:
    """Return the entry of a key, or None if the key has no value."""
    return await read(session, key, consistency or session.consistency, session.due(timeout))


async def read(session: Session, key: str, consistency: Consistency | None, due: float) -> Entry | None:
    def parse(response: Response) -> Entry:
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
    query = {
        "key": key,
        "consistency": consistency or _level(session, any([if_absent, if_present, if_version, keep_ttl, expires_at])),
        "ttl": None if ttl is None else f"{math.ceil(seconds('ttl', ttl) * 1000)}ms",
        "keep_ttl": keep_ttl,
        "expires_at_ms": None if expires_at is None else round(expires_at.timestamp() * 1000),
    }
    conditions, due = _conditions(if_absent, if_present, if_version), session.due(timeout)
    request = Request("PUT", "keys/", query, conditions, encode(session.codec, value), writes=True)
    _safeguard(request, *session.identify(idempotency_key, idempotent, request.query["consistency"], due))
    return await session.call(request, due, _written)


def _written(response: Response) -> WriteResult:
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
    query = {"key": key, "consistency": consistency or _level(session, any([if_present, if_version]))}
    conditions, due = _conditions(False, if_present, if_version), session.due(timeout)
    request = Request("DELETE", "keys/", query, conditions, writes=True)
    _safeguard(request, *session.identify(idempotency_key, idempotent, request.query["consistency"], due))
    await session.call(request, due, no_content)


def no_content(response: Response) -> None:
    if response.status != 204:
        raise ValueError("want the status 204")


def _level(session: Session, conditional: bool) -> Consistency | None:
    return "quorum" if conditional and session.consistency != "all" else session.consistency


def _conditions(absent: bool, present: bool, version: str) -> dict[str, str]:
    if absent + present + bool(version) > 1:
        raise InvalidRequest("want at most one of if_absent, if_present and if_version", "not_applied")
    if present or version:
        return {"If-Match": "*" if present else f'"{version}"'}
    return {"If-None-Match": "*"} if absent else {}


def _safeguard(request: Request, idempotency_key: str | None, stamp: int | None) -> None:
    if request.headers or request.query.get("keep_ttl"):  # The write depends on the old value.
        request.contends = [request.query["key"]]
    request.repeatable = idempotency_key is not None
    if idempotency_key:
        request.headers["Idempotency-Key"] = header("idempotency_key", idempotency_key)
    if stamp:
        request.headers["PairDB-Stamp-Ms"] = str(stamp)


async def range_(
    session: Session,
    prefix: str = "",
    *,
    start: str = "",
    end: str = "",
    reverse: bool = False,
    limit: int | None = None,
    timeout: Duration | None = None,
) -> AsyncGenerator[Entry, None]:
    """Iterate over the entries with a prefix, from `start` up to but excluding `end`, in the order of the keys' bytes.

    `reverse` lists the same range from its end. Pages are fetched as needed, each within `timeout`, so a range is
    not a snapshot. The entries have no version and no expiry time.
    """
    async with aclosing(_list(session, prefix, start, end, reverse, limit, timeout, values=True)) as entries:
        async for entry in entries:
            yield entry


async def keys(
    session: Session,
    prefix: str = "",
    *,
    start: str = "",
    end: str = "",
    reverse: bool = False,
    limit: int | None = None,
    timeout: Duration | None = None,
) -> AsyncGenerator[str, None]:
    """Iterate like `range`, but over the keys alone."""
    async with aclosing(_list(session, prefix, start, end, reverse, limit, timeout, values=False)) as entries:
        async for entry in entries:
            yield entry.key


async def _list(
    session: Session,
    prefix: str,
    start: str,
    end: str,
    reverse: bool,
    limit: int | None,
    timeout: Duration | None,
    values: bool,
) -> AsyncGenerator[Entry, None]:
    def parse(response: Response) -> tuple[list[Entry], str | None]:
        page = response.json()
        if not page["ordered"] and (start or end or reverse or limit):
            raise error_for("UPGRADE_UNFINISHED", "listings have no order until `coordinator upgrade finish`")
        types = page.get("types") or ["string"] * len(page["keys"])
        entries = [
            Entry(key, b64decode(page["values"][i]) if values else None, type=types[i], _codec=session.codec)
            for i, key in enumerate(page["keys"])
        ]
        return entries, page.get("next_page_token")

    query = {"prefix": prefix, "start": start, "end": end, "reverse": reverse, "include_values": values}
    left, token = math.inf if limit is None else limit, None
    while left > 0:
        page = {**query, "page_size": int(min(left, _PAGE_SIZE)), "page_token": token}
        entries, token = await session.call(Request("GET", "keys", page), session.due(timeout), parse)
        for entry in entries:
            yield entry
        left = left - len(entries) if token else 0
