package redis

import (
	"crypto/sha1"
	"encoding/hex"
)

// script is a Lua script. It is sent by its digest, and in full if the server does not
// know it, for example after a restart.
type script struct {
	name    string // what it does with a record, for errors
	source  any    // a string
	digest  any    // a string
	decides bool   // the caller acts on an assigned version in the response
}

func newScript(name, source string, decides bool) *script {
	sum := sha1.Sum([]byte(source))
	return &script{name: name, source: source, digest: hex.EncodeToString(sum[:]), decides: decides}
}

// Positions in a record count from 1 in Lua: 1 format, 2 stage, 3 to 18
// fingerprint, 19 to 34 attempt, 35 the head's format, 36 its flags.
//
// ARGV[3] of reserveScript and assignScript is "1" if the store waits for replicas. The script then
// writes an assigned record that it finds again, unchanged. The WAIT that follows on the
// connection is certain to cover only writes of that connection, and the replicas may not have
// the record yet.
var (
	// reserveScript: ARGV record, lease in ms, wait. It returns 1 if it has set the
	// record, otherwise the existing one.
	reserveScript = newScript("reserve", `
if redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) then return 1 end
local v = redis.call('GET', KEYS[1])
if v and ARGV[3] == '1' and string.byte(v, 1) == 1 and string.byte(v, 2) > 1 then
redis.call('SETRANGE', KEYS[1], 1, string.sub(v, 2, 2))
end
return v`, true)

	// assignScript: ARGV attempt, head and response, wait, TTL in ms. It returns the current
	// record, or 0 if there is none.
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

	// completeScript: ARGV versionPrefix, stage. SETRANGE keeps the expiry.
	completeScript = newScript("complete", `
local v = redis.call('GET', KEYS[1])
if v and string.byte(v, 1) == 1 and string.byte(v, 2) > 1 and string.byte(v, 2) < string.byte(ARGV[2])
and string.sub(v, 35, 35) == string.sub(ARGV[1], 1, 1)
and string.sub(v, 37, 34 + #ARGV[1]) == string.sub(ARGV[1], 3) then
redis.call('SETRANGE', KEYS[1], 1, ARGV[2])
end
return 1`, false)

	// releaseScript: ARGV attempt.
	releaseScript = newScript("release", `
local v = redis.call('GET', KEYS[1])
if v and string.byte(v, 1) == 1 and string.byte(v, 2) == 1 and string.sub(v, 19, 34) == ARGV[1] then
redis.call('DEL', KEYS[1])
end
return 1`, false)

	// retractScript: ARGV attempt, versionPrefix.
	retractScript = newScript("retract", `
local v = redis.call('GET', KEYS[1])
if v and string.byte(v, 1) == 1 and string.byte(v, 2) == 2 and string.sub(v, 19, 34) == ARGV[1]
and string.sub(v, 35, 35) == string.sub(ARGV[2], 1, 1)
and string.sub(v, 37, 34 + #ARGV[2]) == string.sub(ARGV[2], 3) then
redis.call('DEL', KEYS[1])
end
return 1`, false)
)
