"""Exact decimals and times in values."""

import copy
import gc
import pickle
import re
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum
from pathlib import Path
from typing import Any
from uuid import UUID

import pydantic
import pytest

import pairdb
from pairdb.testing import Cluster


@dataclass
class Invoice:
    total: Decimal
    prices: list[Decimal]
    weight: float
    extra: Any


def test_update_keeps_other_decimals(pairdb_client: pairdb.Client) -> None:
    stored = '{"total":123456789012345678.90,"lines":[{"price":19.90,"n\\"ull}":null}],"status":"%s"}'
    pairdb_client.put("k", stored % "open")
    pairdb_client.update("k", lambda old: old and old.json(parse_float=Decimal) | {"status": "paid"})
    entry = pairdb_client.get("k")
    assert entry
    assert entry.text == stored % "paid"


LONG_NUMBERS = '{"total":123456789012345678.90,"prices":[0.10000000000000000001],"weight":1E+999,"extra":{"a":0.1}}'


def test_floats_keep_their_digits_in_an_update(pairdb_client: pairdb.Client) -> None:
    pairdb_client.put("k", LONG_NUMBERS)
    stored: Any = pairdb_client.update("k", lambda old: old and old.json())
    assert stored["total"] + 0.5 == 123456789012345678.90 + 0.5
    assert type(stored["extra"]["a"]) is float

    pairdb_client.update("k", lambda old: old and old.decode(dict))
    pairdb_client.update("k", lambda old: old and old.decode(Invoice))
    entry = pairdb_client.get("k")
    assert entry
    assert entry.text == LONG_NUMBERS
    assert pairdb_client.count("k", {"total": stored["total"]}, scan=True) == 1


def test_float_field_keeps_its_digits(pairdb_client: pairdb.Client) -> None:
    pairdb_client.put("k", '{"total":null,"prices":[],"weight":0.10000000000000000001,"extra":null}')
    pairdb_client.update("k", lambda old: old and [old.decode(Invoice)])
    entry = pairdb_client.get("k")
    assert entry
    assert '"weight":0.10000000000000000001' in entry.text


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy, lambda number: pickle.loads(pickle.dumps(number, 0))])
def test_copy_of_a_float_keeps_its_digits(duplicate: Any) -> None:
    number = duplicate(pairdb.Entry("k", b"0.10000000000000000001").json())
    assert pairdb.Codec().encode([number]) == b"[0.10000000000000000001]"


def test_value_is_not_searched_while_no_float_is_rounded(monkeypatch: pytest.MonkeyPatch) -> None:
    pairdb.Entry("k", b"0.10000000000000000001").json()
    gc.collect()
    monkeypatch.setattr("pairdb._codec._has_rounded", pytest.fail)
    assert pairdb.Codec().encode({"a": [0.5]}) == b'{"a":[0.5]}'


def test_value_that_contains_itself_is_refused() -> None:
    value: list[object] = []
    value.append(value)
    with pytest.raises(pairdb.InvalidRequest, match="cannot encode"):
        pairdb.Client("127.0.0.1:1").put("k", value)


@dataclass
class Reminder:
    sent: datetime | None
    due: date


def test_times_are_stored_as_queries_compare_them(pairdb_client: pairdb.Client) -> None:
    sent = datetime(2026, 5, 1, 11, tzinfo=timezone(timedelta(hours=2)))
    pairdb_client.put("k", Reminder(sent, date(2026, 6, 1)))
    [entry] = pairdb_client.query("k", {"sent": sent, "due": date(2026, 6, 1)}, scan=True)
    assert entry.json() == {"sent": "2026-05-01T09:00:00+00:00", "due": "2026-06-01"}
    assert entry.decode(Reminder) == Reminder(sent, date(2026, 6, 1))


@dataclass
class Device:
    id: UUID
    owner: UUID | None


def test_uuid_is_stored_as_queries_compare_it(pairdb_client: pairdb.Client) -> None:
    device = Device(UUID("A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11"), UUID(int=1))
    pairdb_client.put("k", device)
    [entry] = pairdb_client.query("k", {"id": device.id, "owner": pairdb.op({"in": [device.owner]})}, scan=True)
    assert entry.json()["id"] == "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
    assert entry.decode(Device) == device


@pytest.mark.parametrize("text", ["09:00:00.12Z", "11:00:00.120000999+02:00", "11:00:00.12+02:00[Europe/Oslo]"])
def test_times_of_other_writers_are_read(text: str) -> None:
    time = pairdb.Codec().decode(f'"2026-05-01T{text}"'.encode(), datetime)
    assert time == datetime(2026, 5, 1, 9, 0, 0, 120_000, tzinfo=timezone.utc)


def test_stored_time_without_a_zone_is_written_back_as_utc() -> None:
    time = pairdb.Codec().decode(b'"2026-05-01T09:00:00"', datetime)
    assert pairdb.Codec().encode(time) == b'"2026-05-01T09:00:00+00:00"'


@pytest.mark.parametrize("number", ["1", "0.10000000000000000001"])
def test_half_an_emoji_is_written_back(pairdb_client: pairdb.Client, number: str) -> None:
    stored = r'{"\ude00":["é\\\ud83d",' + number + "]}"
    pairdb_client.put("k", stored)
    pairdb_client.update("k", lambda old: old and old.json())
    entry = pairdb_client.get("k")
    assert entry
    assert entry.text == stored


def test_dataclass_keeps_decimals(pairdb_client: pairdb.Client) -> None:
    invoice = Invoice(Decimal("0.10000000000000000001"), [Decimal(2), Decimal("1E+3")], 0.1, {"a": [0.1]})
    pairdb_client.put("k", invoice)
    entry = pairdb_client.get("k")
    assert entry
    assert repr(entry.decode(Invoice)) == repr(invoice)


@pytest.mark.parametrize(
    "value", [Decimal("NaN"), [Decimal(1), float("inf")], {"a": Decimal(1), (1,): 2}, datetime(2026, 5, 1)]
)
def test_value_without_json_is_refused(pairdb_client: pairdb.Client, value: object) -> None:
    with pytest.raises(pairdb.InvalidRequest, match="cannot encode"):
        pairdb_client.put("k", value)


class Status(Enum):
    OPEN = "open"
    PAID = "paid"


class Rank(IntEnum):
    HIGH = 2


class Rate(Enum):
    REDUCED = Decimal("0.070")


@dataclass
class Bill:
    status: Status
    rank: Rank
    rates: list[Rate]


def test_enum_stands_for_its_value(pairdb_client: pairdb.Client) -> None:
    pairdb_client.put("k", Bill(Status.OPEN, Rank.HIGH, []))
    where = {"status": Status.OPEN, "rank": pairdb.op({"in": [Rank.HIGH]})}
    pairdb_client.patch("k", where=where, set={"status": Status.PAID}, append={"rates": Rate.REDUCED})
    [entry] = pairdb_client.query("k", {"rates[]": Rate.REDUCED}, scan=True)
    assert entry.text == '{"status":"paid","rank":2,"rates":[0.070]}'
    assert repr(entry.decode(Bill)) == repr(Bill(Status.PAID, Rank.HIGH, [Rate.REDUCED]))


def test_enum_as_a_whole_value_is_stored_like_its_value(pairdb_client: pairdb.Client) -> None:
    for member, text in [(Status.OPEN, "open"), (Rank.HIGH, "2"), (Rate.REDUCED, "0.070")]:
        pairdb_client.put("k", member)
        entry = pairdb_client.get("k")
        assert entry
        assert (entry.text, entry.decode(type(member))) == (text, member)


class Line(pydantic.BaseModel):
    price: Decimal


class Order(pydantic.BaseModel, strict=True):
    total: Decimal
    lines: list[Line]
    status: Status
    placed: datetime
    wait: timedelta
    tags: set[str]
    stock: dict[UUID, float]
    extra: Any


def test_documented_codec_for_pydantic_stores_numbers(cluster: Cluster, tenant: str) -> None:
    readme = (Path(__file__).parent.parent / "README.md").read_text()
    [code] = [block for block in re.findall(r"(?ms)^```python\n(.*?)^```$", readme) if "pydantic" in block]
    names: dict[str, Any] = {}
    exec(code, names)
    order = Order(
        total=Decimal("0.10000000000000000001"),
        lines=[Line(price=Decimal("9.50")), Line(price=Decimal("19.99")), Line(price=Decimal(100))],
        status=Status.OPEN,
        placed=datetime(2026, 5, 1, tzinfo=timezone.utc),
        wait=timedelta(hours=1),
        tags={"a"},
        stock={UUID(int=1): 0.1},
        extra={"weight": 0.1},
    )
    with cluster.client(tenant=tenant, codec=names["Pydantic"]()) as db:
        for value in [order, "text", Status.PAID, order.total]:
            db.put("k", value)
            entry = db.get("k")
            assert entry
            assert entry.decode(type(value)) == value

        db.put("k", order)
        where = {"lines[].price": pairdb.op({">=": 20}), "status": Status.OPEN, "placed": order.placed}
        [found] = db.query("k", where, scan=True)
        assert [str(line.price) for line in found.decode(Order).lines] == ["9.50", "19.99", "100"]
        assert db.patch("k", add={"total": 1}) == {"total": order.total + 1}
