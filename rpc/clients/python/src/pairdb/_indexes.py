"""The management of secondary indexes. An index has no name: it is its tenants, its prefix and its fields."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from time import monotonic
from typing import Any

from ._codec import to_json
from ._entry import Duration
from ._errors import IndexBuilding, IndexNotFound
from ._http import Request, Response
from ._session import Session, backoff, slack

_PATH = "/v1/indexes"


@dataclass(frozen=True, slots=True)
class IndexProgress:
    """The state of an index on one storage node."""

    node_id: str
    complete: bool
    done: float
    """An estimate of the finished part of the build, from 0 to 1."""
    keys: int
    crowded_keys: int
    """How many keys have too many elements for the index. Every query of their prefix reads them."""
    bytes: int
    problem: str
    """Why the node does not report or make progress, or empty."""


@dataclass(frozen=True, slots=True)
class Index:
    """A secondary index on fields of JSON values."""

    tenants: str
    prefix: str
    fields: tuple[str, ...]
    usable: bool
    """Whether enough storage nodes have built the index."""
    bytes: int
    nodes: tuple[IndexProgress, ...]


async def create_index(
    session: Session, prefix: str, fields: Sequence[str], *, tenants: str | None = None, timeout: Duration | None = None
) -> Index:
    """Declare an index unless it exists, and wait until queries can use it. That needs the role admin.

    `tenants` is an id, or a pattern such as "shop-*" or "*", which includes future tenants. The default is the
    client's tenant. Without `timeout`, the call waits as long as the build takes. The build outlasts the call.
    """
    due = math.inf if timeout is None else session.due(timeout)
    last_poll = due - slack(due)
    request = _change("POST", tenants or session.tenant_id, prefix, fields)
    index = await session.call(request, session.due(timeout), _read_index)

    polls = 0
    while not index.usable:
        polls += 1
        pause = backoff(polls)
        if monotonic() + pause >= last_poll:
            raise IndexBuilding(f"the index on {prefix!r} is declared, but not yet built; see: coordinator index list")
        await session.driver.sleep(pause)
        index = await _refreshed(session, index, session.due() if timeout is None else due)
    return index


async def list_indexes(session: Session, *, timeout: Duration | None = None) -> list[Index]:
    """Return the indexes of all tenants, with the progress of each storage node."""
    return await _list(session, session.due(timeout))


async def delete_index(
    session: Session, prefix: str, fields: Sequence[str], *, tenants: str | None = None, timeout: Duration | None = None
) -> None:
    """Delete the index that `create_index` has declared with the same arguments, or raise IndexNotFound."""
    request = _change("DELETE", tenants or session.tenant_id, prefix, fields)
    # The last attempt says nothing about an earlier one, whose response may have been lost.
    retried_in_doubt = False

    def note_retry(_: object) -> None:
        nonlocal retried_in_doubt
        retried_in_doubt = request.doubt

    request.amend = note_retry
    try:
        await session.call(request, session.due(timeout), _read_deletion)
    except IndexNotFound:
        if not retried_in_doubt:
            raise


def _change(method: str, tenants: str, prefix: str, fields: Sequence[str]) -> Request:
    body = to_json({"tenants": tenants, "prefix": prefix, "fields": fields})
    return Request(method, _PATH, body=body, writes=True, since="0.6.0")


async def _list(session: Session, due: float) -> list[Index]:
    return await session.call(Request("GET", _PATH, since="0.6.0"), due, _read_indexes)


async def _refreshed(session: Session, index: Index, due: float) -> Index:
    for listed in await _list(session, due):
        if (listed.tenants, listed.prefix, listed.fields) == (index.tenants, index.prefix, index.fields):
            return listed
    raise IndexNotFound(f"the index on {index.prefix!r} was deleted during its build")


def _index(body: Mapping[str, Any]) -> Index:
    nodes = tuple(map(_progress, body["nodes"]))
    return Index(body["tenants"], body["prefix"], tuple(body["fields"]), body["usable"], body["bytes"], nodes)


def _progress(body: Mapping[str, Any]) -> IndexProgress:
    return IndexProgress(
        node_id=body["node_id"],
        complete=body["complete"],
        done=body["done"],
        keys=body["keys"],
        crowded_keys=body["crowded_keys"],
        bytes=body["bytes"],
        problem=body.get("problem", ""),
    )


async def _read_index(response: Response) -> Index:
    return _index(response.json()["index"])


async def _read_indexes(response: Response) -> list[Index]:
    return [_index(body) for body in response.json()["indexes"]]


async def _read_deletion(response: Response) -> None:
    response.json()  # A proxy's page may have the status 200 too.
