"""The route `batch/calls`, on which several calls share a request. Each call retries by itself."""

from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator
from time import monotonic
from typing import Any, Protocol, TypeVar

from ._addresses import Address
from ._codec import to_json
from ._errors import Unavailable
from ._http import MIXED_CALLS, Request, Response, response_error, split

RESULTS = "application/x-ndjson"
"""The content type of the response, which has a line for each call."""

_MAX_CALLS, _MAX_BYTES, _MAX_CALL_BYTES = 256, 512 << 10, 64 << 10
_REFUSAL_SECONDS = 60
_MESSAGES = {"transactions": ("transact", b"transaction"), "increments": ("increment", b"increment")}
"""The routes whose body is JSON, with the op and the field that carry it in a call."""
_HEADERS = {name: f"pairdb-{name}" for name in ["follow", "version", "type"]}
_HEADERS |= {"is_duplicate": "pairdb-duplicate", "expires_at_ms": "pairdb-expires-at-ms"}
_HEADERS |= {"updated_at": "pairdb-updated-at-ms"}


class Alone(Exception):
    """The call has had no effect, and needs a request of its own."""


class _Call(Protocol):
    request: Request


C = TypeVar("C", bound=_Call)
Party = tuple[Address, str | None, str | None]
"""What the calls of a request have in common: the address, the authorization, and the tenant if tenants cannot mix."""


class Gatherer(Protocol):
    """Decides which calls wait for each other."""

    @property
    def address(self) -> Address | None:
        """Where the waiting calls go, unless they follow contention."""

    def takes(self, request: Request) -> bool:
        """Report whether the attempts of a call go through `send`."""

    async def sleep(self, seconds: float) -> None:
        """Pause before a retry, and let the other calls go on meanwhile."""

    async def send(self, address: Address, request: Request) -> Response:
        """Return the response that the request would get by itself, or raise Alone."""


def is_shareable(request: Request) -> bool:
    kind_fits = request.path in ("keys/", *_MESSAGES) or request.short_listing
    return kind_fits and len(request.body or b"") <= _MAX_CALL_BYTES


class Route:
    """Remembers the addresses at which a proxy has lately refused the route."""

    def __init__(self) -> None:
        self._refused_until: dict[str, float] = {}
        self._unmixed_until: dict[str, float] = {}

    def party(self, address: Address, request: Request) -> Party | None:
        """Return with which calls a call may share a request, or None if with none."""
        now = monotonic()
        if self._refused_until.get(address.url, 0) > now:
            return None
        tenant = request.tenant if self._unmixed_until.get(address.url, 0) > now else None
        return address, request.headers.get("Authorization"), tenant

    def refusal(self, address: Address, shared: Request, response: Response) -> Exception:
        """Return what a response without results means for each call."""
        if response.status == 200:
            return Unavailable(f"{address.url} responded, but not like a coordinator")
        error = response_error(address, response)
        if response.status in (404, 405, 501) or (response.status == 403 and not error.request_id):
            paused_until = self._unmixed_until if shared.path == MIXED_CALLS else self._refused_until
            paused_until[address.url] = monotonic() + _REFUSAL_SECONDS
            return Alone()
        return Alone() if error.reason == "INVALID_REQUEST" or response.status == 413 else error


def batches(calls: Iterable[C]) -> Iterator[dict[C, bytes]]:
    """Divide the calls of a party, with their encodings, among requests."""
    return split(((call, _encode(call.request)) for call in calls), _MAX_CALLS, _MAX_BYTES)


def shared_request(authorization: str | None, batch: dict[C, bytes]) -> Request:
    # The calls of one tenant take that tenant's route, which more proxies know.
    requests = [call.request for call in batch]
    tenant = requests[0].tenant
    mixed = any(request.tenant != tenant for request in requests)
    encoded = (_with_tenant(data, call.request.tenant) if mixed else data for call, data in batch.items())
    body = b'{"calls":[%b]}' % b",".join(encoded)

    headers = {"Authorization": authorization} if authorization else {}
    shared = Request("POST", MIXED_CALLS if mixed else "batch/calls", {}, headers, body, tenant=tenant)
    shared.connect_by = max(request.connect_by for request in requests)
    shared.due = max(request.due for request in requests)
    return shared


def _encode(request: Request) -> bytes:
    op = "list" if request.short_listing else request.method.lower()
    fields = {"op": op, "traceparent": request.headers.get("traceparent"), **request.fields}
    call: dict[str, object] = {name: value for name, value in fields.items() if value}
    if request.path in _MESSAGES:
        op, field = _MESSAGES[request.path]
        return b'%b,"%b":%b}' % (to_json(call | {"op": op}).removesuffix(b"}"), field, request.body or b"")
    if request.path == "query" and request.body:  # The fields of its body belong into the call itself.
        return b"%b,%b" % (to_json(call | {"op": "query"}).removesuffix(b"}"), request.body.removeprefix(b"{"))
    if request.body is not None:
        call["value"] = b64encode(request.body).decode()
    return to_json(call)


def _with_tenant(call: bytes, tenant: str) -> bytes:
    return b'{"tenant_id":%b,%b' % (to_json(tenant), call.removeprefix(b"{"))


def decode(result: dict[str, Any], shared: Response) -> Response | Alone:
    if result.get("value_omitted"):
        return Alone()
    headers = {header: str(result[name]) for name, header in _HEADERS.items() if result.get(name)}
    headers["pairdb-time-ms"] = shared.headers.get("pairdb-time-ms", "")
    if "error" in result:
        return Response(result["status"], headers, parsed=result["error"])
    parsed = result.get("transaction") or result.get("increment") or result.get("page")
    return Response(204, headers, b64decode(result.get("value", "")), parsed=parsed)
