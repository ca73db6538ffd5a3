package rebalance

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// streaming copies the keys that a topology change moves.
type streaming struct {
	r        *Rebalancer
	v        *cluster.View
	m        *coord.Migration
	keyspace string // of the only tenant that moves; empty: all tenants move
	factors  []int
	window   int
	throttle *rate.Limiter
	saved    time.Time

	coord.MigrationProgress
}

// errTenantGone ends the resizing of a tenant that was deleted.
var errTenantGone = errors.New("the tenant was deleted")

func (cp *streaming) run(ctx context.Context) error {
	err := cp.prepare(ctx)
	if errors.Is(err, errTenantGone) {
		return nil
	}
	if err != nil {
		return err
	}
	cp.throttle = cluster.NewThrottle(cp.r.options.CopyRate)
	moves := rangeMoves(cp.v, cp.factors)
	if err := cp.moveMarks(ctx, moves); err != nil {
		return err
	}
	whole := share(moves, nil)
	if cp.Total == 0 {
		cp.Total = cp.count(ctx, moves)
	}
	for i := range moves {
		s := &moves[i]
		if cp.After != nil && cp.After.Token > s.Last {
			continue
		}
		after := cp.After
		if after != nil && after.Token < s.First {
			after = nil
		}
		for more := true; more; {
			if after, err = cp.page(ctx, s, after); err != nil {
				return err
			}
			more = after != nil
			// The remaining keys of the span come after this position.
			cp.After = after
			if !more {
				cp.After = &coord.Position{Token: s.Last, Keyspace: lastKeyspace}
			}
			cp.Part = share(moves, cp.After) / whole
			if err := cp.checkpoint(ctx, i == len(moves)-1 && !more); err != nil {
				return err
			}
			if cp.r.cluster.View().Topology.Epoch != cp.v.Topology.Epoch {
				return nil // the migration was cancelled, finished, or got other rules
			}
		}
	}
	return nil
}

// lastKeyspace is higher than every tenant in the order of positions.
const lastKeyspace = "\U0010ffff"

func (cp *streaming) prepare(ctx context.Context) (err error) {
	m := cp.m
	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	if cp.factors, err = cp.r.metadata.ReplicationFactors(bounded); err != nil {
		return err
	}
	if cp.MigrationProgress, err = cp.r.loadProgress(bounded, m); err != nil {
		return err
	}
	if m.Kind != coord.MigrationResize {
		return nil
	}
	tenant, err := cp.r.metadata.Tenant(bounded, m.Tenant)
	if errors.Is(err, coord.ErrTenantNotFound) {
		return errTenantGone
	}
	if err == nil && !topology.ResizesKeyspace(m, tenant.Keyspace) {
		return errTenantGone // another tenant now has the id
	}
	cp.keyspace, cp.factors = tenant.Keyspace, []int{m.From}
	return err
}

// page copies the next keys of a span. It returns the position after which the
// copy continues, or nil at the end of the span.
func (cp *streaming) page(ctx context.Context, s *rangeMove, after *coord.Position) (*coord.Position, error) {
	req := coord.ScanRequest{Epoch: cp.v.Topology.Epoch, Span: s.Span, Keyspace: cp.keyspace, After: after, Limit: cluster.ScanPage}
	responses, failure := cluster.ScanAll(ctx, s.asked(cp.m), cp.fences(*s), req)
	responded := func(p *cluster.Peer) bool {
		return slices.ContainsFunc(responses, func(a cluster.ScanResponse) bool { return a.Peer == p })
	}
	if err := s.fenced(cp.m, cp.factors, responded); err != nil {
		return nil, errors.Join(err, failure)
	}
	found, next := cluster.MergeScans(responses)
	var keys []kv.Key
	for i := range found {
		k := &found[i]
		tenant, err := cp.r.cluster.TenantOf(ctx, cp.v, k.Keyspace)
		if err != nil {
			return nil, err
		}
		if tenant == nil {
			continue
		}
		var where cluster.Placement
		cp.v.Place(&where, tenant.Keyspace, k.Token, tenant.ReplicationFactor)
		if where.PendingCount > 0 && k.Lacking(where.Pending[:where.PendingCount]) {
			keys = append(keys, kv.Key{Tenant: tenant, Name: k.Key})
		}
	}
	for len(keys) > 0 {
		n := min(cp.window, len(keys))
		started := cp.r.cluster.Now()
		bytes, err := cp.r.kv.ReadKeys(protocol.ModeCopy, cp.v, keys[:n])
		if err != nil {
			return nil, err
		}
		cp.Bytes += bytes
		cp.r.keys.Add(int64(n))
		cp.r.bytes.Add(bytes)
		cp.adapt(time.Duration(cp.r.cluster.Now()-started), s)
		if err := cluster.Spend(ctx, cp.throttle, bytes); err != nil {
			return nil, err
		}
		keys = keys[n:]
	}
	cp.Keys += int64(len(found))
	cp.r.copied.Store(&copied{cp.m.ID, cp.MigrationProgress})
	return next, ctx.Err()
}

// fences is satisfied by nodes that fence all the spans. If the migration accepts data loss, it
// never is, because a slow node may have the last copy.
func (cp *streaming) fences(moves ...rangeMove) cluster.Enough {
	return func(peers []*cluster.Peer) bool {
		responded := func(p *cluster.Peer) bool { return cluster.Contains(peers, p) }
		return !cp.m.AcceptLoss && !slices.ContainsFunc(moves, func(s rangeMove) bool { return s.fenced(cp.m, cp.factors, responded) != nil })
	}
}

// adapt doubles the window while nodes respond quickly, and halves it when they
// slow down, because client requests take precedence.
func (cp *streaming) adapt(took time.Duration, s *rangeMove) {
	limit := time.Duration(0)
	for _, p := range s.new {
		limit = max(limit, cp.r.cluster.LatencyLimit(p.Node.ID))
	}
	if took > limit {
		cp.window = max(cp.window/2, 1)
	} else {
		cp.window = min(2*cp.window, maxCopyWindow)
	}
}

func (cp *streaming) checkpoint(ctx context.Context, last bool) error {
	if !last && time.Since(cp.saved) < checkpointEvery {
		return nil
	}
	cp.saved = time.Now()
	return cp.r.saveProgress(ctx, cp.m, &cp.MigrationProgress)
}

// count estimates the number of keys to examine. It returns 0 if a node does
// not respond.
func (cp *streaming) count(ctx context.Context, moves []rangeMove) (keys int64) {
	var replicaRanges []cluster.ReplicaRange
	for i := range moves {
		for _, p := range moves[i].asked(cp.m) {
			if p.Unavailable() == nil && !p.Lagging() && !moves[i].lost(cp.m, p) { // a replaced disk is empty
				replicaRanges = append(replicaRanges, cluster.ReplicaRange{Span: moves[i].Span, Replicas: []*cluster.Peer{p}})
				break
			}
		}
	}
	for i, responded := range cp.v.Checksums(ctx, replicaRanges, cp.keyspace, nil) {
		if len(responded) == 0 {
			return 0
		}
		for _, s := range responded[replicaRanges[i].Replicas[0]] {
			keys += s.Keys
		}
	}
	return keys
}
