"""Declared transactions: comparisons and steps that the coordinator runs at one moment."""

from collections.abc import Iterable, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Any

from ._arguments import check
from ._codec import Codec, base64
from ._entry import Duration, Entry, decode_entry, whole_seconds
from ._errors import InvalidRequest
from ._http import Request, Response
from ._session import Session


@dataclass(frozen=True)
class IfAbsent:
    """Holds if the key has no value."""

    key: str

    def _wire(self, codec: Codec) -> dict[str, object]:
        return {"key": self.key, "absent": True}


@dataclass(frozen=True)
class IfPresent:
    """Holds if the key has a value."""

    key: str

    def _wire(self, codec: Codec) -> dict[str, object]:
        return {"key": self.key, "present": True}


@dataclass(frozen=True)
class IfVersion:
    """Holds if the key has a value with this version."""

    key: str
    version: str

    def _wire(self, codec: Codec) -> dict[str, object]:
        return {"key": self.key, "version": self.version}


@dataclass(frozen=True)
class IfValue:
    """Holds if the key has the very bytes that `put` would write for this value."""

    key: str
    value: object

    def _wire(self, codec: Codec) -> dict[str, object]:
        return {"key": self.key, "value": base64(codec, self.value)}


@dataclass(frozen=True)
class Get:
    """Reads a key. The result is its Entry, or None."""

    key: str

    def _wire(self, codec: Codec) -> dict[str, object]:
        return {"kind": "KIND_READ", "key": self.key}


@dataclass(frozen=True)
class Put:
    """Writes a value as `put` does, but `ttl` is rounded up to seconds. The result is None."""

    key: str
    value: object
    _: KW_ONLY
    ttl: Duration | None = None
    keep_ttl: bool = False

    def _wire(self, codec: Codec) -> dict[str, object]:
        expiry = {"ttl_seconds": whole_seconds(self.ttl), "keep_ttl": self.keep_ttl}
        return {"kind": "KIND_WRITE", "key": self.key, "value": base64(codec, self.value), **expiry}


@dataclass(frozen=True)
class Delete:
    """Deletes a key. The result is None."""

    key: str

    def _wire(self, codec: Codec) -> dict[str, object]:
        return {"kind": "KIND_DELETE", "key": self.key}


@dataclass(frozen=True)
class Increment:
    """Adds to a number as `increment` does. The result is an Entry with the new number."""

    key: str
    delta: int = 1
    _: KW_ONLY
    initial: int = 0
    min: int | None = None
    max: int | None = None
    ttl: Duration | None = None

    def _wire(self, codec: Codec) -> dict[str, object]:
        bounds = {name: str(bound) for name, bound in [("min", self.min), ("max", self.max)] if bound is not None}
        numbers = {"delta": str(self.delta), "initial": str(self.initial), **bounds}
        return {"kind": "KIND_INCREMENT", "key": self.key, "ttl_seconds": whole_seconds(self.ttl), **numbers}


Comparison = IfAbsent | IfPresent | IfVersion | IfValue
Step = Get | Put | Delete | Increment


@dataclass(frozen=True, slots=True)
class CommitResult:
    """The result of a declared transaction."""

    matched: bool
    """Whether all comparisons held, so that `then` ran and not `otherwise`."""
    results: list[Entry | None]
    """One result for each step that ran. Values beyond 4 MiB in all, or 64 KiB if a step writes, are left out."""
    duplicate: bool
    """Whether an earlier request with the same idempotency key ran the steps, possibly an attempt of this call."""


async def commit(
    session: Session,
    *,
    compare: Iterable[Comparison] = (),
    then: Iterable[Step] = (),
    otherwise: Iterable[Step] = (),
    idempotency_key: str | None = None,
    idempotent: bool | None = None,
    timeout: Duration | None = None,
) -> CommitResult:
    """Run the steps of `then` if all comparisons hold, and else those of `otherwise`: at one moment, at most once.

    Raises OutOfBounds or NotANumber, with the index in `step`, if an increment fails. No step has an effect then.
    """
    due = session.due(timeout)
    return await send(session, list(compare), list(then), list(otherwise), idempotency_key, idempotent, due)


async def increment(
    session: Session,
    key: str,
    delta: int = 1,
    *,
    initial: int = 0,
    min: int | None = None,
    max: int | None = None,
    ttl: Duration | None = None,
    idempotency_key: str | None = None,
    idempotent: bool | None = None,
    timeout: Duration | None = None,
) -> int:
    """Add to a 64-bit number, at most once, and return the new number.

    An absent key counts as `initial`, and gets the `ttl`. Raises OutOfBounds if the result would be outside
    `min` and `max`, and NotANumber if the value is not a decimal number.
    """
    step = Increment(key, delta, initial=initial, min=min, max=max, ttl=ttl)
    (number,) = (await send(session, [], [step], [], idempotency_key, idempotent, session.due(timeout))).results
    assert number is not None
    return int(number.value)


async def send(
    session: Session,
    compare: list[Comparison],
    then: list[Step],
    otherwise: list[Step],
    key: str | None,
    idempotent: bool | None,
    due: float,
) -> CommitResult:
    def parse(response: Response) -> CommitResult:
        body = response.json()
        results = [
            None
            if isinstance(step, Put | Delete) or result["absent"]
            else decode_entry(session.codec, step.key, result)
            for step, result in zip(then if body["matched"] else otherwise, body["results"], strict=True)
        ]
        return CommitResult(body["matched"], results, body["is_duplicate"])

    body: dict[str, object] = {
        "compare": _encode(session.codec, compare, Comparison),
        "then": _encode(session.codec, then, Step),
        "otherwise": _encode(session.codec, otherwise, Step),
    }
    writes = not all(isinstance(step, Get) for step in then + otherwise)
    key, stamp = session.identify(key, idempotent if writes else False, None, due)
    body |= identity_fields(key, stamp)
    keys = list(dict.fromkeys(part.key for part in compare + then + otherwise))
    repeatable = key is not None or not writes
    request = Request("POST", "transactions", body=body, writes=writes, repeatable=repeatable, contends=keys)
    return await session.call(request, due, parse)


def identity_fields(key: str | None, stamp: int | None) -> dict[str, object]:
    return {name: value for name, value in [("idempotency_key", key), ("stamp_ms", stamp)] if value}


def _encode(codec: Codec, parts: Sequence[Comparison | Step], allowed: Any) -> list[dict[str, object]]:
    for part in parts:
        if not isinstance(part, allowed):
            raise InvalidRequest(f"the transaction has {part!r:.80}, want {allowed}", "not_applied")
        check(vars(part).items())
    return [part._wire(codec) for part in parts]
