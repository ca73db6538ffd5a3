"""Operations on single keys, and ranges."""

import math
from base64 import b64decode
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from dataclasses import dataclass
from datetime import datetime

import httpx

from ._entry import Duration, Entry, encode, expiry, name_or_random, seconds
from ._errors import InvalidRequest, PairDBError, error_for
from ._session import Consistency, Request, Session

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
    def parse(response: httpx.Response) -> Entry:
        headers = response.headers
        expires_at, kind = expiry(headers.get("PairDB-Expires-At-Ms")), headers.get("PairDB-Type") or "string"
        return Entry(key, response.content, headers["PairDB-Version"], expires_at, kind)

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
    if_version: str | None = None,
    ttl: Duration | None = None,
    keep_ttl: bool = False,
    expires_at: datetime | None = None,
    idempotency_key: str | None = None,
    timeout: Duration | None = None,
) -> WriteResult:
    """Write a value: bytes as they are, a string as UTF-8, and anything else as JSON.

    The value expires after `ttl`, at `expires_at`, or with `keep_ttl` when the old value would have; otherwise never.
    The write takes effect at most once, however often the client retries. Pass an `idempotency_key` to extend that
    to your own repetitions of the call.

    Raises ConditionNotMet if `if_absent`, `if_present` or `if_version` does not hold.
    """
    if expires_at is not None and expires_at.timestamp() < 1:
        raise InvalidRequest(f"expires_at is {expires_at}, want a time after 1970", "not_applied")
    query = {
        "key": key,
        "consistency": _level(session, any([if_absent, if_present, if_version, keep_ttl, expires_at])),
        "ttl": None if ttl is None else f"{math.ceil(seconds('ttl', ttl) * 1000)}ms",
        "keep_ttl": keep_ttl,
        "expires_at_ms": None if expires_at is None else round(expires_at.timestamp() * 1000),
    }
    headers = _safeguards(if_absent, if_present, if_version, idempotency_key)
    return await session.call(
        Request("PUT", "keys/", query, headers, encode(value), writes=True),
        session.due(timeout),
        lambda response: WriteResult(response.headers["PairDB-Version"], "PairDB-Duplicate" in response.headers),
    )


async def delete(
    session: Session,
    key: str,
    *,
    if_present: bool = False,
    if_version: str | None = None,
    idempotency_key: str | None = None,
    timeout: Duration | None = None,
) -> None:
    """Delete a key. An absent key is no error. Raises ConditionNotMet if `if_present` or `if_version` does not hold."""
    query = {"key": key, "consistency": _level(session, any([if_present, if_version]))}
    headers = _safeguards(False, if_present, if_version, idempotency_key)
    await session.call(Request("DELETE", "keys/", query, headers, writes=True), session.due(timeout), no_content)


def no_content(response: httpx.Response) -> None:
    if response.status_code != httpx.codes.NO_CONTENT:
        raise ValueError("want the status 204")


def _level(session: Session, conditional: bool) -> Consistency | None:
    return "quorum" if conditional and session.consistency != "all" else session.consistency


def _safeguards(absent: bool, present: bool, version: str | None, key: str | None) -> Mapping[str, str | None]:
    return {
        "If-None-Match": "*" if absent else None,
        "If-Match": f'"{version}"' if version is not None else "*" if present else None,
        "Idempotency-Key": name_or_random("idempotency_key", key),
    }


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
    def parse(response: httpx.Response) -> tuple[list[Entry], str | None]:
        page = response.json()
        if not page["ordered"] and (start or end or reverse or limit):
            raise error_for("UPGRADE_UNFINISHED", "listings have no order until `coordinator upgrade finish`")
        types = page.get("types")
        entries = [
            Entry(key, b64decode(page["values"][i]) if values else None, type=types[i] if types else "string")
            for i, key in enumerate(page["keys"])
        ]
        return entries, page.get("next_page_token")

    if limit is not None and limit < 0:
        raise InvalidRequest(f"limit is {limit}, want at least 0, or None")
    query = {"prefix": prefix, "start": start, "end": end, "reverse": reverse, "include_values": values}
    left, token = math.inf if limit is None else limit, None
    while left > 0:
        page = {**query, "page_size": int(min(left, _PAGE_SIZE)), "page_token": token}
        entries, token = await session.call(Request("GET", "keys", page), session.due(timeout), parse)
        for entry in entries:
            yield entry
        left = left - len(entries) if token else 0
