package command

import (
	"math"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

func expiryCommands() []Command {
	return []Command{
		{Name: "expire", Arity: -3, Keys: oneKey(), Flags: Write, Parser: parseExpire},
		{Name: "pexpire", Arity: -3, Keys: oneKey(), Flags: Write, Parser: parseExpire},
		{Name: "expireat", Arity: -3, Keys: oneKey(), Flags: Write, Parser: parseExpire},
		{Name: "pexpireat", Arity: -3, Keys: oneKey(), Flags: Write, Parser: parseExpire},
		{Name: "persist", Arity: 2, Keys: oneKey(), Flags: Write, Parser: keyOnly(Step{Run: persist, Frees: true, Other: PreserveOther})},
		{Name: "ttl", Arity: 2, Keys: oneKey(), Flags: ReadOnly, Parser: inspecting(ttl)},
		{Name: "pttl", Arity: 2, Keys: oneKey(), Flags: ReadOnly, Parser: inspecting(pttl)},
		{Name: "expiretime", Arity: 2, Keys: oneKey(), Flags: ReadOnly, Parser: inspecting(expireTime)},
	}
}

// expiry is when a value ends: after a time, or at a time. The zero expiry is never.
type expiry struct {
	after time.Duration
	at    int64 // in nanoseconds since 1970
}

// from returns the end of a value that is written now.
func (e expiry) from(now time.Time) int64 {
	if e.after != 0 {
		return now.Add(e.after).UnixNano()
	}
	return e.at
}

// maxMilliseconds is the highest time that fits into 64 bits in nanoseconds, in the year 2262.
const maxMilliseconds = math.MaxInt64 / int64(time.Millisecond)

// parseExpiry parses a time in the unit of an option or command: EX, PX, EXAT or PXAT.
func parseExpiry(unit string, text []byte, command string) (e expiry, rejection string) {
	n, valid := entry.ParseNumber(text)
	if !valid {
		return expiry{}, NotIntegerError
	}
	invalid := "ERR invalid expire time in '" + command + "' command"
	if unit[0] != 'P' {
		if n > math.MaxInt64/1000 || n < math.MinInt64/1000 {
			return expiry{}, invalid
		}
		n *= 1000
	}
	relative := !strings.HasSuffix(unit, "AT")
	if n > maxMilliseconds || n < -maxMilliseconds || relative && n > maxMilliseconds-time.Now().UnixMilli() {
		return expiry{}, invalid
	}
	if relative {
		return expiry{after: time.Duration(n) * time.Millisecond}, ""
	}
	return expiry{at: n * int64(time.Millisecond)}, ""
}

// parseExpire is the parser of EXPIRE, PEXPIRE, EXPIREAT and PEXPIREAT.
func parseExpire(_ Env, args [][]byte) Task {
	name := strings.ToLower(string(args[0]))
	unit := map[string]string{"expire": "EX", "pexpire": "PX", "expireat": "EXAT", "pexpireat": "PXAT"}[name]
	end, rejection := parseExpiry(unit, args[2], name)
	var nx, xx, gt, lt bool
	for _, option := range args[3:] {
		switch strings.ToUpper(string(option)) {
		case "NX":
			nx = true
		case "XX":
			xx = true
		case "GT":
			gt = true
		case "LT":
			lt = true
		default:
			return Rejected("ERR Unsupported option " + resp.Printable(option))
		}
	}
	switch {
	case nx && (xx || gt || lt):
		return Rejected("ERR NX and XX, GT or LT options at the same time are not compatible")
	case gt && lt:
		return Rejected("ERR GT and LT options at the same time are not compatible")
	case rejection != "":
		return Rejected(rejection)
	}
	return OnKey(Step{Key: string(args[1]), Frees: true, Other: PreserveOther, Run: func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		until, next := found.Expires, end.from(now)
		if end == (expiry{}) {
			next = now.UnixNano()
		}
		later := next/int64(time.Millisecond) - until/int64(time.Millisecond)
		if !found.Exists || nx && until != 0 || xx && until == 0 || gt && (until == 0 || later <= 0) || lt && until != 0 && later >= 0 {
			return Keep(resp.Integer(0))
		}
		if next <= now.UnixNano() {
			return drop(resp.Integer(1))
		}
		return store(found.Value, next, resp.Integer(1))
	}})
}

func persist(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
	if !found.Exists || found.Expires == 0 {
		return Keep(resp.Integer(0))
	}
	return store(found.Value, 0, resp.Integer(1))
}

// left returns how many milliseconds a value has left, -1 if it does not expire, and -2 if
// there is none.
func left(found *coord.State, now time.Time) int64 {
	switch {
	case !found.Exists:
		return -2
	case found.Expires == 0:
		return -1
	}
	return max((found.Expires-now.UnixNano())/int64(time.Millisecond), 0)
}

func pttl(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
	return Keep(resp.Integer(left(found, now)))
}

func ttl(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
	ms := left(found, now)
	if ms < 0 {
		return Keep(resp.Integer(ms))
	}
	return Keep(resp.Integer((ms + 500) / 1000))
}

func expireTime(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
	if ms := left(found, now); ms < 0 {
		return Keep(resp.Integer(ms))
	}
	return Keep(resp.Integer((found.Expires/int64(time.Millisecond) + 500) / 1000))
}
