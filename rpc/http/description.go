package http

// description is the part of the OpenAPI document that concerns all routes.
const description = `**Stamps.** An idempotency key is remembered for a day. A client library retries only for
seconds, and saves that space with a stamp. Learn the cluster's time from the header
PairDB-Time-Ms of each response that took less than 5 s. If a successful response lacks the
header, send no stamps. When a call begins, add the milliseconds that have passed since to the
latest time. Send the sum in PairDB-Stamp-Ms, beside a random Idempotency-Key, and keep both in
every attempt. Send no stamp with a timeout above 20 s, or at the level one. A put or delete
waits if its stamp is ahead of the cluster's time, and is refused if that is by more than 4 s.

**Busy keys.** A coordinator that notices competition for a key adds the header PairDB-Follow,
with a hash of that key, or of the prefix in patch-where and delete-where. Requests are fastest
if all clients choose one coordinator by that hash. Ignoring it costs only speed.

**The time of a write.** Every write sets updated_at, even if it stores the same value, or
changes only the expiry. A failed condition and a repair do not. The time is that of the
coordinator that wrote, or later. With a stamp, it may be that of the stamp, up to 2 s earlier.
The keys of one transaction can have different times. So compare versions, and not times, to
detect a change.

**Errors.** Decide by the field reason. The status is 409 for OUTCOME_UNKNOWN, 412 for both
CONDITION_NOT_MET and TENANT_FROZEN, and 507 for QUOTA_EXCEEDED. A header that a route cannot
honour is refused, such as Idempotency-Key on a batch, a lease or a tenant, and Content-Range on
a write. A read ignores Range, and returns the whole value.

**Binary data of Redis clients.** A key that is empty, contains NUL or is not UTF-8 appears
under an escaped name. In a collection, bytes that are not UTF-8 appear as {"base64":"/w=="}. A
hash or sorted set with such a name is an array of pairs instead of an object.`
