// Package resp is the Redis wire format. The package parses commands, and encodes replies in RESP2 or
// RESP3. See https://redis.io/docs/latest/develop/reference/protocol-spec/.
package resp
