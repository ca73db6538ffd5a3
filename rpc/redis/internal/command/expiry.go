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
	const far = "A time after April 2262 means April 2262."
	return []Command{
		oneKey().writes("expire", -3, expiring("expire", "EX")).Except(far),
		oneKey().writes("pexpire", -3, expiring("pexpire", "PX")).Except(far),
		oneKey().writes("expireat", -3, expiring("expireat", "EXAT")).Except(far),
		oneKey().writes("pexpireat", -3, expiring("pexpireat", "PXAT")).Except(far),
		oneKey().writes("persist", 2, keyOnly(&Update{Run: persist, SkipQuota: true, Other: PreserveOther})),
		oneKey().reads("ttl", 2, inspecting(reportExpiry(entry.ExpiryAfter, time.Second))),
		oneKey().reads("pttl", 2, inspecting(reportExpiry(entry.ExpiryAfter, time.Millisecond))),
		oneKey().reads("expiretime", 2, inspecting(reportExpiry(entry.ExpiryAt, time.Second))),
		oneKey().reads("pexpiretime", 2, inspecting(reportExpiry(entry.ExpiryAt, time.Millisecond))),
	}
}

// expiring returns the parser of a command like EXPIRE. The unit of the time argument is EX, PX, EXAT or PXAT.
func expiring(name, unit string) Parser {
	return func(_ Env, args [][]byte) Task {
		life, rejection := parseTimeIn(unit, args[2], name)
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
				return BadArguments("ERR Unsupported option " + resp.Printable(option))
			}
		}
		switch {
		case nx && (xx || gt || lt):
			return BadArguments("ERR NX and XX, GT or LT options at the same time are not compatible")
		case gt && lt:
			return BadArguments("ERR GT and LT options at the same time are not compatible")
		case rejection != "":
			return BadArguments(rejection)
		}
		return OnKey(args[1], &Update{SkipQuota: true, Other: PreserveOther,
			Run: func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
				until := found.Expires
				next := life.End(found, now)
				later := next/int64(time.Millisecond) - until/int64(time.Millisecond)
				if !found.Exists || (nx && until != 0) || (xx && until == 0) ||
					(gt && (until == 0 || later <= 0)) || (lt && until != 0 && later >= 0) {
					return Keep(resp.Integer(0))
				}
				return storeUntil(found.Value, next, now, resp.Integer(1))
			}})
	}
}

// storeUntil returns the change that sets a value with an expiry, or deletes the key if the expiry has already passed.
func storeUntil(value []byte, expires int64, now time.Time, reply resp.Reply) (coord.Mutation, resp.Reply) {
	if expires != 0 && expires <= now.UnixNano() {
		return drop(reply)
	}
	return store(value, expires, reply)
}

func persist(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
	if !found.Exists || found.Expires == 0 {
		return Keep(resp.Integer(0))
	}
	return store(found.Value, 0, resp.Integer(1))
}

// reportExpiry returns the function that executes a command like TTL. The reply is -1 for a value that does not
// expire, and -2 for an absent key.
func reportExpiry(kind entry.ExpiryKind, unit time.Duration) Func {
	return func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		until := time.Duration(found.Expires)
		switch {
		case !found.Exists:
			return Keep(resp.Integer(-2))
		case until == 0:
			return Keep(resp.Integer(-1))
		case kind == entry.ExpiryAfter:
			until = max(until-time.Duration(now.UnixNano()), 0)
		}
		return Keep(resp.Integer((until.Milliseconds() + unit.Milliseconds()/2) / unit.Milliseconds()))
	}
}

// parseTimeIn parses a time in a unit: EX, PX, EXAT or PXAT. The time may be in the past.
func parseTimeIn(unit string, text []byte, command string) (l entry.Expiry, rejection string) {
	n, valid := entry.ParseNumber(text)
	if !valid {
		return l, NotIntegerError
	}
	if unit[0] != 'P' {
		if n > math.MaxInt64/1000 || n < math.MinInt64/1000 {
			return l, expiryError(command)
		}
		n *= 1000
	}
	l.Time = time.Duration(max(min(n, entry.MaxExpiresAt), -entry.MaxExpiresAt)) * time.Millisecond
	switch {
	case strings.HasSuffix(unit, "AT"):
		l.Kind = entry.ExpiryAt
	case n > entry.MaxExpiresAt && n > math.MaxInt64-time.Now().UnixMilli():
		return l, expiryError(command)
	default:
		l.Kind = entry.ExpiryAfter
	}
	return l, ""
}

// parseLifetime parses the expiry option of a command like SET.
func parseLifetime(option choice, command string) (l entry.Expiry, rejection string) {
	switch option.name {
	case "", "PERSIST":
		return entry.Expiry{}, ""
	case "KEEPTTL":
		return entry.Expiry{Kind: entry.ExpiryKeep}, ""
	}
	l, rejection = parseTimeIn(option.name, option.argument, command)
	if rejection == "" && l.Time <= 0 {
		rejection = expiryError(command)
	}
	return l, rejection
}

func expiryError(command string) string {
	return "ERR invalid expire time in '" + command + "' command"
}
