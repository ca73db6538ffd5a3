"""What all requests of a query have in common, whether they read its keys, count them or change them."""

from collections.abc import Awaitable, Iterable, Mapping
from typing import Any

from ._arguments import check
from ._codec import T, to_json
from ._entry import Duration
from ._http import Request
from ._listing import MAX_NUMBER
from ._session import Receive, Session, log
from ._where import Where, encode_where, member

AT_ONCE = 1000
"""How many keys a request visits within the client's timeout. A longer one gets _LONG_SECONDS more."""
_LONG_SECONDS = 600
_MAX_ADVICE = 1000
"""How many texts a client logs. Each has a prefix, and an application may have one for each user."""


class Selection:
    """The keys that a query selects. It is encoded once, so the caller may change its arguments later."""

    def __init__(
        self,
        session: Session,
        prefix: str,
        where: Where | None,
        keys: Iterable[str] | None,
        max_visited: int | None,
        **options: object,
    ) -> None:
        self.session = session
        self.prefix = prefix
        self._members = [
            member("where", encode_where({} if where is None else where)),
            _members(prefix=prefix, max_visited=min(max_visited or 0, MAX_NUMBER), **options),
        ]
        if keys is not None:  # An empty list must be sent, because it selects nothing.
            candidates = list(keys)
            check(("key", key) for key in candidates)
            self._members.append(member("keys", to_json(candidates)))

    def request(self, path: str, *encoded: bytes, **fields: object) -> Request:
        """Return a request whose body also has some members that are JSON already, and the fields that are set."""
        members = filter(None, [*self._members, *encoded, _members(**fields)])
        return Request("POST", path, body=b"{%b}" % b",".join(members), subject=self.prefix)

    def read(self, request: Request, timeout: Duration | None, long: bool, receive: Receive[T]) -> Awaitable[T]:
        request.wait = _LONG_SECONDS if long and timeout is None else 0
        return self.session.call(request, self.session.due(timeout) + request.wait, receive)

    def log_advice(self, response: Mapping[str, Any]) -> None:
        advice, logged = response.get("advice"), self.session.pool.advice
        if advice and advice not in logged and len(logged) < _MAX_ADVICE:
            logged.add(advice)
            log.warning("%s", advice)


def _members(**fields: object) -> bytes:
    """Return the fields that are set, as a JSON object without its braces."""
    return to_json({name: value for name, value in fields.items() if value})[1:-1]
