"""Watches, and the map that follows a prefix."""

import json
from collections.abc import AsyncGenerator, AsyncIterator, Callable, ItemsView, Iterator, Mapping, ValuesView
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from time import monotonic
from typing import Any

from ._arguments import header
from ._entry import Duration, Entry, decode_entry
from ._errors import ChangesMissed, ClientClosed, DeadlineExceeded, PairDBError
from ._events import events
from ._help import internal
from ._http import Request
from ._keys import read
from ._session import Session, backoff, log

_MAX_AHEAD = 10_000
"""The most keys that a watch remembers as `ahead`. Events may never catch up, so the oldest is dropped."""


@dataclass(frozen=True, slots=True)
class Change:
    """The newest state of a key."""

    key: str
    entry: Entry | None
    """The entry, or None if the key was deleted or has expired."""
    expired: bool = False


@dataclass(frozen=True, slots=True)
class WatchUpdate:
    """One batch of changes. An update without changes arrives at least every 15 s."""

    changes: list[Change]
    reset: bool
    """Whether a listing of all existing keys begins with this update: at the start, or again with `relist`."""
    resync: bool
    """Whether the listing continues. Once it has ended, the keys that were not listed no longer exist."""
    resume_token: str | None
    """Continues a watch after this update, at any coordinator. There is no token during a listing."""


async def watch(
    session: Session, prefix: str = "", *, from_now: bool = False, resume_token: str | None = None, relist: bool = False
) -> AsyncGenerator[WatchUpdate, None]:
    """Iterate over the changes of the keys with a prefix, beginning with all existing keys.

    `from_now` leaves out the existing keys, and `resume_token` continues after an earlier update. The watch begins
    with the iteration. Each change arrives at least once and in order, but intermediate states of a key may be skipped.

    A broken or silent connection is replaced without missing a change. The watch fails only if the first update
    does not arrive within the client's timeout, or after a permanent error such as TenantNotFound.

    If the cluster cannot tell what has changed, the watch raises ChangesMissed. With `relist`, it lists all keys again
    instead. A listing names no deleted keys, so a caller that keeps a copy must then obey `reset` and `resync`.
    """
    request = Request("GET", "watch", {"prefix": prefix, "include_values": True, "from_now": from_now})
    request.fields["resume_token"] = resume_token and header("resume_token", resume_token)
    resync = False
    knows_keys = bool(resume_token) or from_now  # Once the caller may know a key, a listing could hide its deletion.
    ahead: dict[str, str] = {}
    async with aclosing(events(session, request)) as stream:
        async for event, first in stream:
            body: Any = json.loads(event["data"]) if event.get("data") else {"changes": [], "resync": False}
            reset = (first and not resume_token and not from_now) or (body["resync"] and (first or not resync))
            if reset and knows_keys and not relist:
                raise changes_missed(session.tenant_id)
            knows_keys = knows_keys or bool(body["changes"])

            resync, from_now = body["resync"], False
            resume_token = None if resync else event.get("id", resume_token)  # An interrupted listing begins again.
            request.fields.update(from_now=False, resume_token=resume_token)
            changes = [await _change(session, change, ahead) for change in body["changes"]]
            yield WatchUpdate(changes, reset, resync, resume_token)


def changes_missed(tenant: str) -> ChangesMissed:
    return ChangesMissed(
        f"the watch of tenant {tenant!r} may have missed changes, and a new listing would not name the deleted keys; "
        "begin with an empty copy and no token, or pass relist=True and obey reset"
    )


async def _change(session: Session, body: Mapping[str, Any], ahead: dict[str, str]) -> Change:
    """Decode a change, and read its value if that is too large for an event.

    Such a read may overtake the events. The key is then `ahead`, and is read for each event until one has caught up.
    `ahead` has the version that the caller has seen early, or "" if only the deletion is outstanding.
    """
    key = body["key"]
    entry = None if body["deleted"] else decode_entry(session.codec, key, body)
    while body["value_omitted"] or key in ahead:
        try:
            entry = await read(session, key, "quorum", session.due())
        except PairDBError as error:
            if not error.temporary:
                raise
            await session.driver.sleep(max(error.retry_after, backoff(1, 0.2)))
        else:
            earlier = ahead.pop(key, "")
            seen = entry.version if entry else earlier
            if seen and seen != body.get("version"):
                ahead[key] = seen
            elif not entry and not body["deleted"]:
                ahead[key] = ""
            if len(ahead) > _MAX_AHEAD:
                del ahead[next(iter(ahead))]
            break
    return Change(key, entry, entry is None and body["expired"])


class Mirror(Mapping[str, Entry]):
    """A read-only map of the keys with a prefix, which follows their changes. Reading is safe from any thread.

    While no coordinator is reachable, the map keeps its last state, and `age` grows. Reading raises ClientClosed
    once the map cannot follow any more: after its block, its client or its event loop, and in a child process.

    Attributes:
        error: Why the watch has failed, until it works again. The mirror keeps trying.
    """

    @internal
    def __init__(self, session: Session) -> None:
        self._session, self._driver, self._ended = session, session.driver, False
        self._entries: dict[str, Entry] = {}
        self._heard = monotonic()
        self.error: PairDBError | None = None

    @property
    def age(self) -> float:
        """The seconds since the last update or heartbeat: at most about 15 while the watch works."""
        return monotonic() - self._heard

    def _current(self) -> dict[str, Entry]:
        if self._ended or self._session.closed or self._driver.obsolete():
            raise ClientClosed("the mirror has ended, or belongs to the parent process: open it after a fork")
        return self._entries

    def __getitem__(self, key: str) -> Entry:
        return self._current()[key]

    def __len__(self) -> int:
        return len(self._current())

    # Iteration uses copies, because the watch may change the map meanwhile.

    def __iter__(self) -> Iterator[str]:
        return iter(self._current().copy())

    def items(self) -> ItemsView[str, Entry]:
        return self._current().copy().items()

    def values(self) -> ValuesView[Entry]:
        return self._current().copy().values()

    async def _follow(self, updates: AsyncGenerator[WatchUpdate, None], complete: Callable[[], None]) -> None:
        """Apply the updates, and report whenever the map is complete. A listing fills a new map out of sight."""
        entries = self._entries
        async with aclosing(updates):
            async for update in updates:
                if update.reset:
                    entries = {}
                for change in update.changes:
                    if change.entry is None:
                        entries.pop(change.key, None)
                    else:
                        entries[change.key] = change.entry
                if not update.resync:
                    self._entries, self._heard, self.error = entries, monotonic(), None
                    complete()


@asynccontextmanager
async def mirror(session: Session, prefix: str = "", *, timeout: Duration | None = None) -> AsyncIterator[Mirror]:
    """Keep all keys with a prefix in memory, up to date, until the block ends.

    The block begins when the existing keys have arrived, which must happen within `timeout`.
    """
    mirrored, settled = Mirror(session), session.driver.event()

    async def follow() -> None:
        try:
            while not isinstance(mirrored.error, ClientClosed):
                try:
                    await mirrored._follow(watch(session, prefix, relist=True), settled.set)
                except PairDBError as error:
                    log.warning("the mirror of %r has failed: %s", prefix, error)
                    mirrored.error = error
                    settled.set()
                await session.driver.sleep(backoff(1, 1))
        finally:
            mirrored._ended = True

    due = session.due(timeout)
    with session.driver.running(follow()):
        try:
            if not await settled.wait_until(due):
                raise DeadlineExceeded(f"the keys with the prefix {prefix!r} did not arrive in time")
            if error := mirrored.error:
                raise error
            yield mirrored
        finally:
            mirrored._ended = True
