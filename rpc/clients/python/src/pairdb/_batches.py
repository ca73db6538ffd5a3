"""Reads and writes of many keys."""

import copy
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from functools import partial
from time import monotonic
from typing import Any, cast

from ._arguments import check
from ._codec import base64, to_json
from ._commit import NO_BOUND, DeleteRange, Range, RangeResult, commit
from ._driver import T
from ._entry import Duration, Entry, decode_entry, whole_seconds
from ._errors import InvalidRequest, ManyError, PairDBError, decode_error, final_outcome
from ._http import Request, Response, split
from ._keys import WriteResult
from ._listing import keys as list_keys
from ._session import Session, backoff, slack

_MAX_ITEMS = 1000
_MAX_BYTES = 1_000_000  # nginx refuses a body above 1 MiB by default.


async def get_many(session: Session, keys: Iterable[str], *, timeout: Duration | None = None) -> dict[str, Entry]:
    """Return the entries of those keys that have a value, as they were at one moment.

    All keys fail with the reason "INVALID_REQUEST" beyond 100,000 keys, 32 MiB, or what the tenant's rates permit in
    one request. At another level than quorum, each key is read on its own, and only the first limit applies. Raises
    ManyError if some keys fail.
    """
    return await _run(session, {key: key for key in keys}, partial(decode_entry, session.codec), session.due(timeout))


async def put_many(
    session: Session,
    values: Mapping[str, object],
    *,
    ttl: Duration | None = None,
    idempotency_key: str | None = None,
    idempotent: bool | None = None,
    timeout: Duration | None = None,
) -> dict[str, WriteResult]:
    """Write many values as `put` does, each at most once. `ttl` is rounded up to seconds.

    The writes are not a transaction: if some fail, the others take effect, and ManyError tells which.
    """
    due = session.due(timeout)
    expiry = {"ttl_seconds": whole_seconds(ttl)}
    items = {key: {"key": key, "value": base64(session.codec, value), **expiry} for key, value in values.items()}
    identify = partial(session.identify, idempotency_key, idempotent, session.consistency, due)
    return await _run(
        session, items, lambda _, r: WriteResult(r["version"], bool(r.get("is_duplicate"))), due, identify
    )


async def delete_many(
    session: Session, keys: Iterable[str], *, idempotent: bool | None = None, timeout: Duration | None = None
) -> None:
    """Delete many keys. As with `put_many`, that is not a transaction, and ManyError tells which keys failed."""
    due = session.due(timeout)
    items = {key: {"key": key, "delete": True} for key in keys}
    identify = partial(session.identify, None, idempotent, session.consistency, due)
    await _run(session, items, lambda *_: None, due, identify)


async def delete_range(
    session: Session,
    prefix: str = NO_BOUND,
    *,
    start: str = "",
    end: str = NO_BOUND,
    reverse: bool = False,
    limit: int | None = None,
    idempotent: bool | None = None,
    timeout: Duration | None = None,
) -> int:
    """Delete the keys that `keys` lists, and return their number.

    With a `limit`, the call is the transaction of one DeleteRange, and deletes all of its keys or none. Without one, it
    deletes any number of keys, each 1,000 within `timeout`, and is not atomic: keys that are written meanwhile may
    stay. An error has the `count` of the keys that are certainly gone, and repeating the call finishes the work.
    Zero and empty arguments are refused as in DeleteRange.
    """
    bounds = Range(prefix, start=start, end=end, reverse=reverse, limit=limit)
    bounds._check(deletes=True)
    if not (prefix or start or end):
        raise InvalidRequest("the range to delete has all keys, want a prefix, a start or an end")
    if limit:
        done = await commit(session, then=[DeleteRange(bounds)], idempotent=idempotent, timeout=timeout)
        return cast(RangeResult, done.results[0]).deleted

    deleted = 0
    try:
        async for page in _pages(list_keys(session, **vars(bounds), timeout=timeout)):
            await delete_many(session, page, idempotent=idempotent, timeout=timeout)
            deleted += len(page)
    except PairDBError as error:
        error.count = deleted + (len(error.results) if isinstance(error, ManyError) else 0)
        error.outcome = "in_doubt" if deleted else error.outcome or "not_applied"
        raise
    return deleted


async def _pages(keys: AsyncIterator[str]) -> AsyncIterator[list[str]]:
    page = []
    async for key in keys:
        page.append(key)
        if len(page) == _MAX_ITEMS:
            yield page
            page = []
    yield page


async def _run(
    session: Session,
    pending: dict[str, Any],
    decode: Callable[[str, Any], T],
    due: float,
    identify: Callable[[], dict[str, object]] | None = None,
) -> dict[str, T]:
    """Send the pending items in batches, and repeat those that fail temporarily. Only writes have `identify`."""

    async def parse(response: Response) -> dict[str, T | PairDBError]:
        pairs = zip(batch, response.json()["results"], strict=True)
        return {key: decode_error(r["error"]) if r.get("error") else decode(key, r) for key, r in pairs}

    check(("key", key) for key in pending)
    results: dict[str, T] = {}
    failed: dict[str, PairDBError] = {}
    doubted: set[str] = set()
    sent: dict[str, bytes] = {}
    # At quorum, a whole read fails as one request, so no key is repeated alone.
    path, head = ("batch/write", b'"items"') if identify else ("batch/read", b'"whole":true,"keys"')
    level = to_json(session.consistency or "")
    last_start, fruitless = due - slack(due), 0
    while pending:
        # An idempotency key belongs to one data key, so the items can share it. Each batch gets a fresh stamp, because
        # an old one makes a write dearer. An item that was sent before must keep its own.
        identity = identify() if identify else {}
        encoded = ((key, sent.get(key) or _encode(item, identity)) for key, item in pending.items())
        # Two requests would read two moments.
        batch = next(split(encoded, _MAX_ITEMS, _MAX_BYTES)) if identify else dict(encoded)
        sent |= batch
        body = b'{%b:[%b],"consistency":%b}' % (head, b",".join(batch.values()), level)
        request = Request("POST", path, body=body, subject=next(iter(batch)), writes=bool(identify))
        request.repeatable = bool(identity) or not identify
        try:
            answers = await session.call(request, due, parse)
        except PairDBError as error:
            # A large item travels alone, so its refusal says nothing about the others.
            if not (isinstance(error, InvalidRequest) and len(batch) == 1 and len(body) > _MAX_BYTES):
                failed.update({key: copy.copy(error) for key in pending})
                break
            answers = dict.fromkeys(batch, error)
        finally:
            doubted.update(batch if request.doubt else [])
        before, pause = len(pending), 0.0
        for key, answer in answers.items():
            if not isinstance(answer, PairDBError):
                results[key] = answer
            elif answer.reason != "KEY_NOT_FOUND":
                if answer.outcome != "not_applied":
                    doubted.add(key)
                if answer._late_stamp:
                    session.pool.clock.suspend()
                safe = request.repeatable or key not in doubted
                if safe and answer.temporary and monotonic() + answer.retry_after < last_start:
                    pause = max(pause, answer.retry_after)
                    continue
                failed[key] = answer
            del pending[key], sent[key]
        fruitless = fruitless + 1 if len(pending) == before else 0
        await session.driver.sleep(max(pause, min(backoff(fruitless), last_start - monotonic()) if fruitless else 0))
    if failed:
        raise _many_error(failed, results, doubted if identify else None)
    return results


def _encode(item: Any, identity: dict[str, object]) -> bytes:
    return to_json(item | identity if identity else item)


def _many_error(failed: dict[str, PairDBError], results: Mapping[str, Any], doubted: set[str] | None) -> ManyError:
    for key, error in failed.items():
        error.outcome = None if doubted is None else final_outcome(error, key in doubted)
    key, first = next(iter(failed.items()))
    many = ManyError(f"{len(failed)} of the keys failed; {key!r:.200}: {first.args[0]}")
    many.reason, many.failed, many.results = first.reason, failed, results
    if doubted is not None:
        many.outcome = "in_doubt" if results or doubted else "not_applied"
    return many
