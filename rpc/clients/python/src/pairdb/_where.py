"""The conditions of a query as JSON. The module json alone would convert keys silently.

The coordinator checks the names of fields and operators.
"""

import math
from collections.abc import Mapping
from datetime import date
from decimal import Decimal
from typing import Any

from ._codec import Codec, to_json
from ._errors import InvalidRequest

Where = Mapping[str, Any]
"""Maps a field to a value, or to a mapping from "=", "!=", "<", "<=", ">", ">=", "starts_with" and "in" to values."""


def encode_where(where: Where) -> bytes:
    """Return the JSON object. An error names the field, but not the value."""
    members = []
    for field, condition in where.items():
        try:
            members.append(_member(field, _condition(condition)))
        except (ValueError, OverflowError) as error:
            raise InvalidRequest(f"where: the field {field!r:.80}: {error}") from None
    return b"{%b}" % b",".join(members)


def _member(name: object, value: bytes) -> bytes:
    if not isinstance(name, str):
        raise ValueError(f"a name has the type {type(name).__name__}, want a string")
    return b"%b:%b" % (to_json(name), value)


def _condition(condition: object) -> bytes:
    if not isinstance(condition, Mapping):
        return _value(condition)
    members = [_member(name, _values(given) if name == "in" else _value(given)) for name, given in condition.items()]
    return b"{%b}" % b",".join(members)


def _values(values: object) -> bytes:
    if not isinstance(values, list | tuple | set | frozenset):
        raise ValueError(f'"in" has the type {type(values).__name__}, want a list, as in {{"in": ["open", "paid"]}}')
    return b"[%b]" % b",".join(map(_value, values))


def _value(value: object) -> bytes:
    match value:
        case str() | int() | date() | None:
            return to_json(value)
        case float() if math.isfinite(value):
            return Codec().encode(value)  # A float from `Entry.json` must equal the number that it came from.
        case Decimal() if value.is_finite():
            return to_json(value)
        case float() | Decimal():
            raise ValueError("the number is NaN or infinite, want a finite one")
    raise ValueError(
        f"the value has the type {type(value).__name__}, want a string, number, bool, None, datetime or date, "
        'as in {"address.city": "Oslo"}, {"tags[]": "go"} or {"status": {"in": ["open", "paid"]}}'
    )
