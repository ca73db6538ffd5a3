"""One watch over many tenants."""

import json
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Any

from ._codec import to_json
from ._entry import decode_entry
from ._errors import InvalidRequest, PairDBError, decode_error
from ._events import events
from ._http import Request
from ._session import Session
from ._watch import Change, changes_missed


@dataclass(frozen=True, slots=True)
class TenantUpdate:
    """A batch of one tenant's changes, or else the tenant's deletion, or else an error."""

    tenant: str
    changes: list[Change] = field(default_factory=list)
    reset: bool = False
    """Whether a listing of the tenant's keys begins with this update: at the start, or again with `relist`."""
    resync: bool = False
    """Whether the listing continues. Once it has ended, the tenant's keys that were not listed no longer exist."""
    resume_token: str | None = None
    """Continues the tenant after this update, or restarts its listing. None only for a deletion or an error."""
    tenant_deleted: bool = False
    """Whether the tenant was deleted. Drop its keys and its token. A new tenant with the same id may follow."""
    error: PairDBError | None = None
    """Why the tenant's changes are delayed. The watch keeps trying, and an update follows once the tenant works."""


def watch_tenants(
    session: Session,
    prefix: str = "",
    *,
    tenants: str = "*",
    resume_tokens: Mapping[str, str] | None = None,
    shard: int = 0,
    shards: int = 1,
    relist: bool = False,
) -> AsyncGenerator[TenantUpdate, None]:
    """Iterate over the changes of the keys with a prefix, in all tenants that match a pattern such as "shop-*".

    A tenant continues after its token in `resume_tokens`, or else begins with all its keys. New tenants join by
    themselves, and idle ones yield nothing. `shards` divides the tenants among workers, and `shard` selects one part,
    counted from 0. An access token needs a grant for all tenants.

    One tenant's failure is an update with `error`. Otherwise the watch reconnects and fails as `watch` does.
    Without `relist`, it raises ChangesMissed as soon as one tenant would have to be listed again.
    """
    if not tenants:
        raise InvalidRequest('tenants is None, want a pattern such as "*" or "shop-*"')
    if shard >= shards:
        raise InvalidRequest(f"shard is {shard}, want less than shards, which is {shards}")
    selection = {"tenants": tenants, "prefix": prefix, "include_values": True, "shard": shard, "shards": shards}
    return _TenantsWatch(session, selection, dict(resume_tokens or {}), relist).updates()


class _TenantsWatch:
    def __init__(self, session: Session, selection: Mapping[str, object], tokens: dict[str, str], relist: bool) -> None:
        self._session = session
        self._selection = selection
        self._tokens = tokens
        """The token of each tenant's last update that the caller has received."""
        self._relist = relist
        self._known = set(tokens)
        """The tenants of which the caller may know a key, whose deletion a new listing would hide."""
        self._request = Request("POST", "/v1/watch")

    async def updates(self) -> AsyncGenerator[TenantUpdate, None]:
        async with aclosing(events(self._session, self._request, self._prepare_connection)) as stream:
            async for event, _ in stream:
                if event.get("data"):
                    update = self._decode(json.loads(event["data"]))
                    self._pass(update)
                    yield update

    def _pass(self, update: TenantUpdate) -> None:
        """Note that the caller gets an update, or raise ChangesMissed if the caller must not."""
        if update.reset and update.tenant in self._known and not self._relist:
            raise changes_missed(update.tenant)
        if update.changes:
            self._known.add(update.tenant)
        if update.resume_token:
            self._tokens[update.tenant] = update.resume_token
        if update.tenant_deleted:
            self._tokens.pop(update.tenant, None)
            self._known.discard(update.tenant)

    def _prepare_connection(self) -> None:
        self._request.body = to_json({**self._selection, "resume_tokens": self._tokens})

    def _decode(self, body: Mapping[str, Any]) -> TenantUpdate:
        tenant = body["tenant_id"]
        if body.get("error"):
            return TenantUpdate(tenant, error=decode_error(body["error"]))
        if body.get("tenant_deleted"):
            return TenantUpdate(tenant, tenant_deleted=True)
        update = body["update"]
        changes = [self._change(each) for each in update["changes"]]
        return TenantUpdate(tenant, changes, body.get("reset", False), update["resync"], update["resume_token"])

    def _change(self, body: Mapping[str, Any]) -> Change:
        key = body["key"]
        if body["deleted"]:
            return Change(key, None, body["expired"])
        return Change(key, decode_entry(self._session.codec, key, body))
