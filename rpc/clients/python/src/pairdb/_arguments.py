"""What the arguments may be. Nearly every name means the same in all operations, so one table covers them."""

import re
from collections.abc import Callable, Collection, Iterable, Mapping
from datetime import datetime, timedelta
from inspect import iscoroutinefunction
from os import PathLike
from typing import Any

from ._errors import InvalidRequest


def is_text(value: object) -> bool:
    return isinstance(value, str) and (value.isascii() or not re.search("[\ud800-\udfff]", value))


def _integer(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)


def _texts(value: object) -> bool:
    return isinstance(value, list | tuple) and all(map(is_text, value))


def _tokens(value: object) -> bool:
    return isinstance(value, Mapping) and all(is_text(text) and text for pair in value.items() for text in pair)


def _collection(value: object) -> bool:
    return isinstance(value, Iterable) and not isinstance(value, str)


def _references(value: object) -> bool:
    return isinstance(value, Mapping) and all(is_text(name) and _texts(parts) for name, parts in value.items())


_Rules = list[tuple[str, str, Callable[[Any], object]]]

# A question mark allows None. Durations, values and conditions are checked when they are converted.
_RULES: _Rules = [
    ("key prefix start end after delimiter name lease_value cursor?", "a string of valid Unicode", is_text),
    ("lease tenant? holder? idempotency_key? resume_token?", "a string that is not empty", lambda v: is_text(v) and v),
    ("version if_version", "the version of an entry", lambda v: is_text(v) and re.fullmatch("[!#-~]+", v)),
    ("if_absent if_present keep_ttl reverse from_now wait idempotent?", "a bool", lambda v: isinstance(v, bool)),
    ("metadata atomic include_values audit scan unique relist returning", "a bool", lambda v: isinstance(v, bool)),
    ("delta initial fencing_token min? max?", "an int", _integer),
    ("limit? offset shard", "an int of at least 0", lambda v: _integer(v) and v >= 0),
    ("tenant_id tenants?", "a string that is not empty", lambda v: is_text(v) and v),
    ("replication_factor? shards max_visited? count_up_to?", "a positive int", lambda v: _integer(v) and v > 0),
    ("partition_by", '"key", "tag" or "tenant"', lambda v: v in ("key", "tag", "tenant")),
    (
        "operations_per_second? bytes_per_second? concurrency? stored_bytes?",
        'a positive int, "unlimited" or "default"',
        lambda v: v > 0 if _integer(v) else v in ("unlimited", "default"),
    ),
    ("consistency?", '"one", "quorum" or "all"', lambda v: v in ("one", "quorum", "all")),
    ("expires_at?", "a datetime after 1970", lambda v: isinstance(v, datetime) and v.year > 1970),
    ("keys compare then otherwise", "a collection", _collection),
    ("addresses", "at least one HOST:PORT or URL", lambda v: isinstance(v, Collection) and v and all(map(is_text, v))),
    ("values set? add? append?", "a mapping", lambda v: isinstance(v, Mapping)),
    ("resume_tokens?", "a mapping from tenant ids to resume tokens that are not empty", _tokens),
    ("order_by?", "a field, or a list of fields", lambda v: (is_text(v) and v) or _texts(v)),
    ("fields remove?", 'a list of fields, such as ["status", "placed"]', _texts),
    ("include?", 'a mapping from names to a prefix and fields, as in {"by": ["user/", "author"]}', _references),
    ("margin?", "seconds or a timedelta", lambda v: isinstance(v, int | float | timedelta)),
    ("token?", "a string or a function", lambda v: isinstance(v, str) or callable(v)),
    ("function", "a function", callable),
    ("gathered", "a function that is not async", lambda v: callable(v) and not iscoroutinefunction(v)),
    ("ca? cert?", "a file", lambda v: isinstance(v, str | PathLike) and v),
]
# The operations on the fields of JSON values, which all have a `where`, give some names another meaning.
_RULES_ON_FIELDS: _Rules = [
    ("keys?", "a collection", _collection),
    ("initial?", "a mapping", lambda v: isinstance(v, Mapping)),
    ("by sum min max", 'a list of fields, such as ["cents"]', _texts),
]


def _by_name(rules: _Rules) -> dict[str, tuple[bool, str, Callable[[Any], object]]]:
    return {name.rstrip("?"): ("?" in name, want, test) for names, want, test in rules for name in names.split()}


_BY_NAME = _by_name(_RULES)
_BY_NAME_ON_FIELDS = _by_name(_RULES + _RULES_ON_FIELDS)


def check(arguments: Iterable[tuple[str, object]], on_fields: bool = False) -> None:
    """Raise InvalidRequest unless each value is allowed for its name."""
    rules = _BY_NAME_ON_FIELDS if on_fields else _BY_NAME
    for name, value in arguments:
        if name in rules:
            optional, want, allows = rules[name]
            if not (optional if value is None else allows(value)):
                shown = f"of the type {type(value).__name__}" if name == "token" else f"{value!r:.80}"  # A secret.
                raise InvalidRequest(f"{name} is {shown}, want {want}")


def header(name: str, value: str) -> str:
    """Return a value that a header carries unchanged. The error omits the value, which may be a secret."""
    if not value.isprintable() or value != value.strip():
        raise InvalidRequest(f"{name} has control characters or surrounding space")
    return value
