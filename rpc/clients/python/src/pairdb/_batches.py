"""Reads and writes of many keys."""

import copy
from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from time import monotonic
from typing import Any

import httpx

from ._driver import T
from ._entry import Duration, Entry, base64, decode_entry, name_or_random, whole_seconds
from ._errors import InvalidRequest, ManyError, PairDBError, decode_error, final_outcome
from ._keys import WriteResult
from ._session import Request, Session, backoff, reserve

_MAX_ITEMS = 1000
_MAX_BYTES = 4 << 20


async def get_many(session: Session, keys: Iterable[str], *, timeout: Duration | None = None) -> dict[str, Entry]:
    """Return the entries of those keys that have a value. The reads are not a snapshot: `commit` gives one.

    Raises ManyError if some keys fail.
    """
    if isinstance(keys, str):
        raise InvalidRequest("keys is one string, want a collection of strings")
    return await _run(session, {key: key for key in keys}, decode_entry, session.due(timeout), writes=False)


async def put_many(
    session: Session,
    values: Mapping[str, object],
    *,
    ttl: Duration | None = None,
    idempotency_key: str | None = None,
    timeout: Duration | None = None,
) -> dict[str, WriteResult]:
    """Write many values as `put` does, each at most once. `ttl` is rounded up to seconds.

    The writes are not a transaction: if some fail, the others take effect, and ManyError tells which.
    """
    # An idempotency key belongs to one data key, so all items can have the same.
    common = {"ttl_seconds": whole_seconds(ttl), "idempotency_key": name_or_random("idempotency_key", idempotency_key)}
    items = {key: {"key": key, "value": base64(value), **common} for key, value in values.items()}
    return await _run(session, items, _decode_write, session.due(timeout), writes=True)


def _decode_write(_: str, result: Mapping[str, Any]) -> WriteResult:
    return WriteResult(result["version"], result.get("is_duplicate", False))


async def _run(
    session: Session, pending: dict[str, Any], decode: Callable[[str, Mapping[str, Any]], T], due: float, writes: bool
) -> dict[str, T]:
    """Send the pending items in batches, and repeat those that fail temporarily."""

    def parse(response: httpx.Response) -> dict[str, T | PairDBError]:
        pairs = zip(batch, response.json()["results"], strict=True)
        return {key: decode_error(r["error"]) if r.get("error") else decode(key, r) for key, r in pairs}

    results: dict[str, T] = {}
    failed: dict[str, PairDBError] = {}
    doubted: set[str] = set()
    path, field = ("batch/write", "items") if writes else ("batch/read", "keys")
    last_start, fruitless = due - reserve(due), 0
    while pending:
        batch = _next_batch(pending, writes)
        body = {field: [pending[key] for key in batch], "consistency": session.consistency or ""}
        request = Request("POST", path, body=body, writes=writes)
        try:
            answers = await session.call(request, due, parse)
        except PairDBError as error:
            failed.update({key: copy.copy(error) for key in pending})
            break
        finally:
            doubted.update(batch if request.doubt else [])
        before, pause = len(pending), 0.0
        for key, answer in answers.items():
            if not isinstance(answer, PairDBError):
                results[key] = answer
            elif answer.reason != "KEY_NOT_FOUND":
                if answer.outcome != "not_applied":
                    doubted.add(key)
                if answer.temporary and monotonic() + answer.retry_after < last_start:
                    pause = max(pause, answer.retry_after)
                    continue
                failed[key] = answer
            del pending[key]
        fruitless = fruitless + 1 if len(pending) == before else 0
        await session.driver.sleep(max(pause, min(backoff(fruitless), last_start - monotonic()) if fruitless else 0))
    if failed:
        raise _many_error(failed, results, doubted if writes else None)
    return results


def _next_batch(pending: Mapping[str, Any], writes: bool) -> list[str]:
    batch: list[str] = []
    size = 0
    for key, item in islice(pending.items(), _MAX_ITEMS):
        size += len(key) + (len(item["value"]) if writes else 0)
        if batch and size > _MAX_BYTES:
            break
        batch.append(key)
    return batch


def _many_error(failed: dict[str, PairDBError], results: Mapping[str, Any], doubted: set[str] | None) -> ManyError:
    for key, error in failed.items():
        error.outcome = None if doubted is None else final_outcome(error, key in doubted)
    key, first = next(iter(failed.items()))
    many = ManyError(f"{len(failed)} keys failed; {key!r}: {first.args[0]}")
    many.reason, many.failed, many.results = first.reason, failed, results
    if doubted is not None:
        many.outcome = "in_doubt" if results or doubted else "not_applied"
    return many
