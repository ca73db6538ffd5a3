"""Counts, sums, minimums and maximums of the entries that a query finds."""

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from ._entry import Duration
from ._errors import InvalidRequest
from ._http import Response
from ._patch import Sums, decode_sums
from ._selection import AT_ONCE, Selection
from ._session import Session
from ._where import Where


@dataclass(frozen=True, slots=True)
class Aggregate:
    """One group in the result of `aggregate`. Each number is exact: an int, or with a fraction a Decimal."""

    values: list[Any]
    """A value for each field of `by`."""
    count: int
    sum: Sums
    min: dict[str, Any]
    max: dict[str, Any]
    """The lowest and the highest value of each field, or None if no entry has one."""


async def count(
    session: Session,
    prefix: str,
    where: Where | None = None,
    *,
    scan: bool = False,
    max_visited: int | None = None,
    keys: Iterable[str] | None = None,
    timeout: Duration | None = None,
) -> int:
    """Return how many entries a `query` finds at one moment. That visits them all, and fails beyond 4 million.

    `timeout` limits the whole count. Without it, a long count gets ten minutes more than the client's timeout.
    """
    (total,) = await aggregate(session, prefix, where, scan=scan, max_visited=max_visited, keys=keys, timeout=timeout)
    return total.count


async def count_by(
    session: Session,
    prefix: str,
    fields: Sequence[str],
    where: Where | None = None,
    *,
    scan: bool = False,
    max_visited: int | None = None,
    keys: Iterable[str] | None = None,
    timeout: Duration | None = None,
) -> list[tuple[list[Any], int]]:
    """Return only the values and the count of each group that `aggregate` has with these fields as `by`.

    db.count_by("post/", ["author", "month"], scan=True)  # [(["ada", "2026-05"], 3)]
    """
    if not fields:
        raise InvalidRequest("fields is empty, want 1 to 3 fields")
    groups = await aggregate(
        session, prefix, where, by=fields, scan=scan, max_visited=max_visited, keys=keys, timeout=timeout
    )
    return [(group.values, group.count) for group in groups]


async def aggregate(
    session: Session,
    prefix: str,
    where: Where | None = None,
    *,
    by: Sequence[str] = (),
    sum: Sequence[str] = (),
    min: Sequence[str] = (),
    max: Sequence[str] = (),
    scan: bool = False,
    max_visited: int | None = None,
    keys: Iterable[str] | None = None,
    timeout: Duration | None = None,
) -> list[Aggregate]:
    """Count like `count`, and compute sums, minimums and maximums, for each value of up to three fields.

        for row in db.aggregate("order/", {"status": "paid"}, by=["country"], sum=["cents"], max=["placed"]):
            print(row.values, row.count, row.sum["cents"], row.max["placed"])

    The groups are in the order of their values. Without `by`, there is exactly one. A missing field is None.
    One field of `by` may have `[]`, and a key then counts once for each distinct element. Sums, minimums and maximums
    skip None. Raises NotANumber if a sum meets anything else that is no number. Raises InvalidRequest for more than
    10,000 groups, and for a value of `by` that is an object or an array.
    """
    wanted = {"count": True, "count_by": by, "sum": sum, "min": min, "max": max}
    body = await _whole(Selection(session, prefix, where, keys, max_visited, scan=scan, **wanted), timeout)
    if not (by or sum or min or max):
        return [Aggregate([], body["count"], {}, {}, {})]
    return [
        Aggregate(g["values"], g["count"], decode_sums(g.get("sum", {})), g.get("min", {}), g.get("max", {}))
        for g in body.get("groups", [])
    ]


async def _whole(selection: Selection, timeout: Duration | None) -> Any:
    """Return the body of the whole count. Without a timeout, a first request finds out whether that is long."""

    async def read(response: Response) -> Any:
        body = json.loads(response.content, parse_float=Decimal)
        selection.log_advice(body)
        return body

    if timeout is None:
        body = await selection.read(selection.request("query", limit=AT_ONCE), None, False, read)
        if not body.get("next_page_token"):
            return body
    return await selection.read(selection.request("query"), timeout, True, read)
