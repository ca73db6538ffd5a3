//go:build ci || soak

package differential

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"
)

func keyCommand(r *random) command {
	key := r.key()
	switch r.IntN(16) {
	case 0, 1:
		return cmd(r.pick("DEL", "UNLINK"), key, r.pick(key, r.key()))
	case 2:
		return cmd(r.pick("EXISTS", "TOUCH"), key, r.pick(key, r.key()))
	case 3:
		return cmd(r.pick("TYPE", "PERSIST"), key)
	case 4, 5:
		return cmd(r.pick("RENAME", "RENAMENX"), key, r.pick(key, r.key(), r.key()))
	case 6:
		return cmd("COPY", key, r.pick(key, r.key())).
			with(r.some(2, "REPLACE", "REPLACE", "DB "+r.database(), r.pick("DB", "REPLACE", "x"))...)
	case 7:
		return cmd("MOVE", key, r.database())
	case 8:
		return cmd("EXPIRE", key, r.seconds()).with(r.some(2, "NX", "XX", "GT", "LT", r.pick("x", "XX"))...)
	case 9:
		return cmd("PEXPIRE", key, r.milliseconds()).with(r.some(1, "NX", "XX", "GT", "LT")...)
	case 10:
		return cmd("EXPIREAT", key, r.moment()).with(r.some(1, "NX", "XX", "GT", "LT")...)
	case 11:
		return cmd("PEXPIREAT", key, r.moment()+"000")
	case 12, 13:
		return cmd(r.pick("TTL", "EXPIRETIME"), key).comparedBy(sameTime(time.Second))
	case 14:
		return cmd(r.pick("PTTL", "PEXPIRETIME"), key).comparedBy(sameTime(time.Millisecond))
	}
	return cmd(r.pick("GET", "SET", "EXPIRE", "INCRBY", "MSET", "PING", "ECHO", "UNWATCH"))
}

// database returns an argument that is usually a valid database.
func (r *random) database() string {
	return r.pick("0", "0", "0", "1", "1", "15", "16", "-1", "x", "99999999999")
}

// seconds returns a lifetime. A valid one outlasts the test. Two of them are almost never close, because
// their order would then depend on the time between the commands.
func (r *random) seconds() string {
	valid := fmt.Sprint(100_000 + r.IntN(2e9))
	return r.pick(valid, valid, valid, r.pick("0", "-1", "x", "9223372036854775807"))
}

func (r *random) milliseconds() string {
	return r.pick(r.seconds()+"000", r.seconds()+"999", r.pick("0", "-20", "1.5", "9223372036854775807"))
}

// moment returns seconds since 1970: in the years 2100, 2200 and 9999, or in the past.
func (r *random) moment() string {
	return r.pick("4102444800", "7258118400", "253402300799", "1000", r.pick("0", "-1"))
}

// lifetime returns an option of SET.
func (r *random) lifetime() string {
	return r.pick("EX "+r.seconds(), "PX "+r.milliseconds(), "EXAT "+r.moment(), "PXAT "+r.moment()+"000")
}

// sameTime compares replies of commands like TTL. They differ by the time between the servers, and
// for the year 9999, which we store as 2262.
func sameTime(unit time.Duration) comparison {
	const year = 365 * 24 * time.Hour
	return func(got, want reply) bool {
		a, _ := strconv.ParseInt(got.text, 10, 64)
		b, _ := strconv.ParseInt(want.text, 10, 64)
		far := b > 7000*int64(year/unit) && a > 200*int64(year/unit)
		return got.kind == ':' && want.kind == ':' && min(a, b) > 0 &&
			(far || max(a, b)-min(a, b) < int64(2*time.Minute/unit))
	}
}

// keyspaceCommand returns a command on all keys. In a MULTI block it would run after the others.
func keyspaceCommand(r *random) command {
	pattern := r.pick("*", "*", "s*", "s?t[0-1]", "*[^0]", "a\x00*", "\xff*", "\x01*", "\x01db*", "", "ü *", "[")
	switch r.IntN(12) {
	case 0:
		return cmd(r.pick("FLUSHDB", "FLUSHDB", "FLUSHALL")).with(r.some(2, "SYNC", "ASYNC", "x")...)
	case 1, 2:
		return cmd("DBSIZE")
	case 3:
		return cmd("RANDOMKEY").comparedBy(sameShape)
	case 4, 5, 6:
		return cmd("KEYS", pattern).comparedBy(unordered(1))
	}
	return cmd("SCAN", "0", "COUNT", "1000", "MATCH", pattern).
		with(r.some(1, "TYPE "+r.pick("string", "hash", "set", "ZSET", "list", "x"), r.pick("COUNT 0", "x"))...).
		comparedBy(func(got, want reply) bool {
			return len(got.items) == 2 && len(want.items) == 2 && equal(got.items[0], want.items[0]) &&
				unordered(1)(got.items[1], want.items[1])
		})
}

// TestTableOfCommands compares the arity and the positions of the keys of every command.
func TestTableOfCommands(t *testing.T) {
	inBothProtocols(t, func(t *testing.T, p *pair) {
		for _, got := range p.ours.do(t, "COMMAND").items {
			name := got.items[0].text
			want := p.redis.do(t, "COMMAND", "INFO", name).items[0]
			if name == "delifeq" { // of Valkey
				continue
			}
			for _, field := range []int{1, 3, 4, 5} {
				if want.isNull() || !equal(got.items[field], want.items[field]) {
					t.Errorf("got %v, Redis says %.200v", got, want)
					break
				}
			}
			if hasKeys := got.items[3].text != "0" || strings.Contains(got.items[2].String(), "movablekeys"); hasKeys {
				p.compare(t, []command{cmd("COMMAND", "GETKEYS", name, "1", "1", "1", "1").comparedBy(unordered(1))})
			}
		}
	})
}
