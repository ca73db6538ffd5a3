"""The conditions of a query as a JSON list, in which only its position makes an operator.

The coordinator checks the names of fields and operators.
"""

import math
import re
from collections.abc import Mapping, Sequence
from datetime import date
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

from ._arguments import check, is_text
from ._codec import to_exact_json, to_json
from ._errors import InvalidRequest
from ._interruptions import raise_if_interruption


class Operators:
    """The result of `op`. It is no mapping and no dataclass, so that no parsed JSON can pass for it."""

    def __init__(self, operands: Mapping[str, object]) -> None:
        self._operands = dict(operands)

    def __repr__(self) -> str:
        return f"op({self._operands!r})"


class AnyOf:
    """The result of `any_of`. No parsed JSON can pass for it either."""

    def __init__(self, alternatives: Sequence[Any]) -> None:
        self._alternatives = alternatives

    def __repr__(self) -> str:
        return f"any_of({', '.join(map(repr, self._alternatives))})"


_Conditions = Mapping[str, Any] | AnyOf
Where = _Conditions | Sequence[_Conditions | Sequence[Any]]
"""Maps each field to the value that it must have, or to the result of `op`. Or it is `any_of`, or a list for "and"."""


def op(operators: Mapping[str, object]) -> Operators:
    """Return the conditions on one field of a query, all of which must hold.

        db.query("order/", {"status": "open", "cents": op({">=": 5000}), "assignee": op({"=": None})})

    The operators are "=", "!=", "<", "<=", ">", ">=", "in", "not_in", "starts_with", "ends_with", "contains" and
    "some". "some" takes the conditions that one element of an array must meet, or for plain elements another `op`.
    A missing field equals None. Never pass a mapping from a request, whose sender could then choose the operators.
    """
    if not isinstance(operators, Mapping):
        raise InvalidRequest(f'op got the type {type(operators).__name__}, want a mapping, as in op({{">=": 5000}})')
    return Operators(operators)


def any_of(*alternatives: Where) -> AnyOf:
    """Return the condition that at least one alternative holds. Without alternatives, it matches nothing.

    db.query("post/", [{"state": "live"}, any_of({"author": me}, {"public": True})])
    """
    return AnyOf(alternatives)


def path(*names: str) -> str:
    """Return the field with these nested names, each of which may be any text, also a visitor's.

    path("votes", "ada@example.com")  # votes["ada@example.com"]
    """
    if not names:
        raise InvalidRequest("the path has no names, want at least one")
    check(("name", name) for name in names)
    steps = (f".{name}" if re.fullmatch(r"\w+", name, re.ASCII) else f"[{to_json(name).decode()}]" for name in names)
    return "".join(steps).removeprefix(".")


def encode_where(where: Where) -> bytes:
    """Return the JSON list. An error names the field, but not the value."""
    try:
        return _list(_conditions(where))
    except (ValueError, RecursionError) as error:
        raise_if_interruption(error)
        raise InvalidRequest(f"where: {error}") from None


def member(name: object, value: bytes) -> bytes:
    return b"%b:%b" % (_name(name), value)


def _name(name: object) -> bytes:
    if not isinstance(name, str):
        raise ValueError(f"a name has the type {type(name).__name__}, want a string")
    if not is_text(name):
        raise ValueError("a name has half a surrogate pair, want valid Unicode")
    return to_json(name)


def _list(items: list[bytes]) -> bytes:
    return b"[%b]" % b",".join(items)


def _conditions(where: object) -> list[bytes]:
    match where:
        case Mapping():
            return [each for field, condition in where.items() for each in _of_field(field, condition)]
        case AnyOf(_alternatives=[list() | tuple()]):
            # A list means "and", so a forgotten * would give a wrong result without a word.
            raise ValueError("any_of has only a list, want the alternatives as arguments: any_of(*alternatives)")
        case AnyOf():
            return [b'{"or":%b}' % _list([_list(_conditions(each)) for each in where._alternatives])]
        case list() | tuple():
            return [each for part in where for each in _conditions(part)]
    raise ValueError(f"the conditions have the type {type(where).__name__}, want a mapping, any_of, or a list of those")


def _of_field(field: object, condition: object) -> list[bytes]:
    try:
        match condition:
            case Operators() if condition._operands:
                operands = condition._operands.items()
                return [_list([_name(field), _name(name), *_operand(name, given)]) for name, given in operands]
            case Operators():  # The field would vanish from the list, and so match every key.
                raise ValueError('op has no operators, want at least one, as in op({">=": 5000})')
            # A request's JSON can have these in the place of a text, and so match keys that its sender does not know.
            case None:
                raise ValueError('the value is None; to find null or a missing field, write op({"=": None})')
            case Mapping():
                raise ValueError('the value is a mapping; for operators, write op, as in op({">=": 5000})')
        return [_list([_name(field), b'"="', _value(condition)])]
    except (ValueError, OverflowError) as error:
        raise_if_interruption(error)
        raise ValueError(f"the field {field!r:.80}: {error}") from None


def _operand(operator: str, given: object) -> list[bytes]:
    """Return the members of a condition that follow its operator."""
    if operator == "some":
        return [_list(_conditions({"": given} if isinstance(given, Operators) else given))]
    if operator not in ("in", "not_in"):
        values = [_value(given)]
        operand = values[0]
    elif isinstance(given, list | tuple | set | frozenset):
        values = [_value(each) for each in given]
        operand = _list(values)
    else:
        raise ValueError(f'"{operator}" has the type {type(given).__name__}, want a list, as in op({{"in": ["open"]}})')
    return [operand, b'"nullable"'] if b"null" in values else [operand]


def _value(value: object) -> bytes:
    match value:
        case Enum():
            return _value(value.value)
        case str() if not is_text(value):
            raise ValueError("the text has half a surrogate pair, want valid Unicode")
        case str() | int() | date() | UUID() | None:
            return to_json(value)
        case float() if math.isfinite(value):
            return to_exact_json(value)  # A float from `Entry.json` must equal the number that it came from.
        case Decimal() if value.is_finite():
            return to_json(value)
        case float() | Decimal():
            raise ValueError("the number is NaN or infinite, want a finite one")
    raise ValueError(
        f"the value has the type {type(value).__name__}, want a string, number, bool, datetime, date, UUID or Enum, "
        'as in {"address.city": "Oslo"}, {"tags[]": "go"} or {"status": op({"in": ["open", "paid"]})}'
    )
