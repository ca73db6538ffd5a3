"""The conversion between an application's values and bytes."""

import json
import re
from base64 import b64encode
from dataclasses import asdict, is_dataclass
from datetime import date, datetime, timezone
from decimal import Decimal
from enum import Enum, EnumMeta
from itertools import cycle
from typing import Any, ClassVar, TypeVar, cast, get_args, get_origin, get_type_hints
from uuid import UUID
from weakref import WeakValueDictionary

from ._errors import InvalidRequest
from ._interruptions import raise_if_interruption

T = TypeVar("T")


class _Rounded(float):
    """A float that remembers the number which it cannot hold, so that writing it back loses no digit."""

    alive: ClassVar["WeakValueDictionary[int, _Rounded]"] = WeakValueDictionary()
    """All instances. Most programs have none, and then no value must be searched for one."""
    exact: Decimal

    def __new__(cls, exact: Decimal) -> "_Rounded":
        rounded = super().__new__(cls, exact)
        rounded.exact = Decimal(exact)
        cls.alive[id(rounded)] = rounded
        return rounded

    def __reduce__(self) -> tuple[type, tuple[Decimal]]:
        return _Rounded, (self.exact,)


def to_float(number: str | Decimal) -> float:
    """Return the nearest float. The default codec stores it as the original number."""
    nearest = float(number)
    if repr(nearest) == number or Decimal(repr(nearest)) == Decimal(number):
        return nearest
    return _Rounded(Decimal(number))


class _NeedsDigits(Exception):
    """The module json would round a number of the value."""


def _convert(value: Any) -> object:
    """Return what stands in JSON for a value that the module json does not know."""
    match value:
        case Decimal():
            raise _NeedsDigits
        case datetime() if value.utcoffset() is None:
            # Python means local time by it, and conditions would take it for UTC.
            raise ValueError("the time has no zone, want one such as datetime.now(timezone.utc)")
        case datetime():
            return value.astimezone(timezone.utc).isoformat()  # RFC 3339 has no offsets with seconds.
        case date():
            return value.isoformat()
        case UUID():
            return str(value)
        case Enum():
            return value.value
    if not is_dataclass(type(value)):
        raise TypeError(f"JSON has no {type(value).__name__}")
    fields = asdict(value)
    if _Rounded.alive and _has_rounded(fields):
        raise _NeedsDigits
    return fields


_JSON = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=_convert)


def _utf8(json_text: str) -> bytes:
    """Encode JSON. Half a surrogate pair, which JavaScript leaves when it cuts an emoji, becomes an escape again."""
    return json_text.encode(errors="backslashreplace")


def to_json(value: object) -> bytes:
    try:
        return _utf8(_JSON.encode(value))
    except _NeedsDigits:
        return _utf8(_with_digits(value))


def to_exact_json(value: object) -> bytes:
    """Return the JSON of an application's value, which may have floats from `to_float`."""
    return _utf8(_with_digits(value)) if _Rounded.alive and _has_rounded(value) else to_json(value)


def _has_rounded(value: object) -> bool:
    """Search a value, because the module json writes any float without asking for its conversion."""
    if isinstance(value, dict):
        return any(map(_has_rounded, value.values()))
    if isinstance(value, (list, tuple)):
        return any(map(_has_rounded, value))
    return isinstance(value, _Rounded)


def _with_digits(value: Any) -> str:
    """Return the JSON of a value, in which each number has all its digits."""
    match value:
        case Enum():
            return _with_digits(value.value)
        case _Rounded():
            return str(value.exact)
        case Decimal() if value.is_finite():
            return str(value)
        case Decimal():
            raise ValueError(f"JSON has no {value}")
        case dict():
            # The module json converts and checks each name, as it does in any other value.
            names = (_JSON.encode({name: None}).removeprefix("{").removesuffix("null}") for name in value)
            members = (name + _with_digits(item) for name, item in zip(names, value.values(), strict=True))
            return "{" + ",".join(members) + "}"
        case list() | tuple():
            return "[" + ",".join(map(_with_digits, value)) + "]"
    return _with_digits(asdict(value)) if is_dataclass(type(value)) else _JSON.encode(value)


class Codec:
    """Stores strings as UTF-8, and other values, also dataclasses, as JSON. Subclass it for other formats.

    A Decimal is a number with all its digits. A date, and a datetime with a zone, are text by RFC 3339, in UTC.
    A UUID is text in lower case, with hyphens. A member of an Enum is its value.
    """

    def encode(self, value: Any) -> bytes:
        """Return the bytes to store. A value that is bytes already does not pass through the codec."""
        if isinstance(value, Enum):
            value = value.value
        if isinstance(value, str):
            return value.encode()
        return to_exact_json(value)

    def decode(self, data: bytes, kind: type[T]) -> T:
        """Return the result of `Entry.decode`. This codec rebuilds dataclasses, but validates nothing."""
        if _is_text_of(kind, data):
            return cast(T, _member(kind, data.decode()))
        return cast(T, data.decode() if kind is str else _build(kind, json.loads(data, parse_float=Decimal)))


def _build(kind: Any, value: Any) -> object:
    origin, inner = get_origin(kind), get_args(kind)
    if value is None:
        return None
    if kind is Decimal:
        return Decimal(value)
    if kind is datetime:
        return _parse_time(value)
    if kind is date:
        return date.fromisoformat(value)
    if kind is UUID:
        return UUID(value)
    if isinstance(kind, EnumMeta):
        return _member(kind, value)
    if isinstance(kind, type) and is_dataclass(kind):
        hints = get_type_hints(kind)
        return kind(**{name: _build(hints.get(name), item) for name, item in value.items()})
    if origin in (list, tuple) and inner:
        return origin(map(_build, cycle(part for part in inner if part is not ...), value))
    if origin is dict and inner:
        return {name: _build(inner[1], item) for name, item in value.items()}
    return _build(inner[0], value) if inner[1:] == (type(None),) else _with_floats(value)


def _is_text_of(kind: Any, data: bytes) -> bool:
    """Report whether a whole value is the text of a member of an Enum, which is stored without quotes."""
    members: Any = kind if isinstance(kind, EnumMeta) else ()
    return any(isinstance(member.value, str) and member.value.encode() == data for member in members)


def _member(kind: Any, value: object) -> object:
    """Return the member of an Enum that is stored as a value. A member's own value may be no JSON, such as a date."""
    types = {type(member.value) for member in kind}
    return kind(_build(types.pop() if len(types) == 1 else None, value))


def _parse_time(text: str) -> datetime:
    # Python 3.10 reads no "Z", and only fractions of three or six digits. Postgres and Go write others.
    # JavaScript's Temporal appends the zone's name in brackets.
    with_microseconds = re.sub(r"\.\d+", lambda fraction: f"{fraction[0]:0<7.7}", text.partition("[")[0])
    time = datetime.fromisoformat(with_microseconds.replace("Z", "+00:00"))
    return time if time.tzinfo else time.replace(tzinfo=timezone.utc)  # That is how conditions read it.


def _with_floats(value: object) -> object:
    match value:
        case Decimal():
            return to_float(value)
        case dict():
            return {name: _with_floats(item) for name, item in value.items()}
        case list():
            return [_with_floats(item) for item in value]
    return value


def encode(codec: Codec, value: object) -> bytes:
    try:
        return bytes(value if isinstance(value, (bytes, bytearray, memoryview)) else memoryview(codec.encode(value)))
    except (TypeError, ValueError, OverflowError, RecursionError) as error:
        raise_if_interruption(error)
        raise InvalidRequest(f"cannot encode the value: {error}") from error


def base64(codec: Codec, value: object) -> str:
    return b64encode(encode(codec, value)).decode()
