"""Values and times, and their forms in the HTTP API."""

import builtins
import json
import math
from base64 import b64decode
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from typing import Any

from ._codec import Codec, T, to_float
from ._errors import InvalidRequest

Duration = float | timedelta
"""A number of seconds, or a timedelta."""

_EPOCH = datetime.fromtimestamp(0, timezone.utc)
_LAST_MS = 253_402_300_799_999  # A datetime ends with the year 9999.


@dataclass(frozen=True, slots=True, repr=False)
class Entry:
    """A key with its value."""

    key: str
    _value: bytes | None
    version: str = ""
    """The version, for `if_version`. It is empty in a range without `metadata`, and for a transaction's own change."""
    expires_at: datetime | None = None
    """When the value expires. None means never, except in a range without `metadata`."""
    type: str = "string"
    """Either "string", or a collection of the Redis protocol, shown as JSON: "hash", "set", "zset" or "list"."""
    _codec: Codec = field(default_factory=Codec, compare=False)
    updated_at: datetime | None = field(default=None, compare=False)
    """When the key was last written. None if `version` is empty."""
    _included: "dict[str, Entry | None] | None" = field(default=None, compare=False)

    @property
    def included(self) -> "Mapping[str, Entry | None]":
        """For each name in the `include` of a query: the entry to which this one refers, or None."""
        return self._included or {}

    @property
    def value(self) -> bytes:
        """The value. Raises LookupError if the response of a commit was full."""
        if self._value is None:
            raise LookupError(f"the call has succeeded, but did not include the value of {self.key!r}: get the key")
        return self._value

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()

    def json(self, *, parse_float: Callable[[str], Any] | None = None) -> Any:
        """Return the value, parsed as JSON. Integers of any size stay exact.

        Other numbers are floats. One that had to be rounded keeps its digits if you write it back unchanged, with the
        default codec. To calculate exactly, as with money, pass `parse_float=Decimal`.
        """
        return json.loads(self.value, parse_float=parse_float or to_float)

    def decode(self, kind: builtins.type[T]) -> T:
        """Return the value as an instance of a class, such as a dataclass, by the client's codec."""
        return self._codec.decode(self.value, kind)

    def __repr__(self) -> str:
        return f"Entry({self.key!r}, {self._value!r:.80}, version={self.version!r})"


def decode_entry(
    codec: Codec, key: str, body: Mapping[str, Any], included: dict[str, Entry | None] | None = None
) -> Entry:
    updated_at = moment(body.get("updated_at"))
    value = None if body.get("value_omitted") else b64decode(body.get("value") or "")
    expires_at, kind = moment(body.get("expires_at_ms")), body.get("type") or "string"
    return Entry(key, value, body.get("version", ""), expires_at, kind, codec, updated_at, included)


def moment(unix_ms: int | str | None) -> datetime | None:
    ms = int(unix_ms or 0)
    return _EPOCH + timedelta(milliseconds=min(ms, _LAST_MS)) if ms else None


def seconds(name: str, duration: Duration) -> float:
    """Return a positive duration in seconds. The API would take 0 for "never" or for its default."""
    number = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if isinstance(number, bool) or not isinstance(number, int | float) or not 0 < number < math.inf:
        raise InvalidRequest(f"{name} is {duration!r}, want a positive, finite time")
    return number


def whole_seconds(ttl: Duration | None) -> int:
    return 0 if ttl is None else math.ceil(seconds("ttl", ttl))
