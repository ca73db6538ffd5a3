"""Declared transactions: comparisons and steps that the coordinator runs at one moment."""

import re
from collections.abc import Iterable
from dataclasses import KW_ONLY, dataclass, field
from typing import Any

from ._arguments import check
from ._codec import Codec, base64, to_json
from ._entry import Duration, Entry, decode_entry, whole_seconds
from ._errors import InvalidRequest, PairDBError, record_not_kept
from ._http import Request, Response
from ._patch import Deltas, Edits, Removals, Sums, decode_sums, encode_patch
from ._session import Session
from ._where import Where


@dataclass(frozen=True)
class IfAbsent:
    """Holds if the key has no value."""

    _tag = "absent", True
    key: str


@dataclass(frozen=True)
class IfPresent:
    """Holds if the key has a value."""

    _tag = "present", True
    key: str


@dataclass(frozen=True)
class IfVersion:
    """Holds if the key has a value with this version."""

    key: str
    version: str


@dataclass(frozen=True)
class IfValue:
    """Holds if the key has the very bytes that `put` would write for this value."""

    key: str
    value: object


class _NoBound(str):
    """The default of a bound. It equals "", but a deletion can tell it from an empty string of the caller."""


NO_BOUND = _NoBound()


@dataclass(frozen=True)
class Range:
    """The keys that `range` would list. Without a limit, that means all keys or an error, never a part.

    `commit` raises InvalidRequest for a limit of 0, and for an empty `end` or `prefix` in a DeleteRange.
    An empty `prefix` is allowed beside both a `start` and an `end`.
    """

    prefix: str = NO_BOUND
    _: KW_ONLY
    start: str = ""
    end: str = NO_BOUND
    reverse: bool = False
    limit: int | None = None

    def __post_init__(self) -> None:
        check(vars(self).items())

    def _covers(self, key: str) -> bool:
        return key.startswith(self.prefix) and key >= self.start and (not self.end or key < self.end)

    def _check(self, deletes: bool) -> None:
        """Refuse a zero or empty bound, which would count as left out."""
        if self.limit == 0:
            raise InvalidRequest("the limit of a range is 0, want at least 1, or no limit for all keys")
        if deletes and not self.end and not isinstance(self.end, _NoBound):
            raise InvalidRequest("the end of a range to delete is empty; give it a value, or leave it out")
        if deletes and not self.prefix and not isinstance(self.prefix, _NoBound) and not (self.start and self.end):
            raise InvalidRequest("the prefix of a range to delete is empty; give it a value, or leave it out")


@dataclass(frozen=True)
class IfEmpty:
    """Holds if the range has no key."""

    _tag = "absent", True
    range: Range


@dataclass(frozen=True)
class IfNotEmpty:
    """Holds if the range has a key."""

    _tag = "present", True
    range: Range


@dataclass(frozen=True)
class IfRangeVersion:
    """Holds if the range has the same keys and versions as when a GetRange returned this version."""

    range: Range
    version: str


@dataclass(frozen=True)
class IfLease:
    """Holds if the lease still has this fencing token: it was neither released nor given to another holder."""

    lease: str
    fencing_token: int


@dataclass(frozen=True)
class Get:
    """Reads a key. The result is its Entry, or None."""

    _tag = "kind", "KIND_READ"
    key: str


@dataclass(frozen=True)
class Put:
    """Writes a value as `put` does, but `ttl` is rounded up to seconds. The result is None."""

    _tag = "kind", "KIND_WRITE"
    key: str
    value: object
    _: KW_ONLY
    ttl: Duration | None = None
    keep_ttl: bool = False


@dataclass(frozen=True)
class Delete:
    """Deletes a key. The result is None."""

    _tag = "kind", "KIND_DELETE"
    key: str


@dataclass(frozen=True)
class Increment:
    """Adds to a number as `increment` does. The result is an Entry with the new number."""

    _tag = "kind", "KIND_INCREMENT"
    key: str
    delta: int = 1
    _: KW_ONLY
    initial: int = 0
    min: int | None = None
    max: int | None = None
    ttl: Duration | None = None


@dataclass(frozen=True)
class Patch:
    """Changes some fields of a JSON object as `patch` does. The result is also that of `patch`."""

    key: str
    _: KW_ONLY
    where: Where | None = None
    set: Edits | None = None
    remove: Removals | None = None
    add: Deltas | None = None
    append: Edits | None = None
    initial: Edits | None = None
    returning: bool = False
    _text: str = field(init=False, repr=False)

    def __post_init__(self) -> None:
        check(vars(self).items(), on_fields=True)
        # The caller may change its mappings before the commit, as in a loop of a transaction's function.
        encoded = encode_patch(self.set, self.remove, self.add, self.append, self.where, self.initial)
        object.__setattr__(self, "_text", encoded.decode())


@dataclass(frozen=True)
class GetRange:
    """Reads a range of at most 10,000 keys. The result is a RangeResult."""

    _tag = "kind", "KIND_READ_RANGE"
    range: Range
    _: KW_ONLY
    include_values: bool = True


@dataclass(frozen=True)
class DeleteRange:
    """Deletes a range of at most 2,500 keys, which needs a prefix, a start or an end. The result is a RangeResult."""

    _tag = "kind", "KIND_DELETE_RANGE"
    range: Range


Comparison = IfAbsent | IfPresent | IfVersion | IfValue | IfEmpty | IfNotEmpty | IfRangeVersion | IfLease
Step = Get | Put | Delete | Increment | Patch | GetRange | DeleteRange


@dataclass(frozen=True, slots=True)
class RangeResult:
    """The result of GetRange or DeleteRange."""

    entries: list[Entry]
    version: str
    """The version for IfRangeVersion. It is empty if an earlier step has changed the range."""
    deleted: int
    last_key: str
    """The last key that was read or deleted. The next higher key is `last_key + chr(1)`."""


@dataclass(frozen=True, slots=True)
class CommitResult:
    """The result of a declared transaction."""

    matched: bool
    """Whether all comparisons held, so that `then` ran and not `otherwise`."""
    results: list[Entry | Any | None]  # With Any for RangeResult and sums, other code needs no isinstance.
    """One result for each step that ran. Values beyond 4 MiB in all, or 64 KiB in a duplicate, are left out.

    `commit` raises InvalidRequest instead of leaving out a value that the transaction deletes or overwrites.
    """
    duplicate: bool
    """Whether an earlier request with the same idempotency key ran the steps, possibly an attempt of this call."""
    _failed_comparison: int | None = field(default=None, repr=False, compare=False)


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

    Raises the error of an increment or a patch that fails, with the index in `step`. No step has an effect then.
    """
    due, compare, then, otherwise = session.due(timeout), list(compare), list(then), list(otherwise)

    async def parse(response: Response) -> CommitResult:
        body = response.json()
        pairs = zip(then if body["matched"] else otherwise, body["results"], strict=True)
        results = [_decode(session.codec, step, result) for step, result in pairs]
        return CommitResult(body["matched"], results, body["is_duplicate"], body.get("failed_comparison"))

    parts = {
        "compare": [_encode(session.codec, part, Comparison) for part in compare],
        "then": [_encode(session.codec, part, Step) for part in then],
        "otherwise": [_encode(session.codec, part, Step) for part in otherwise],
    }
    writes = not all(isinstance(step, Get | GetRange) for step in then + otherwise)
    identity = session.identify(idempotency_key, idempotent if writes else False, None, due)
    if identity and not idempotency_key and "stamp_ms" not in identity:
        identity["idempotency_key"] = f"{identity['idempotency_key']}{_receipt_tag(then + otherwise)}"
    request = Request("POST", "transactions", body=to_json(parts | identity), writes=writes)
    request.contends = list(dict.fromkeys(part.key for part in compare + then + otherwise if hasattr(part, "key")))
    ranges = (part.range.prefix or part.range.start for part in compare + then + otherwise if hasattr(part, "range"))
    request.subject = request.contends[0] if request.contends else next(ranges, None)
    request.repeatable = bool(identity) or not writes
    return await session.call(request, due, parse)


def _receipt_tag(steps: list[Step]) -> str:
    """Return the first hash tag of a step that is short and printable ASCII, with its braces, or "".

    A receipt without a stamp is placed by its idempotency key. With the tag, it needs only the nodes of the step.
    """
    for step in steps:
        names = [step.range.prefix, step.range.start] if isinstance(step, GetRange | DeleteRange) else [step.key]
        for name in names:
            if found := re.match(r"[^{]*(\{[ -|~]{1,200}\})", name or ""):
                return found[1]
    return ""


def _decode(codec: Codec, step: Step, result: Any) -> Entry | RangeResult | Sums | None:
    if isinstance(step, Patch):
        return decode_entry(codec, step.key, result) if step.returning else decode_sums(result.get("sums", {}))
    if isinstance(step, GetRange | DeleteRange):
        unasked = {} if isinstance(step, GetRange) and step.include_values else {"value_omitted": True}
        entries = [decode_entry(codec, entry["key"], entry | unasked) for entry in result.get("entries") or []]
        return RangeResult(entries, result["version"], result.get("deleted", 0), result.get("last_key", ""))
    return None if isinstance(step, Put | Delete) or result["absent"] else decode_entry(codec, step.key, result)


def _encode(codec: Codec, part: Comparison | Step, allowed: Any) -> dict[str, object]:
    if not isinstance(part, allowed):
        raise InvalidRequest(f"the transaction has {part!r:.80}, want {allowed}")
    if isinstance(part, Patch):
        returning = {"returning": True} if part.returning else {}
        return {"kind": "KIND_PATCH", "key": part.key, "patch": part._text, **returning}
    check(vars(part).items())
    wire: dict[str, object] = dict([part._tag]) if hasattr(part, "_tag") else {}
    for name, value in vars(part).items():
        if name == "value":
            wire[name] = base64(codec, value)
        elif name == "range":
            if not isinstance(value, Range):
                raise InvalidRequest(f"the range is {value!r:.80}, want a Range")
            value._check(deletes=isinstance(part, DeleteRange))
            bounds = vars(value) | {"limit": min(value.limit or 0, 2**31 - 1)}  # The field has 32 bits.
            wire[name] = {bound: given for bound, given in bounds.items() if given}
        elif name == "ttl":
            wire["ttl_seconds"] = whole_seconds(value)
        elif value is not None:
            wire[name] = f"{value:d}" if name in ("delta", "initial", "min", "max", "fencing_token") else value
    return wire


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

    A call with an `idempotency_key` may be repeated through any client, but not as a step of `commit`.
    """
    step = Increment(key, delta, initial=initial, min=min, max=max, ttl=ttl)
    if idempotency_key:
        due = session.due(timeout)
        fields = _encode(session.codec, step, Increment)
        return await _increment_alone(session, key, fields | {"idempotency_key": idempotency_key}, due)

    # A transaction has a certain outcome even on a busy key.
    done = await commit(session, then=[step], idempotency_key=idempotency_key, idempotent=idempotent, timeout=timeout)
    (number,) = done.results
    assert isinstance(number, Entry)
    return int(number.value)


async def _increment_alone(session: Session, key: str, fields: dict[str, object], due: float) -> int:
    """Send an increment outside a transaction, as the Go client and the command line do."""

    async def parse(response: Response) -> int:
        return int(response.json()["value"])

    body = to_json({name: value for name, value in fields.items() if name != "kind"})
    request = Request("POST", "increments", body=body, writes=True, contends=[key], subject=key)
    return await session.call(request, due, parse)


async def patch(
    session: Session,
    key: str,
    *,
    where: Where | None = None,
    set: Edits | None = None,
    remove: Removals | None = None,
    add: Deltas | None = None,
    append: Edits | None = None,
    initial: Edits | None = None,
    returning: bool = False,
    idempotency_key: str | None = None,
    idempotent: bool | None = None,
    timeout: Duration | None = None,
) -> Sums | Entry:
    """Change some fields of a JSON object, at most once, and return the new number in each field of `add`.

        db.patch("stock/7", where={"left": op({">": 0})}, add={"left": -1}, set={"buyer.name": "Ada"})

    A patch has up to 64 edits, which must not overlap. All other fields stay, and so does the expiry time.
    Values become JSON as with the default codec. `add` is exact, and a sum is an int, or with a fraction a Decimal.
    `append` adds one element to an array. An absent key counts as the object `initial`, also for `where`.
    With `returning`, the result is the new Entry instead, which has no version.

    Raises ConditionNotMet if the key is absent without `initial`, or if `where` does not hold, and NotANumber if a
    value has the wrong type. Nothing changes then.
    """
    step = Patch(key, where=where, set=set, remove=remove, add=add, append=append, initial=initial, returning=returning)
    try:
        done = await commit(
            session, then=[step], idempotency_key=idempotency_key, idempotent=idempotent, timeout=timeout
        )
    except PairDBError as error:  # The caller has written no steps.
        error.args = (error.args[0].removeprefix("step 0: ").removeprefix("then[0]: "),)
        raise
    (result,) = done.results
    assert isinstance(result, dict | Entry)
    if isinstance(result, Entry) and result._value is None:
        raise record_not_kept(key)
    return result
