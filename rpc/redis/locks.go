package redis

import (
	"bytes"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
)

// ending parses the time that a script was given.
func ending(unit string, text []byte) (expiry, *reply) {
	end, refusal := parseExpiry(unit, text, "pexpire")
	if refusal != "" {
		r := failure(refusal)
		return expiry{}, &r
	}
	return end, nil
}

// extendIfEqual sets the expiry if the key holds a value. The answer is 1 or 0.
func extendIfEqual(value []byte, unit string, end []byte) function {
	return func(found *coord.State, now time.Time) (coord.Mutation, reply) {
		if !found.Exists || !bytes.Equal(found.Value, value) {
			return keep(integer(0))
		}
		return expireAt(found, unit, end, now, integer(1))
	}
}

func expireAt(found *coord.State, unit string, text []byte, now time.Time, answer reply) (coord.Mutation, reply) {
	end, refusal := ending(unit, text)
	if refusal != nil {
		return keep(*refusal)
	}
	next := end.from(now)
	if end.after <= 0 && next <= now.UnixNano() {
		return drop(answer)
	}
	return store(found.Value, next, answer)
}

// prolong adds to the time that a value has left, unless replace is other than 0: then it
// sets the time.
func prolong(value, milliseconds, replace []byte) function {
	return func(found *coord.State, now time.Time) (coord.Mutation, reply) {
		rest := left(found, now)
		if !found.Exists || !bytes.Equal(found.Value, value) || rest < 0 {
			return keep(integer(0))
		}
		end, refusal := ending("PX", milliseconds)
		if refusal != nil {
			return keep(*refusal)
		}
		if string(replace) == "0" {
			end.after += time.Duration(rest) * time.Millisecond
		}
		if end.after <= 0 {
			return drop(integer(1))
		}
		return store(found.Value, end.from(now), integer(1))
	}
}

func leftIfEqual(value []byte) function {
	return func(found *coord.State, now time.Time) (coord.Mutation, reply) {
		if !found.Exists || !bytes.Equal(found.Value, value) {
			return keep(integer(-3))
		}
		return pttl(found, now)
	}
}

// extendOrSet sets the expiry if the key holds a value, and sets both if there is none. The
// answer is 1 or 0.
func extendOrSet(value, milliseconds []byte) function {
	return func(found *coord.State, now time.Time) (coord.Mutation, reply) {
		if found.Exists && !bytes.Equal(found.Value, value) {
			return keep(integer(0))
		}
		return expireAt(&coord.State{Value: value}, "PX", milliseconds, now, integer(1))
	}
}

// take sets a value with an expiry if there is none, or if its first bytes are the same: as
// many as length says. The answer is null if another one holds the key.
func take(value, length, milliseconds []byte) function {
	return func(found *coord.State, now time.Time) (coord.Mutation, reply) {
		n, valid := entry.ParseNumber(length)
		if !valid || n < 0 {
			return keep(failure(errNotInteger))
		}
		own := value[:min(n, int64(len(value)))]
		if found.Exists && !bytes.Equal(found.Value[:min(n, int64(len(found.Value)))], own) {
			return keep(null)
		}
		return expireAt(&coord.State{Value: value}, "PX", milliseconds, now, ok)
	}
}

// setIfAbsent sets a value with an expiry if there is none. The answer is one of two.
func setIfAbsent(value []byte, unit string, end []byte, taken, held reply) function {
	return func(found *coord.State, now time.Time) (coord.Mutation, reply) {
		if found.Exists {
			return keep(held)
		}
		return expireAt(&coord.State{Value: value}, unit, end, now, taken)
	}
}

// setAnyway sets a value with an expiry, whatever the key holds.
func setAnyway(value []byte, unit string, end []byte) function {
	return func(_ *coord.State, now time.Time) (coord.Mutation, reply) {
		return expireAt(&coord.State{Value: value}, unit, end, now, ok)
	}
}
