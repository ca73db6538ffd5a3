package kv

import (
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

type readResult struct {
	bytes int
	err   error
}

// ReadKeys runs one background read for each key at the same time and waits for all.
// It returns the size of the values found. It is not an error if a key no
// longer exists.
func (x *Executor) ReadKeys(kind protocol.ReadMode, v *cluster.View, keys []Key) (bytes int64, err error) {
	return x.TransferKeys(kind, v, keys, nil)
}

// TransferKeys is ReadKeys with a transfer for each key, unless transfers is
// nil.
func (x *Executor) TransferKeys(kind protocol.ReadMode, v *cluster.View, keys []Key, transfers []*protocol.Transfer) (bytes int64, err error) {
	results := make(chan readResult, len(keys))
	started := 0
	var failures []error
	for i, k := range keys {
		if err := x.cluster.Begin(); err != nil {
			failures = append(failures, err)
			break
		}
		o := x.open(opRead, v, k.Tenant, k.Name, coord.Quorum, time.Time{})
		o.waiter = resultWaiter(results)
		options := protocol.ReadOptions{Mode: kind, AwaitRepair: true}
		if transfers != nil {
			options.Transfer = transfers[i]
		}
		o.takeRead(nil, options)
		o.start()
		started++
	}
	for range started {
		r := <-results
		bytes += int64(r.bytes)
		if r.err != nil {
			failures = append(failures, r.err)
		}
	}
	if len(failures) > 0 {
		return bytes, failures[0]
	}
	return bytes, nil
}

// Key is a key of a tenant.
type Key struct {
	Tenant *coord.Tenant
	Name   string
}

// resultWaiter receives the results of background reads. Its capacity must be the
// number of background reads.
type resultWaiter chan readResult

// Written implements coord.Waiter. It is never called.
func (w resultWaiter) Written(coord.WriteResult, error) {}

// Found implements coord.Waiter.
func (w resultWaiter) Found(r coord.ReadResult, err error) {
	if errors.Is(err, coord.ErrKeyNotFound) {
		err = nil
	}
	w <- readResult{len(r.Value), err}
}

// StartTransfer starts a quorum read of a key in a mode, and returns at once. The
// waiter is called when the transfer contains the version that was found. Ctx
// limits only the wait for the tenant.
func (x *Executor) StartTransfer(ctx context.Context, tenant, key string, kind protocol.ReadMode, into *protocol.Transfer, w coord.Waiter) {
	if err := x.cluster.Begin(); err != nil {
		w.Found(coord.ReadResult{}, err)
		return
	}
	v, t, ok := x.cluster.ReadyTenant(tenant)
	if !ok {
		x.cluster.End()
		go func() {
			if _, _, err := x.cluster.AwaitTenant(ctx, tenant, time.Time{}); err != nil {
				w.Found(coord.ReadResult{}, err)
				return
			}
			x.StartTransfer(ctx, tenant, key, kind, into, w)
		}()
		return
	}
	o := x.open(opRead, v, t, key, coord.Quorum, time.Time{})
	o.waiter = w
	o.takeRead(nil, protocol.ReadOptions{Mode: kind, Transfer: into})
	o.start()
}
