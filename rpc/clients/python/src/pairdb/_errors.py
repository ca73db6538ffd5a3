"""The exceptions. Each reason that an application may want to handle has a class."""

from collections.abc import Mapping
from typing import Any, ClassVar, Literal

Outcome = Literal["not_applied", "in_doubt", "applied"]


class PairDBError(Exception):
    """The failure of an operation, after all its attempts."""

    reason: str = "UNKNOWN"
    """The coordinator's reason, such as "QUOTA_EXCEEDED". Base decisions on the reason, not on the text."""
    outcome: Outcome | None = None
    """Whether a write is certainly "not_applied", or "in_doubt": it may take effect, at most once. None for a read.

    Only RECORD_NOT_KEPT is "applied".
    """
    attempts: int = 0
    """How many requests were tried."""
    retry_after: float = 0
    """How many seconds the coordinator asks clients to wait."""
    request_id: str | None = None
    """The id of the request in the coordinator's log."""
    step: int | None = None
    """The index of the step that ended a transaction."""
    key: str | None = None
    """The key of that step, if it comes from the function of `transact`. With NotUnique, the refused key."""
    count: int = 0
    """How many keys `patch_where`, `delete_where` or `delete_range` has certainly changed."""
    duplicate: bool = False
    """Whether the error is the stored response of an earlier request with the same idempotency key."""
    temporary: ClassVar[bool] = False
    """Whether the same request may succeed later."""
    _late_stamp = False

    def __init__(self, message: str, outcome: Outcome | None = None) -> None:
        super().__init__(message)
        self.outcome = outcome or self.outcome

    def __str__(self) -> str:
        details = [self.reason, self.outcome, f"after {self.attempts} attempts" if self.attempts > 1 else None]
        return f"{self.args[0]} ({', '.join(filter(None, details))})"


class InvalidRequest(PairDBError, ValueError):
    """An argument is wrong. The text says which, and what is allowed."""

    reason, outcome = "INVALID_REQUEST", "not_applied"


class ConditionNotMet(PairDBError):
    """The key is not as the condition requires, or the key of a patch is absent."""

    reason = "CONDITION_NOT_MET"
    version: str | None = None
    """The current version of the key, if the key has a value."""


class OutOfBounds(PairDBError):
    """The result of an increment would be outside its bounds, or need more than 64 bits.

    Or a number in a patch's sum has too many digits.
    """

    reason = "OUT_OF_BOUNDS"


class NotANumber(PairDBError):
    """The value to increment is not a decimal number, or a value has the wrong type for its patch or sum."""

    reason = "NOT_A_NUMBER"


class NotUnique(PairDBError):
    """Another key has the value that a write would give to `key`. Or `create_index` has found duplicates."""

    reason = "NOT_UNIQUE"
    fields: tuple[str, ...] = ()
    """The fields of the unique index."""


class NotComparable(InvalidRequest):
    """A unique index, a change or an aggregate cannot compare a value, such as an array in a field without []."""

    reason = "NOT_COMPARABLE"


class IdempotencyKeyConflict(PairDBError):
    """The idempotency key was used for a different request."""

    reason = "IDEMPOTENCY_KEY_CONFLICT"


class OutcomeUnknown(PairDBError):
    """A write has taken effect once or not at all, and no retry can tell which. Read the key."""

    reason = "OUTCOME_UNKNOWN"


class LeaseHeld(PairDBError):
    """Another holder has the lease."""

    reason = "LEASE_HELD"
    holder: str | None = None


class LeaseLost(PairDBError):
    """The lease ended before its release, so another holder may have it."""

    reason = "LEASE_LOST"


class ChangesMissed(PairDBError):
    """A watch without `relist` would have to list all keys again, which would not name the deleted ones."""

    reason = "CHANGES_MISSED"


class Unauthenticated(PairDBError):
    """The token is missing, expired or not signed by a known key."""

    reason = "UNAUTHENTICATED"


class Forbidden(PairDBError):
    """The token does not allow this tenant or this operation."""

    reason = "FORBIDDEN"


class TenantNotFound(PairDBError):
    """The tenant does not exist."""

    reason = "TENANT_NOT_FOUND"


class TenantExists(PairDBError):
    """The id is taken. If the outcome is "in_doubt", an earlier attempt of this call may have created the tenant."""

    reason = "TENANT_EXISTS"


class TenantFrozen(PairDBError):
    """An operator has frozen the tenant, so it rejects writes. Reads and leases still work."""

    reason = "TENANT_FROZEN"


class TenantClosed(PairDBError):
    """A restore or an undo is rewriting the tenant, or an operator has closed it. It serves only administrators."""

    reason, temporary = "TENANT_CLOSED", True


class IndexNotFound(PairDBError):
    """No index fits the query, and the text shows the command that creates one. Or the named index does not exist."""

    reason = "INDEX_NOT_FOUND"

    def __str__(self) -> str:
        return f"{self.reason}: {self.args[0]}"  # Anything after the command would be copied with it.


class QueryTooCostly(PairDBError):
    """The query would visit more entries than its `max_visited`."""

    reason = "QUERY_TOO_COSTLY"


class IndexBuilding(PairDBError):
    """Too few storage nodes have built the index so far."""

    reason, temporary = "INDEX_BUILDING", True


class QuotaExceeded(PairDBError):
    """The tenant stores as much as it may. Reads and deletes still work."""

    reason = "QUOTA_EXCEEDED"


class RateLimited(PairDBError):
    """The tenant has reached a rate limit, or the coordinator is "OVERLOADED"."""

    reason, temporary = "RATE_LIMIT_EXCEEDED", True


class Contention(PairDBError):
    """Others kept changing the keys. From `transact`, the text names the key of the last conflict, if it is known."""

    reason, temporary = "CONTENTION", True


class Unavailable(PairDBError):
    """No coordinator was reached, it lacks a quorum or a store, or the token function fails. The reason tells which."""

    reason, temporary = "UNAVAILABLE", True


class Misconfigured(Unavailable):
    """The client's TLS settings do not suit a coordinator. Only another coordinator is worth a retry."""


class DeadlineExceeded(PairDBError, TimeoutError):
    """The timeout has passed."""

    reason, temporary = "DEADLINE_EXCEEDED", True


class ClientClosed(PairDBError):
    """The client was closed, or a mirror or watch has ended or belongs to the parent process."""

    reason = "CLIENT_CLOSED"


class ManyError(PairDBError):
    """Some keys of a call such as `put_many` failed. The outcome is "not_applied" only if no key changes.

    Attributes:
        failed: The error of each key that failed, with its own outcome.
        results: What the call would have returned for the other keys.
    """

    failed: Mapping[str, PairDBError]
    results: Mapping[str, Any]


_CLASSES: dict[str, type[PairDBError]] = {
    **{kind.reason: kind for kind in PairDBError.__subclasses__() if "reason" in vars(kind)},
    "NOT_COMPARABLE": NotComparable,
    "OVERLOADED": RateLimited,
    **dict.fromkeys(["SHUTTING_DOWN", "STARTING", "QUORUM_NOT_REACHED"], Unavailable),
    **dict.fromkeys(["METADATA_UNAVAILABLE", "IDEMPOTENCY_UNAVAILABLE", "TOKEN_UNAVAILABLE"], Unavailable),
}


def error_for(reason: str, message: str) -> PairDBError:
    """Return an exception of the class that belongs to the reason."""
    error = _CLASSES.get(reason, PairDBError)(message)
    error.reason = reason
    return error


def record_not_kept(key: str) -> PairDBError:
    """Return the error of a patch whose `returning` gets no record, because a receipt or a response had no room."""
    error = error_for("RECORD_NOT_KEPT", f"{key!r} is patched, but too large to be returned: get the key")
    error.outcome = "applied"
    error.key = key
    error.count = 1
    return error


def decode_error(body: Mapping[str, Any], version: str | None = None) -> PairDBError:
    """Return the exception for an error body of the HTTP API."""
    error = error_for(body["reason"], body["message"])
    error.outcome, error.request_id, error.step = body.get("outcome"), body.get("request_id"), body.get("step")
    error.retry_after, error.duplicate = body.get("retry_after_ms", 0) / 1000, body.get("is_duplicate", False)
    error._late_stamp = body.get("late_stamp", False)
    if isinstance(error, ConditionNotMet):
        error.version = version
    if isinstance(error, LeaseHeld):
        error.holder = body.get("holder")
    if isinstance(error, NotUnique | NotComparable):
        error.key = body.get("key")
    if isinstance(error, NotUnique):
        error.fields = tuple(body.get("fields", ()))
    return error


def final_outcome(last: PairDBError, doubt: bool) -> Outcome:
    """Return the outcome of a write from its last error, and from whether any attempt was in doubt.

    A rejection by the key's value is stored under the idempotency key, and so holds for all attempts.
    NotUnique is not stored: an earlier attempt may still take effect once the value is free.
    """
    stored = isinstance(last, ConditionNotMet | OutOfBounds | NotANumber) and last.outcome == "not_applied"
    return "in_doubt" if doubt and not stored else "not_applied"
