"""The conversion between an application's values and bytes."""

import json
from base64 import b64encode
from dataclasses import asdict, is_dataclass
from itertools import cycle
from typing import Any, TypeVar, cast, get_args, get_origin, get_type_hints

from ._errors import InvalidRequest

T = TypeVar("T")


def _fields(value: Any) -> object:
    if not is_dataclass(type(value)):
        raise TypeError(f"JSON has no {type(value).__name__}")
    return asdict(value)


_JSON = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=_fields)


def to_json(value: object) -> bytes:
    return _JSON.encode(value).encode()


class Codec:
    """Stores strings as UTF-8, and other values, also dataclasses, as JSON. Subclass it for other formats."""

    def encode(self, value: Any) -> bytes:
        """Return the bytes to store. A value that is bytes already does not pass through the codec."""
        return value.encode() if isinstance(value, str) else to_json(value)

    def decode(self, data: bytes, kind: type[T]) -> T:
        """Return the result of `Entry.decode`. This codec rebuilds dataclasses, but validates nothing."""
        return cast(T, data.decode() if kind is str else _build(kind, json.loads(data)))


def _build(kind: Any, value: Any) -> object:
    origin, inner = get_origin(kind), get_args(kind)
    if value is None:
        return None
    if isinstance(kind, type) and is_dataclass(kind):
        hints = get_type_hints(kind)
        return kind(**{name: _build(hints.get(name), item) for name, item in value.items()})
    if origin in (list, tuple) and inner:
        return origin(map(_build, cycle(part for part in inner if part is not ...), value))
    if origin is dict and inner:
        return {name: _build(inner[1], item) for name, item in value.items()}
    return _build(inner[0], value) if inner[1:] == (type(None),) else value


def encode(codec: Codec, value: object) -> bytes:
    try:
        return bytes(value if isinstance(value, (bytes, bytearray, memoryview)) else memoryview(codec.encode(value)))
    except (TypeError, ValueError) as error:
        raise InvalidRequest(f"cannot encode the value: {error}") from error


def base64(codec: Codec, value: object) -> str:
    return b64encode(encode(codec, value)).decode()
