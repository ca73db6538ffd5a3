"""Queries on the fields of JSON values."""

from collections.abc import AsyncGenerator, Sequence

from ._codec import T, to_json
from ._entry import Duration, Entry, decode_entry
from ._errors import InvalidRequest
from ._http import Request, Response
from ._listing import PAGE_SIZE, SHORT_PAGE_SIZE, paged, rows
from ._session import Receive, Session
from ._where import Where, encode_where


def query(
    session: Session,
    prefix: str,
    where: Where | None = None,
    *,
    order_by: str | Sequence[str] | None = None,
    reverse: bool = False,
    limit: int | None = None,
    scan: bool = False,
    timeout: Duration | None = None,
) -> AsyncGenerator[Entry, None]:
    """Iterate over the entries with a prefix whose JSON values meet all conditions. Each entry has its version.

        db.query("order/", {"status": "open", "cents": op({">=": 5000})}, order_by="placed", reverse=True, limit=20)

    Operators and None need `op`. A datetime needs a zone. Without `order_by`, the order is not defined. Raises
    IndexNotFound if no index fits. `scan` needs no index, but reads all values with the prefix, and allows no
    `order_by`.

    Pages are fetched as needed, each within `timeout`. A key can be missing or appear twice while a write to its
    indexed fields is running or in doubt.
    """
    asked = _Query(session, prefix, where, order_by=order_by, reverse=reverse, scan=scan, include_values=True)
    return paged(limit, lambda size, token: asked.entries(size, token, session.due(timeout)))


async def query_page(
    session: Session,
    prefix: str,
    where: Where | None = None,
    *,
    order_by: str | Sequence[str] | None = None,
    reverse: bool = False,
    limit: int = 100,
    cursor: str | None = None,
    scan: bool = False,
    timeout: Duration | None = None,
) -> tuple[list[Entry], str | None]:
    """Return the next `limit` entries of a `query`, and the cursor for the page after them, or None at the end.

    Only the last page has fewer entries, and it may have none. If `timeout` ends first, the call fails.
    """
    if not limit:
        raise InvalidRequest(f"limit is {limit}, want a page of at least 1 entry")
    asked = _Query(session, prefix, where, order_by=order_by, reverse=reverse, scan=scan, include_values=True)
    due = session.due(timeout)

    page: list[Entry] = []
    while True:
        entries, cursor = await asked.entries(min(limit - len(page), PAGE_SIZE), cursor, due)
        page += entries
        if not cursor or len(page) >= limit:
            return page, cursor


async def count(
    session: Session, prefix: str, where: Where | None = None, *, scan: bool = False, timeout: Duration | None = None
) -> int:
    """Return how many entries a `query` finds. That visits them all, and fails rather than count only a part.

    `timeout` limits the whole count. Without it, the client's timeout applies to each request.
    """
    asked = _Query(session, prefix, where, scan=scan, count=True)
    due = None if timeout is None else session.due(timeout)

    total, token = 0, None
    while True:
        found, token = await asked.send(None, token, due or session.due(), _read_count)
        total += found
        if not token:
            return total


class _Query:
    """What the pages of a query have in common. It is encoded once, so the caller may change its arguments later."""

    def __init__(self, session: Session, prefix: str, where: Where | None, **options: object) -> None:
        self._session = session
        self._prefix = prefix
        self._members = b'"where":%b,%b' % (encode_where(where or {}), _members(prefix=prefix, **options))

    async def entries(self, size: int, token: str | None, due: float) -> tuple[list[Entry], str | None]:
        return await self.send(size, token, due, self._read_entries)

    async def send(self, size: int | None, token: str | None, due: float, receive: Receive[T]) -> T:
        members = filter(None, [self._members, _members(limit=size, page_token=token)])
        request = Request("POST", "query", body=b"{%b}" % b",".join(members), subject=self._prefix, since="0.6.0")
        request.short_listing = not token and size is not None and size <= SHORT_PAGE_SIZE
        return await self._session.call(request, due, receive)

    async def _read_entries(self, response: Response) -> tuple[list[Entry], str | None]:
        page = response.json()
        entries = [decode_entry(self._session.codec, *row) for row in rows({"include_values": True}, page)]
        return entries, page.get("next_page_token") or None


def _members(**fields: object) -> bytes:
    """Return the fields that are set, as a JSON object without its braces."""
    return to_json({name: value for name, value in fields.items() if value})[1:-1]


async def _read_count(response: Response) -> tuple[int, str | None]:
    page = response.json()
    return page["count"], page.get("next_page_token")
