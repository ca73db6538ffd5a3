//go:build ci || soak

package differential

import (
	"fmt"
	"strings"
)

func stringCommand(r *random) command {
	key := r.keyOf("string")
	switch r.IntN(28) {
	case 0, 1, 2:
		return cmd("SET", key, r.value())
	case 3, 4, 5:
		// a difference: Redis accepts some mixtures
		only := r.pick("NX", "XX", "IFEQ "+r.pick("", "1", "word"), "IFNE "+r.pick("", "1", "word"))
		return cmd("SET", key, r.value()).with(r.some(3, only, only, "GET", "KEEPTTL", r.lifetime(), r.lifetime(),
			r.pick("nonsense", "GET", "PERSIST"))...)
	case 6, 7:
		return cmd(r.pick("GET", "GET", "STRLEN", "GETDEL"), key)
	case 8:
		return cmd(r.pick("SETNX", "GETSET"), key, r.value())
	case 9:
		return cmd(r.pick("SETEX", "setex"), key, r.seconds(), r.value())
	case 10:
		return cmd("PSETEX", key, r.milliseconds(), r.value())
	case 11:
		return cmd("GETEX", key).
			with(r.some(2, r.lifetime(), r.lifetime(), "PERSIST", r.pick("KEEPTTL", "NX", "PERSIST"))...)
	case 12:
		return cmd("APPEND", key, r.value())
	case 13:
		return cmd(r.pick("INCR", "DECR"), key)
	case 14:
		return cmd(r.pick("INCRBY", "DECRBY"), key, r.integer())
	case 15, 16:
		return cmd("INCRBYFLOAT", key, r.longDouble())
	case 17, 18:
		return incrEX(r, key, "BYINT", r.integer)
	case 19:
		return incrEX(r, key, "BYFLOAT", r.longDouble)
	case 20:
		return cmd(r.pick("GETRANGE", "SUBSTR"), key, r.integer(), r.integer())
	case 21:
		return cmd("SETRANGE", key, r.pick("0", "1", "3", "40", "-1", "x"), r.value())
	case 22:
		return cmd("MGET", key, r.key(), r.key())
	case 23:
		return cmd(r.pick("MSET", "MSETNX")).
			with([]string{key, r.value(), r.keyOf("string"), r.value()}[:2+r.IntN(3)]...)
	case 24:
		// With a moment in the past, Redis stores expired keys, and its DBSIZE counts them for a while.
		return cmd("MSETEX", r.pick("2", "2", "2", "2", "1", "0", "9", "x"), key, r.value(),
			r.keyOf("string"), r.value()).
			with(r.some(2, "NX", "XX", "KEEPTTL",
				r.pick("EX "+r.seconds(), "PX "+r.milliseconds(), "EXAT 4102444800", "PXAT 0"), r.pick("GET", "XX"))...)
	case 25:
		return cmd("DELEX", key).with(r.some(2, "IFEQ 1", "IFEQ word", "IFEQ ", "IFNE 1", "IFNE word")...)
	}
	// Strings that others have changed may be too long for LCS.
	a := r.keyOf("string")
	b := r.keyOf("string")
	return cmd("MSET", a, r.letters(), b, r.letters()).followedBy(
		cmd("LCS", r.pick(a, a, a, "absent"), r.pick(b, b, a)).
			with(r.some(3, "LEN", "IDX", "IDX", "WITHMATCHLEN", "MINMATCHLEN "+r.integer())...))
}

// incrEX never has both a syntax error and an invalid increment, which Redis reports in their order.
func incrEX(r *random, key, kind string, number func() string) command {
	if r.oneIn(4) {
		return cmd("INCREX", key).with(r.some(3, "LBOUND "+r.integer(), "SATURATE", "ENX", "PERSIST", r.lifetime())...)
	}
	c := cmd("INCREX", key, kind, number())
	for _, option := range []string{"LBOUND " + number(), "UBOUND " + number(), "SATURATE", r.lifetime(), "ENX"} {
		c = c.with(r.some(1, option)...)
	}
	return c
}

func (r *random) letters() string {
	var b strings.Builder
	for range r.IntN(30) {
		b.WriteString(r.pick("a", "b", "c", "ab"))
	}
	return b.String()
}

// longDouble returns an argument that is usually a valid number for INCRBYFLOAT.
func (r *random) longDouble() string {
	if r.oneIn(2) {
		return fmt.Sprintf("%.*g", 1+r.IntN(20), r.NormFloat64()*float64(int64(1)<<r.IntN(40))/1024)
	}
	return r.pick("0", "-0", "1", "0.1", "0.2", "1000.1", ".5", "5.", "+3", "1e3", "1E-17", "5e-18", "1e-30", "1e25",
		"0x1.8p1", "0X10", "010",
		"inf", "-Infinity", "nan", "", "1e", "1_0", "1/2", "1e400", "1e-400", "1e5000", "1e-5000", "0e99999",
		".", "1.2.3", "--1", "0x", "0b1", "1p3", "1e+2", "0x1e2", "1e99999999999999999999", "1e4932", "-1e4932")
}
