"""Exact decimals in values."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import pytest

import pairdb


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


def test_dataclass_keeps_decimals(pairdb_client: pairdb.Client) -> None:
    invoice = Invoice(Decimal("0.10000000000000000001"), [Decimal(2), Decimal("1E+3")], 0.1, {"a": [0.1]})
    pairdb_client.put("k", invoice)
    entry = pairdb_client.get("k")
    assert entry
    assert repr(entry.decode(Invoice)) == repr(invoice)


@pytest.mark.parametrize("value", [Decimal("NaN"), [Decimal(1), float("inf")], {"a": Decimal(1), (1,): 2}])
def test_value_without_json_is_refused(pairdb_client: pairdb.Client, value: object) -> None:
    with pytest.raises(pairdb.InvalidRequest, match="cannot encode"):
        pairdb_client.put("k", value)
