package redis

import (
	"crypto/sha1"
	"encoding/hex"
)

// script is a Lua script. The store sends only the digest, unless the server lacks the script, as after a restart.
type script struct {
	name    string // name is the script's action, for error messages.
	source  any    // source and digest are strings, converted to interfaces only once.
	digest  any
	decides bool // decides is set if the caller acts on the returned record, so Options.WaitReplicas applies.
}

func newScript(name, source string, decides bool) *script {
	sum := sha1.Sum([]byte(source))
	return &script{name: name, source: source, digest: hex.EncodeToString(sum[:]), decides: decides}
}

// The scripts index the bytes of a record from 1, as Lua does: 1 is the format, 2 the stage, 3 to 18 the request's
// fingerprint, 19 to 34 the attempt's id, and 35 and 36 the format and the flags of the encoded coord.Head.
//
// ARGV[3] of reserveScript and assignScript is "1" if the store waits for Redis replicas. The script then rewrites an
// existing record that has a version, without a change. The replicas may not have the record yet, and the following
// WAIT is certain to cover only writes of the same connection.
var (
	// reserveScript takes a new record, its lifetime in ms, and whether the store waits for Redis replicas.
	// The result is 1 if the script has stored the record, and the existing record otherwise.
	reserveScript = newScript("reserve", `
if redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) then return 1 end
local v = redis.call('GET', KEYS[1])
if v and ARGV[3] == '1' and string.byte(v, 1) == 1 and string.byte(v, 2) > 1 then
redis.call('SETRANGE', KEYS[1], 1, string.sub(v, 2, 2))
end
return v`, true)

	// assignScript takes the attempt's id, the encoded version and response, whether the store waits for Redis
	// replicas, and the TTL in ms. The result is the current record, or 0 if no record exists.
	assignScript = newScript("assign version in", `
local v = redis.call('GET', KEYS[1])
if not v then return 0 end
if string.byte(v, 1) ~= 1 then return v end
if string.byte(v, 2) == 1 then
if string.sub(v, 19, 34) == ARGV[1] then
v = '\1\2' .. string.sub(v, 3, 34) .. ARGV[2]
redis.call('SET', KEYS[1], v, 'PX', ARGV[4])
end
elseif ARGV[3] == '1' then
redis.call('SETRANGE', KEYS[1], 1, string.sub(v, 2, 2))
end
return v`, true)

	// completeScript marks a request's idempotency record as done. The arguments identify the write's version (see
	// versionPrefix) and give the record's new state byte. SETRANGE keeps the expiry.
	completeScript = newScript("complete", `
local v = redis.call('GET', KEYS[1])
if v and string.byte(v, 1) == 1 and string.byte(v, 2) > 1 and string.byte(v, 2) < string.byte(ARGV[2])
and string.sub(v, 35, 35) == string.sub(ARGV[1], 1, 1)
and string.sub(v, 37, 34 + #ARGV[1]) == string.sub(ARGV[1], 3) then
redis.call('SETRANGE', KEYS[1], 1, ARGV[2])
end
return 1`, false)

	// releaseScript deletes the reservation of an idempotency key, given the id of the attempt that holds it.
	releaseScript = newScript("release", `
local v = redis.call('GET', KEYS[1])
if v and string.byte(v, 1) == 1 and string.byte(v, 2) == 1 and string.sub(v, 19, 34) == ARGV[1] then
redis.call('DEL', KEYS[1])
end
return 1`, false)

	// retractScript deletes an idempotency record if the record has the given attempt id and version (see
	// versionPrefix).
	retractScript = newScript("retract", `
local v = redis.call('GET', KEYS[1])
if v and string.byte(v, 1) == 1 and string.byte(v, 2) == 2 and string.sub(v, 19, 34) == ARGV[1]
and string.sub(v, 35, 35) == string.sub(ARGV[2], 1, 1)
and string.sub(v, 37, 34 + #ARGV[2]) == string.sub(ARGV[2], 3) then
redis.call('DEL', KEYS[1])
end
return 1`, false)
)
