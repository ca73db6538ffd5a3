package acceptor

import (
	"maps"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// reservations keep other writers away from the keys of a recovery whose ballot the replica has refused.
//
// The writers that wait for a promise on one replica go on preparing on the others. Among many keys, one of them always
// has a hold or a higher ballot there, and the recovery would never get its majority. Only progress depends on a
// reservation, so it lives in memory.
type reservations map[coord.Position]*reservation

// reservation is shared by all keys of one refused call.
type reservation struct {
	coord.PromisedKeys
	until time.Duration // until is a running time.
}

// add reserves the keys of a recovery's call for its Hold, unless too many keys are reserved.
func (all reservations) add(call *coord.Call, now time.Duration) {
	maps.DeleteFunc(all, func(_ coord.Position, r *reservation) bool { return now >= r.until })
	if len(all) >= maxPromisedKeys {
		return
	}
	r := &reservation{PromisedKeys: keysOf(call), until: now + min(call.Hold, coord.LongPromiseHold)}
	for i := range r.Keys {
		all[r.Position(i)] = r
	}
}

// refusal returns an error if a key is reserved. i is the number of the key in its call.
func (all reservations) refusal(key *coord.Position, i int, now time.Duration) error {
	if r := all[*key]; r != nil && now < r.until {
		return &coord.PreemptedError{Above: r.Timestamp, Busy: true, KeyIndex: i}
	}
	return nil
}

// end ends the reservation that has a key, for all of its keys, unless a ballot above timestamp has made it.
func (all reservations) end(key *coord.Position, timestamp int64) {
	r := all[*key]
	if r == nil || r.Timestamp > timestamp {
		return
	}
	for i := range r.Keys {
		if other := r.Position(i); all[other] == r {
			delete(all, other)
		}
	}
}
