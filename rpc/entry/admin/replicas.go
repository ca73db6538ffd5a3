package admin

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// Explain returns what an operation on a key would do. If a replica reports that a transaction has locked the key,
// Explain also returns the lock.
func (s *Service) Explain(
	ctx context.Context, tenant, key, consistency string,
) (coord.Explanation, *coord.LockStatus, error) {
	level, err := s.gate.Checker.Address(&entry.KeyRequest{Tenant: tenant, Key: key, Consistency: consistency})
	if err != nil {
		return coord.Explanation{}, nil, err
	}
	e, err := s.Engine().Explain(ctx, tenant, key, level)
	if err != nil {
		return coord.Explanation{}, nil, err
	}
	lock, _ := s.Engine().Reads.LockOf(ctx, tenant, key) // The error is ignored, because the explanation shows failing replicas.
	return e, lock, nil
}

// Repair compares and repairs the replicas of the keys with ring tokens from first to last. An empty tenant means
// all tenants, and two tokens of 0 mean all keys. The repair ends when the coordinator begins to shut down.
func (s *Service) Repair(
	ctx context.Context, tenant string, first, last uint64, progress func(coord.RepairProgress),
) error {
	if tenant != "" {
		if err := check.Tenant(tenant); err != nil {
			return err
		}
	}
	span := ring.Span{First: ring.Token(first), Last: ring.Token(last)}
	if first == 0 && last == 0 {
		span = ring.Everything()
	}
	if span.First > span.Last {
		return check.Invalid("first_token is greater than last_token")
	}
	return s.gate.Traffic.UntilDrain(ctx, func(ctx context.Context) error {
		return s.Engine().Repair(ctx, coord.RepairRequest{Tenant: tenant, Span: span}, progress)
	})
}
