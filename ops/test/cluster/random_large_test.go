package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// largeWorkload has transactions that give all of many keys one new value, so that those keys are always equal.
// Plain writes give one further key of the transactions a value that no round carries.
type largeWorkload struct {
	c      *cluster.Cluster
	keys   []string // keys ends with largeKey.
	values atomic.Int64
}

const (
	// equalKeys exceeds the keys of a round before cluster version 9.
	equalKeys = 120
	largeKey  = "large/photo"
)

func largeRounds(c *cluster.Cluster) (check func()) {
	w := &largeWorkload{c: c}
	for i := range equalKeys {
		w.keys = append(w.keys, fmt.Sprint("large/", i))
	}
	w.keys = append(w.keys, largeKey)

	c.Client(time.Second, func() { _ = w.replace() })
	c.Client(2*time.Second, func() { _, _ = w.transact(true) })
	c.Client(3*time.Second, w.storePhoto)
	return func() { c.Eventually("the keys can be replaced", w.replace) }
}

func (w *largeWorkload) call(send func(context.Context, *engine.Coordinator) error) error {
	ctx, cancel := context.WithTimeout(w.c.Context(), 3*time.Second)
	defer cancel()
	return w.c.Coordinators[w.c.Rand.IntN(len(w.c.Coordinators))].Call(ctx, send)
}

// transact gives all keys a new value. Unless it is blind, it returns their former values.
func (w *largeWorkload) transact(blind bool) (found []string, _ error) {
	next := coord.Mutation{Kind: coord.MutationSet, Value: fmt.Append(nil, w.values.Add(1))}
	req := coord.TransactionRequest{Tenant: cluster.Tenant, Writes: w.keys}
	req.HeadSuffices = func(string) bool { return blind }
	req.Run = func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
		changes := map[string]coord.Mutation{}
		var seen []string
		for _, key := range w.keys {
			changes[key] = next
			if !blind {
				state, _ := view.Get(key)
				seen = append(seen, string(state.Value))
			}
		}
		return changes, seen, nil
	}
	err := w.call(func(ctx context.Context, e *engine.Coordinator) error {
		result, err := e.Transactions.Transact(ctx, coord.Free{}, req)
		found, _ = result.Response.([]string)
		return err
	})
	return found, err
}

// replace checks that its transaction has found the keys equal.
func (w *largeWorkload) replace() error {
	found, err := w.transact(false)
	if err != nil {
		return err
	}
	for i, value := range found {
		if value != found[0] && (w.keys[i] != largeKey || len(value) <= coord.MaxRoundValueBytes) {
			w.c.Errorf("a transaction is torn: %s is %.20q, and %s is %.20q", w.keys[0], found[0], w.keys[i], value)
			break
		}
	}
	return nil
}

func (w *largeWorkload) storePhoto() {
	req := coord.WriteRequest{Tenant: cluster.Tenant, Key: largeKey, Level: coord.Quorum}
	req.Value = []byte(strings.Repeat("p", coord.MaxRoundValueBytes+1))
	_ = w.call(func(ctx context.Context, e *engine.Coordinator) error { return cluster.WriteAsClient(ctx, e, req) })
}
