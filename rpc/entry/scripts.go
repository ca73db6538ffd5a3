package entry

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/limit"
)

// Scripts accesses the internal keys that hold a tenant's Lua scripts (see coord.ScriptsKey), within the tenant's limits.
// The methods run inside Gate.Serve, and are safe for concurrent use.
type Scripts struct{ gate *Gate }

// Read returns the value of a key from a quorum. The value of an absent key is empty.
func (s Scripts) Read(ctx context.Context, tenant string, digit byte) ([]byte, error) {
	g, r := s.gate, &KeyRequest{Tenant: tenant}
	b := g.block(ctx)
	defer b.release()
	b.Method, b.raw = ReadKey, true
	read := coord.ReadRequest{Tenant: tenant, Key: coord.ScriptsKey(digit), Level: coord.Quorum, Deadline: b.Began.Add(g.opts.ReadTimeout)}
	if g.start(ctx, &b.Operation, r, read.Level, &read.Deadline, "", b, check.Tenant(tenant)) && b.awaitSlot(r) {
		g.engine().Transactions.StartRead(ctx, read, &b.Operation)
	}
	if err := b.wait(); !errors.Is(err, coord.ErrKeyNotFound) {
		return b.Read.Value, err
	}
	return nil, nil
}

// Update atomically replaces the value of a key with the result of the pure function change, which adds at most
// the given number of bytes. Update does nothing before coord.ClusterVersion2.
func (s Scripts) Update(ctx context.Context, tenant string, digit byte, adds int, change func([]byte) []byte) error {
	g, key := s.gate, coord.ScriptsKey(digit)
	if version := g.engine().ClusterVersion; version == nil || version() < coord.ClusterVersion2 {
		return nil
	}
	g.limiter.Prepare(tenant, limit.Need{limit.Records: int64(coord.HeadBytes + len(key) + adds)})
	b := g.block(ctx)
	defer b.release()
	b.Method = WriteKey
	var quota payment
	g.startUpdate(ctx, &b.Operation, &KeyRequest{Tenant: tenant, SkipQuota: true}, coord.UpdateRequest{
		Tenant: tenant, Key: key, NeedsValue: true, Scheduler: g.limiter, Cost: adds, Level: coord.Quorum, Deadline: b.Began.Add(g.opts.WriteTimeout),
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			next := coord.Mutation{Kind: coord.MutationSet, Value: change(found.Value), Type: coord.ReceiptType}
			if bytes.Equal(next.Value, found.Value) {
				return coord.Mutation{}, nil
			} else if len(next.Value) == 0 {
				next = coord.Mutation{Kind: coord.MutationDelete}
			}
			if err := quota.raise(g.limiter, tenant, growth(key, &found, &next)); err != nil {
				return coord.Mutation{}, err
			}
			return next, nil
		},
	}, "", b, check.Tenant(tenant))
	return b.wait()
}
