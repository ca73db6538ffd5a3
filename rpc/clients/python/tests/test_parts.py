"""Keys from parts."""

import json
import re
from datetime import datetime, timedelta, timezone
from enum import Enum
from random import Random
from typing import Any

import pytest
from conftest import TESTDATA

from pairdb import InvalidRequest, KeyPart, Tag, key_prefix, make_key, split_key

VECTORS = json.loads((TESTDATA / "keys.json").read_text())
EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)


def parts_of(vector: Any) -> list[KeyPart]:
    kinds: dict[str, Any] = {"text": str, "tag": Tag, "integer": int, "time": datetime.fromisoformat}
    return [kinds[kind](text) for part in vector["parts"] for kind, text in part.items()]


def key_of(*parts: KeyPart) -> str:
    """Return the key of some parts, and check that it splits into them. So no other parts have this key."""
    key = make_key(*parts)
    assert split_key(key) == parts
    return key


def test_keys_match_the_shared_vectors() -> None:
    for vector in VECTORS["keys"]:
        assert key_of(*parts_of(vector)) == vector["key"]
    for vector in VECTORS["refused"]:
        with pytest.raises(InvalidRequest, match=vector["error"]):
            make_key(*parts_of(vector))
    for key in VECTORS["foreign"]:
        with pytest.raises(InvalidRequest):
            split_key(key)


def test_foreign_key_claims_no_outcome() -> None:
    with pytest.raises(InvalidRequest) as raised:
        split_key("a//b")
    assert raised.value.outcome is None


def test_keys_take_only_parts_that_they_can_keep() -> None:
    times = [EPOCH.date(), EPOCH.replace(tzinfo=None), EPOCH.replace(microsecond=1)]
    wrong: list[Any] = [None, True, 1.0, b"a", "\ud800", Tag("\ud800"), 2**63, -(2**63) - 1, *times]
    for part in wrong:
        with pytest.raises(InvalidRequest, match="part 2"):
            make_key("a", part)
    key_of("é" * 512)
    with pytest.raises(InvalidRequest, match="1025 bytes"):
        make_key("é" * 512 + "a")
    with pytest.raises(InvalidRequest, match="1025 bytes"):
        key_prefix("é" * 512)


def test_a_member_of_an_enum_gives_the_key_of_its_value() -> None:
    class Priority(int, Enum):
        HIGH = 1

        def __abs__(self) -> "Priority":
            return self

    assert make_key(Priority.HIGH) == "=a1"


def test_random_keys_keep_order_prefix_and_tag() -> None:
    random = Random(1)
    pieces = ["/", "{", "}", "~", "2F", "=", "@", ".", "-", "a", "a1", "\0", "\n", "é", "🍐"]

    def text() -> str:
        return "".join(random.choices(pieces, k=random.randrange(4)))

    drawn = [random.randrange(-(2**63), 2**63 - 1) >> random.randrange(64) for _ in range(500)]
    integers = sorted({number + step for number in drawn for step in (0, 1)})
    times = [EPOCH + timedelta(milliseconds=number) for number in integers if abs(number) < 62e12]
    for ascending in (integers, times):
        keys = [key_of("a", part, text()) for part in ascending]
        assert keys == sorted(keys)

    for _ in range(1000):
        head, other, tag = text(), text(), Tag(text() + "x")
        key = key_of(other, text())
        assert key.startswith(key_prefix(head)) == (head == other)
        assert "{" not in key
        assert re.findall(r"\{[^}]*\}", key_of(head, tag, other)) == [key_of(tag)]
