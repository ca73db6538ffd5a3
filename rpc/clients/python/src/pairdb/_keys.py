"""Operations on single keys, and ranges."""

import math
from base64 import b64decode
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from typing import Any

from ._arguments import header
from ._codec import Codec, T, encode
from ._entry import Duration, Entry, expiry, seconds
from ._errors import InvalidRequest, PairDBError, error_for
from ._http import Request, Response
from ._session import Consistency, Receive, Session

_PAGE_SIZE = 1000
_Items = Callable[[Any], Iterable[T]]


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
    reverse: bool = False,
    limit: int | None = None,
    timeout: Duration | None = None,
) -> AsyncGenerator[Entry, None]:
    """Iterate over the entries with a prefix, from `start` up to but excluding `end`, in the order of the keys' bytes.

    `reverse` lists the same range from its end. Pages are fetched as needed, each within `timeout`, so a range is
    not a snapshot. The entries have no version and no expiry time.
    """
    query = {"prefix": prefix, "start": start, "end": end, "reverse": reverse, "include_values": True}
    return _list(session, query, limit, timeout, partial(_entries, session.codec))


def keys(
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
    query = {"prefix": prefix, "start": start, "end": end, "reverse": reverse}
    return _list(session, query, limit, timeout, lambda page: page["keys"])


def _entries(codec: Codec, page: Any) -> Iterator[Entry]:
    for i, key in enumerate(page["keys"]):
        kind = page["types"][i] if page.get("types") else "string"
        yield Entry(key, b64decode(page["values"][i]), type=kind, _codec=codec)


async def _list(
    session: Session, query: dict[str, object], limit: int | None, timeout: Duration | None, items: _Items[T]
) -> AsyncGenerator[T, None]:
    async def parse(response: Response) -> tuple[list[T], str | None]:
        page = response.json()
        if not page["ordered"] and (query["start"] or query["end"] or query["reverse"] or limit):
            raise error_for("UPGRADE_UNFINISHED", "listings have no order until `coordinator upgrade finish`")
        return list(items(page)), page.get("next_page_token")

    left, token = math.inf if limit is None else limit, None
    while left > 0:
        page = {**query, "page_size": int(min(left, _PAGE_SIZE)), "page_token": token}
        entries, token = await session.call(Request("GET", "keys", page), session.due(timeout), parse)
        for entry in entries:
            yield entry
        left = left - len(entries) if token else 0
