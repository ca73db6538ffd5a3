package receipt

import (
	"math"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Lifetime says how long receipts and records are kept. A receipt has no expiry time, and ends when a storage node has
// held the receipt for TTL (see coord.EndsByAge). Package gc then removes the receipt.
//
// An upgraded cluster may still have receipts of cluster version 1, which expire like any other value.
type Lifetime struct {
	TTL time.Duration
}

// Of returns the lifetime for a request. No age ends a stamped key, but only package horizon.
func (l Lifetime) Of(stamp coord.Stamp) Lifetime {
	if stamp != 0 {
		l.TTL = math.MaxInt64
	}
	return l
}

// Set returns the change that stores a receipt.
func Set(value []byte) coord.Mutation {
	return coord.Mutation{Kind: coord.MutationSet, Value: value, Type: coord.ReceiptType}
}

// Holds reports whether a key has a receipt that has not ended. A read shows no age, so a receipt that was read holds.
func (l Lifetime) Holds(found *coord.State) bool {
	return found.Exists && (found.Expires != 0 || found.Age < l.TTL)
}

// MayHaveEnded reports whether a receipt that was read looks so old that a conditional operation should check the age.
// A wrong clock causes a needless check, or keeps the receipt until garbage collection.
func (l Lifetime) MayHaveEnded(found *coord.State, now time.Time) bool {
	return found.Exists && found.Expires == 0 && now.Sub(time.Unix(0, found.Change.Timestamp)) >= l.TTL
}

// DeleteEnded is the coord.UpdateFunc that deletes a receipt that has ended. The response is always nil.
func (l Lifetime) DeleteEnded(found coord.State, _ time.Time) (coord.Mutation, any) {
	if !found.Exists || l.Holds(&found) {
		return coord.Mutation{}, nil
	}
	return coord.Mutation{Kind: coord.MutationDelete}, nil
}
