package command

import (
	"math"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// lifetime says when a written value expires. The zero lifetime never expires.
type lifetime struct {
	kind         lifetimeKind
	milliseconds int64
}

type lifetimeKind uint8

const (
	forever  lifetimeKind = iota
	kept                  // The new value keeps the expiry of the old value.
	relative              // The milliseconds count from the time of the write.
	absolute              // The milliseconds count from 1970.
)

// latestMilliseconds is the latest expiry that can be stored, in the year 2262.
const latestMilliseconds = math.MaxInt64 / int64(time.Millisecond)

// end returns coord.Mutation.Expires for a value that replaces found now.
func (l lifetime) end(found *coord.State, now time.Time) int64 {
	from := int64(0)
	switch l.kind {
	case forever:
		return 0
	case kept:
		return found.Expires
	case relative:
		from = now.UnixNano()
	case absolute:
	}
	if l.milliseconds >= latestMilliseconds-from/int64(time.Millisecond) {
		return latestMilliseconds * int64(time.Millisecond)
	}
	return max(from+max(l.milliseconds, -latestMilliseconds)*int64(time.Millisecond), 1) // 0 would mean no expiry.
}

// isPlain reports whether a write without consensus can express the lifetime.
func (l lifetime) isPlain() bool {
	return l.kind == forever || l.kind == relative && l.milliseconds <= check.MaxTTL.Milliseconds()
}

// parseTimeIn parses a time in a unit: EX, PX, EXAT or PXAT. The time may be in the past.
func parseTimeIn(unit string, text []byte, command string) (l lifetime, rejection string) {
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
	switch {
	case strings.HasSuffix(unit, "AT"):
		return lifetime{absolute, n}, ""
	case n > latestMilliseconds && n > math.MaxInt64-time.Now().UnixMilli():
		return l, expiryError(command)
	}
	return lifetime{relative, n}, ""
}

// parseLifetime parses the expiry option of a command like SET.
func parseLifetime(option choice, command string) (l lifetime, rejection string) {
	switch option.name {
	case "", "PERSIST":
		return lifetime{}, ""
	case "KEEPTTL":
		return lifetime{kind: kept}, ""
	}
	if l, rejection = parseTimeIn(option.name, option.argument, command); rejection == "" && l.milliseconds <= 0 {
		rejection = expiryError(command)
	}
	return l, rejection
}

func expiryError(command string) string {
	return "ERR invalid expire time in '" + command + "' command"
}
