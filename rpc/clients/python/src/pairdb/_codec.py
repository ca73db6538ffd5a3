"""The conversion between an application's values and bytes."""

import json
from base64 import b64encode
from dataclasses import asdict, is_dataclass
from decimal import Decimal
from itertools import cycle
from typing import Any, TypeVar, cast, get_args, get_origin, get_type_hints

from ._errors import InvalidRequest

T = TypeVar("T")


class _HasDecimal(Exception):
    """The module json cannot write a Decimal as a number without rounding it."""


def _fields(value: Any) -> object:
    if isinstance(value, Decimal):
        raise _HasDecimal
    if not is_dataclass(type(value)):
        raise TypeError(f"JSON has no {type(value).__name__}")
    return asdict(value)


_JSON = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=_fields)


def to_json(value: object) -> bytes:
    try:
        return _JSON.encode(value).encode()
    except _HasDecimal:
        return _with_decimals(value).encode()


def _with_decimals(value: Any) -> str:
    """Return the JSON of a value, in which each Decimal is a number with all its digits."""
    match value:
        case Decimal() if value.is_finite():
            return str(value)
        case Decimal():
            raise ValueError(f"JSON has no {value}")
        case dict():
            # The module json converts and checks each name, as it does in any other value.
            names = (_JSON.encode({name: None}).removeprefix("{").removesuffix("null}") for name in value)
            members = (name + _with_decimals(item) for name, item in zip(names, value.values(), strict=True))
            return "{" + ",".join(members) + "}"
        case list() | tuple():
            return "[" + ",".join(map(_with_decimals, value)) + "]"
    return _with_decimals(asdict(value)) if is_dataclass(type(value)) else _JSON.encode(value)


class Codec:
    """Stores strings as UTF-8, and other values, also dataclasses, as JSON. Subclass it for other formats."""

    def encode(self, value: Any) -> bytes:
        """Return the bytes to store. A value that is bytes already does not pass through the codec."""
        return value.encode() if isinstance(value, str) else to_json(value)

    def decode(self, data: bytes, kind: type[T]) -> T:
        """Return the result of `Entry.decode`. This codec rebuilds dataclasses, but validates nothing."""
        return cast(T, data.decode() if kind is str else _build(kind, json.loads(data, parse_float=Decimal)))


def _build(kind: Any, value: Any) -> object:
    origin, inner = get_origin(kind), get_args(kind)
    if value is None:
        return None
    if kind is Decimal:
        return Decimal(value)
    if isinstance(kind, type) and is_dataclass(kind):
        hints = get_type_hints(kind)
        return kind(**{name: _build(hints.get(name), item) for name, item in value.items()})
    if origin in (list, tuple) and inner:
        return origin(map(_build, cycle(part for part in inner if part is not ...), value))
    if origin is dict and inner:
        return {name: _build(inner[1], item) for name, item in value.items()}
    return _build(inner[0], value) if inner[1:] == (type(None),) else _with_floats(value)


def _with_floats(value: object) -> object:
    match value:
        case Decimal():
            return float(value)
        case dict():
            return {name: _with_floats(item) for name, item in value.items()}
        case list():
            return [_with_floats(item) for item in value]
    return value


def encode(codec: Codec, value: object) -> bytes:
    try:
        return bytes(value if isinstance(value, (bytes, bytearray, memoryview)) else memoryview(codec.encode(value)))
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidRequest(f"cannot encode the value: {error}") from error


def base64(codec: Codec, value: object) -> str:
    return b64encode(encode(codec, value)).decode()
