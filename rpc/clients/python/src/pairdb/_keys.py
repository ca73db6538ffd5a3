"""Operations on single keys."""

import math
from collections.abc import Awaitable
from dataclasses import dataclass
from datetime import datetime

from ._arguments import header
from ._codec import T, encode
from ._entry import Duration, Entry, moment, seconds
from ._errors import InvalidRequest, PairDBError
from ._http import Request, Response
from ._session import Consistency, Receive, Session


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
        expires_at, kind = moment(headers.get("pairdb-expires-at-ms")), headers.get("pairdb-type") or "string"
        updated_at = moment(headers.get("pairdb-updated-at-ms"))
        return Entry(key, response.content, headers["pairdb-version"], expires_at, kind, session.codec, updated_at)

    try:
        request = Request("GET", "keys/", {"key": key, "consistency": consistency}, subject=key)
        return await session.call(request, due, parse)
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
    An `expires_at` without a zone is this machine's local time, as `datetime.now()` returns it.
    The write takes effect at most once, however often the client retries. Pass an `idempotency_key` to extend that
    to your own repetitions of the call. `idempotent` overrides the client's option.

    Raises ConditionNotMet if `if_absent`, `if_present` or `if_version` does not hold. Passing None or "" as
    `if_version` is an error, so that a missing version cannot drop the condition. For no condition, leave it out.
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
    if "stamp_ms" in fields:  # Such writes of a hot key share their rounds, if they meet at one coordinator.
        request.contends = [fields["key"]]
    request.subject = fields["key"]
    request.repeatable = "idempotency_key" in fields
    return session.call(request, due, receive)
