package engine_test

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// operation is a kind of request, with the round trips that it costs.
type operation struct {
	name  string
	trips float64
	send  func(regionalRequest) error
	keyed bool // keyed is set if the request has an idempotency key.
	reads bool // reads is set if the key must exist.
}

func transactions(trips float64) []operation {
	return []operation{
		{name: "transaction", trips: trips, send: transferOne},
		{name: "keyed transaction", trips: trips, send: transferOne, keyed: true},
	}
}

var otherOperations = []operation{
	{name: "read at one", trips: 0, send: read(coord.One), reads: true},
	{name: "read", trips: 1, send: read(coord.Quorum), reads: true},
	{name: "write at one", trips: 0, send: write(coord.One)},
	{name: "write", trips: 2, send: write(coord.Quorum)},
	{name: "conditional write", trips: 2, send: writeIfAbsent},
	{name: "transaction that only reads", trips: 2, send: readTwoKeys},
	{name: "keyed write at one", trips: 3, send: write(coord.One), keyed: true},
	{name: "keyed write", trips: 3, send: write(coord.Quorum), keyed: true},
	{name: "keyed conditional write", trips: 2, send: writeIfAbsent, keyed: true},
}

type regionalRequest struct {
	ctx                 context.Context
	engine              *engine.Coordinator
	key, idempotencyKey string
}

func read(level coord.Level) func(regionalRequest) error {
	return func(r regionalRequest) error {
		_, err := r.engine.Locks.Read(r.ctx, coord.Free{},
			coord.ReadRequest{Tenant: cluster.Tenant, Key: r.key, Level: level})
		return err
	}
}

func write(level coord.Level) func(regionalRequest) error {
	return func(r regionalRequest) error {
		_, err := r.engine.KV.Write(r.ctx, coord.Free{}, coord.WriteRequest{
			Tenant: cluster.Tenant, Key: r.key, Value: []byte("v"), Level: level, IdempotencyKey: r.idempotencyKey,
		})
		return err
	}
}

func writeIfAbsent(r regionalRequest) error {
	_, err := r.engine.Writes.Update(r.ctx, coord.Free{}, coord.UpdateRequest{
		Tenant: cluster.Tenant, Key: r.key, IdempotencyKey: r.idempotencyKey,
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			if found.Exists {
				return coord.Mutation{}, "exists"
			}
			return coord.Mutation{Kind: coord.MutationSet, Value: []byte("v")}, "written"
		},
		Encode: func(response any) []byte { return []byte(response.(string)) },
		Decode: func(b []byte) (any, error) { return string(b), nil },
	})
	return err
}

func readTwoKeys(r regionalRequest) error {
	return r.transact(cluster.Transaction([]string{r.key + "a", r.key + "b"}, nil,
		func(cluster.Values) cluster.Values { return nil }))
}

func transferOne(r regionalRequest) error {
	return r.transact(cluster.Transfer(r.key+"a", r.key+"b", 1))
}

func (r regionalRequest) transact(req coord.TransactionRequest) error {
	req.IdempotencyKey = r.idempotencyKey
	_, err := r.engine.Transactions.Transact(r.ctx, coord.Free{}, req)
	return err
}
