"""Patches and deletions of all keys that a query finds."""

import itertools
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from ._arguments import header
from ._entry import Duration, Entry, decode_entry
from ._errors import InvalidRequest, PairDBError
from ._http import Response
from ._listing import MAX_NUMBER
from ._patch import Deltas, Edits, Removals, encode_patch
from ._selection import Selection
from ._session import Session
from ._where import Where, member


@dataclass(frozen=True, slots=True)
class Changed:
    """The result of `patch_where` or `delete_where`."""

    count: int
    """How many keys were patched or deleted."""
    entries: list[Entry]
    """With `returning`: the new entries, or the deleted ones. They have no version."""


async def patch_where(
    session: Session,
    prefix: str,
    where: Where,
    *,
    set: Edits | None = None,
    remove: Removals | None = None,
    add: Deltas | None = None,
    append: Edits | None = None,
    order_by: str | Sequence[str] | None = None,
    reverse: bool = False,
    limit: int | None = None,
    returning: bool = False,
    scan: bool = False,
    max_visited: int | None = None,
    keys: Iterable[str] | None = None,
    idempotency_key: str | None = None,
    idempotent: bool | None = None,
    timeout: Duration | None = None,
) -> Changed:
    """Apply the edits of `patch` to the keys that a `query` finds, once to each, and only while it still matches.

        db.patch_where("job/", {"state": "new"}, order_by="due", limit=1, set={"state": "taken"}, returning=True)

    The keys change in one transaction, of up to 2,500. A call that does not fit raises InvalidRequest, unless repeating
    it is harmless: it has neither `limit` nor `returning`, and only sets and removes, or sets a field that `where` then
    rejects. Such a call goes on in portions, each with its own `timeout`. An error keeps the earlier portions, and has
    their `count`. `order_by` needs a `limit`. An empty `where` is refused.
    """
    patch = member("patch", encode_patch(set, remove, add, append))
    options = {"order_by": order_by, "reverse": reverse, "scan": scan, "returning": returning}
    selection = Selection(session, prefix, where, keys, max_visited, **options)
    return await _change(selection, "patch-where", limit, idempotency_key, idempotent, timeout, patch)


async def delete_where(
    session: Session,
    prefix: str,
    where: Where,
    *,
    order_by: str | Sequence[str] | None = None,
    reverse: bool = False,
    limit: int | None = None,
    returning: bool = False,
    scan: bool = False,
    max_visited: int | None = None,
    keys: Iterable[str] | None = None,
    idempotency_key: str | None = None,
    idempotent: bool | None = None,
    timeout: Duration | None = None,
) -> Changed:
    """Delete the keys that a `query` finds, each only while it still matches, as `patch_where` changes them.

        db.delete_where("cart/", {"expires": op({"<": now})}).count

    Without `limit` and `returning`, the call takes any number of keys.
    """
    options = {"order_by": order_by, "reverse": reverse, "scan": scan, "returning": returning}
    selection = Selection(session, prefix, where, keys, max_visited, **options)
    return await _change(selection, "delete-where", limit, idempotency_key, idempotent, timeout)


async def _change(
    selection: Selection,
    path: str,
    limit: int | None,
    chosen: str | None,
    idempotent: bool | None,
    timeout: Duration | None,
    *patch: bytes,
) -> Changed:
    """Send the request, and repeat it for each further portion."""
    if limit == 0:
        raise InvalidRequest("limit is 0, want at least 1, or no limit for all keys")
    session, chosen = selection.session, chosen and header("idempotency_key", chosen)

    async def read(response: Response) -> tuple[Changed, str]:
        body: Any = response.json()
        selection.log_advice(body)
        entries = [decode_entry(session.codec, record["key"], record) for record in body.get("records") or []]
        return Changed(body["count"], entries), body.get("next_page_token", "")

    done, token = Changed(0, []), ""
    for number in itertools.count():
        # Before cluster version 9, no token numbers its portion, and a coordinator may split any call.
        key = f"{chosen}/{number}" if chosen and token[:1].isdigit() else chosen
        request = selection.request(path, *patch, limit=limit and min(limit - done.count, MAX_NUMBER), page_token=token)
        due = session.due(timeout)
        request.fields |= session.identify(key, idempotent, None, due)
        request.writes, request.repeatable = True, "idempotency_key" in request.fields
        request.contends = [selection.prefix]
        try:
            portion, token = await session.call(request, due, read)
        except PairDBError as error:
            error.count = done.count
            error.outcome = "in_doubt" if done.count else error.outcome
            raise
        done = Changed(done.count + portion.count, done.entries + portion.entries)
        if not token:
            break
    return done
