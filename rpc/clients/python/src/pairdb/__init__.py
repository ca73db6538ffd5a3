"""The PairDB client. `Client` blocks, and `AsyncClient` has the same methods for asyncio.

    with pairdb.Client("127.0.0.1:50080") as db:
        db.put("greeting", "hello", ttl=60)

Operations retry and fail over until their timeout, and never apply a write twice. Times are seconds or timedeltas.
"""

from ._client import AsyncClient, Client, Lease, Transaction
from ._codec import Codec
from ._commit import (
    CommitResult,
    Comparison,
    Delete,
    DeleteRange,
    Get,
    GetRange,
    IfAbsent,
    IfEmpty,
    IfLease,
    IfNotEmpty,
    IfPresent,
    IfRangeVersion,
    IfValue,
    IfVersion,
    Increment,
    Patch,
    Put,
    Range,
    RangeResult,
    Step,
)
from ._entry import Duration, Entry
from ._errors import (
    ClientClosed,
    ConditionNotMet,
    Contention,
    DeadlineExceeded,
    Forbidden,
    IdempotencyKeyConflict,
    IndexBuilding,
    IndexNotFound,
    InvalidRequest,
    LeaseHeld,
    LeaseLost,
    ManyError,
    NotANumber,
    Outcome,
    OutcomeUnknown,
    OutOfBounds,
    PairDBError,
    QuotaExceeded,
    RateLimited,
    TenantExists,
    TenantFrozen,
    TenantNotFound,
    Unauthenticated,
    Unavailable,
)
from ._indexes import Index, IndexProgress
from ._keys import WriteResult
from ._lease import AsyncLease, LeaseHolder
from ._listing import Stat
from ._parts import KeyPart, Tag, key_prefix, make_key, split_key
from ._session import Consistency
from ._tenants import Limit, Limits, PartitionRule, Tenant, TenantLimits
from ._transact import AsyncTransaction
from ._watch import Change, Mirror, WatchUpdate
from ._watch_tenants import TenantUpdate
from ._where import Operators, op

__all__ = [
    "AsyncClient",
    "AsyncLease",
    "AsyncTransaction",
    "Change",
    "Client",
    "ClientClosed",
    "Codec",
    "CommitResult",
    "Comparison",
    "ConditionNotMet",
    "Consistency",
    "Contention",
    "DeadlineExceeded",
    "Delete",
    "DeleteRange",
    "Duration",
    "Entry",
    "Forbidden",
    "Get",
    "GetRange",
    "IdempotencyKeyConflict",
    "IfAbsent",
    "IfEmpty",
    "IfLease",
    "IfNotEmpty",
    "IfPresent",
    "IfRangeVersion",
    "IfValue",
    "IfVersion",
    "Increment",
    "Index",
    "IndexBuilding",
    "IndexNotFound",
    "IndexProgress",
    "InvalidRequest",
    "KeyPart",
    "Lease",
    "LeaseHeld",
    "LeaseHolder",
    "LeaseLost",
    "Limit",
    "Limits",
    "ManyError",
    "Mirror",
    "NotANumber",
    "Operators",
    "OutOfBounds",
    "Outcome",
    "OutcomeUnknown",
    "PairDBError",
    "PartitionRule",
    "Patch",
    "Put",
    "QuotaExceeded",
    "Range",
    "RangeResult",
    "RateLimited",
    "Stat",
    "Step",
    "Tag",
    "Tenant",
    "TenantExists",
    "TenantFrozen",
    "TenantLimits",
    "TenantNotFound",
    "TenantUpdate",
    "Transaction",
    "Unauthenticated",
    "Unavailable",
    "WatchUpdate",
    "WriteResult",
    "key_prefix",
    "make_key",
    "op",
    "split_key",
]
