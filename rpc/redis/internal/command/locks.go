package command

import (
	"bytes"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// ending parses the time that a script was given.
func ending(unit string, text []byte) (expiry, *resp.Reply) {
	end, rejection := parseExpiry(unit, text, "pexpire")
	if rejection != "" {
		r := resp.Error(rejection)
		return expiry{}, &r
	}
	return end, nil
}

// extendIfEqual sets the expiry if the key holds a value. The reply is 1 or 0.
func extendIfEqual(value []byte, unit string, end []byte) Func {
	return func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		if !found.Exists || !bytes.Equal(found.Value, value) {
			return Keep(resp.Integer(0))
		}
		return expireAt(found, unit, end, now, resp.Integer(1))
	}
}

func expireAt(found *coord.State, unit string, text []byte, now time.Time, reply resp.Reply) (coord.Mutation, resp.Reply) {
	end, rejection := ending(unit, text)
	if rejection != nil {
		return Keep(*rejection)
	}
	next := end.from(now)
	if end.after <= 0 && next <= now.UnixNano() {
		return drop(reply)
	}
	return store(found.Value, next, reply)
}

// prolong adds to the time that a value has left, unless replace is other than 0: then it
// sets the time.
func prolong(value, milliseconds, replace []byte) Func {
	return func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		rest := left(found, now)
		if !found.Exists || !bytes.Equal(found.Value, value) || rest < 0 {
			return Keep(resp.Integer(0))
		}
		end, rejection := ending("PX", milliseconds)
		if rejection != nil {
			return Keep(*rejection)
		}
		if string(replace) == "0" {
			end.after += time.Duration(rest) * time.Millisecond
		}
		if end.after <= 0 {
			return drop(resp.Integer(1))
		}
		return store(found.Value, end.from(now), resp.Integer(1))
	}
}

func leftIfEqual(value []byte) Func {
	return func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		if !found.Exists || !bytes.Equal(found.Value, value) {
			return Keep(resp.Integer(-3))
		}
		return pttl(found, now)
	}
}

// extendOrSet sets the expiry if the key holds a value, and sets both if there is none. The
// reply is 1 or 0.
func extendOrSet(value, milliseconds []byte) Func {
	return func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		if found.Exists && !bytes.Equal(found.Value, value) {
			return Keep(resp.Integer(0))
		}
		return expireAt(&coord.State{Value: value}, "PX", milliseconds, now, resp.Integer(1))
	}
}

// take sets a value with an expiry if there is none, or if its first bytes are the same: as
// many as length says. The reply is null if another one holds the key.
func take(value, length, milliseconds []byte) Func {
	return func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		n, valid := entry.ParseNumber(length)
		if !valid || n < 0 {
			return Keep(resp.Error(NotIntegerError))
		}
		own := value[:min(n, int64(len(value)))]
		if found.Exists && !bytes.Equal(found.Value[:min(n, int64(len(found.Value)))], own) {
			return Keep(resp.Null())
		}
		return expireAt(&coord.State{Value: value}, "PX", milliseconds, now, resp.OK())
	}
}

// setIfAbsent sets a value with an expiry if there is none. The reply is one of two.
func setIfAbsent(value []byte, unit string, end []byte, taken, held resp.Reply) Func {
	return func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		if found.Exists {
			return Keep(held)
		}
		return expireAt(&coord.State{Value: value}, unit, end, now, taken)
	}
}

// setAnyway sets a value with an expiry, whatever the key holds.
func setAnyway(value []byte, unit string, end []byte) Func {
	return func(_ *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		return expireAt(&coord.State{Value: value}, unit, end, now, resp.OK())
	}
}
