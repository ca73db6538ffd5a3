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
	keyspace string // keyspace restricts the copy to one tenant's keys, or is empty.
	factors  []int
	targets  []*cluster.Peer
	sources  sources
	window   int
	throttle *rate.Limiter
	saved    time.Time
	guard    *roomGuard

	coord.MigrationProgress
}

// errTenantGone ends the change of a tenant's replication factor if the tenant was deleted.
var errTenantGone = errors.New("the tenant was deleted")

func (cp *streaming) run(ctx context.Context) error {
	err := cp.prepare(ctx)
	if errors.Is(err, errTenantGone) {
		return nil
	}
	if err != nil {
		return err
	}
	if cp.m.PausedFor != "" { // An earlier attempt has paused. This one pauses again if the node still lacks room.
		if err := cp.r.recordPause(ctx, cp.m.ID, ""); err != nil {
			return err
		}
	}

	cp.throttle = cluster.NewThrottle(cp.r.options.CopyRate)
	moves := rangeMoves(cp.v, cp.factors)
	cp.targets = targets(cp.v, moves, cp.factors)
	if err := checkTargets(ctx, cp.targets); err != nil {
		return err
	}

	// The low-water marks are all that is left of dropped tombstones. Without them, a new version of a key could get a
	// lower timestamp than its deletion.
	if err := cp.moveLowWater(ctx, moves); err != nil {
		return err
	}

	if cp.m.Copied {
		err = cp.catchUp(ctx, moves)
	} else {
		err = cp.copyAll(ctx, moves)
	}
	if err != nil {
		return err
	}

	// A target that has failed during the copy may lack keys, and must not become a replica.
	return checkTargets(ctx, cp.targets)
}

// copyAll copies the keys after the last checkpoint.
func (cp *streaming) copyAll(ctx context.Context, moves []rangeMove) (err error) {
	whole := share(moves, nil)
	if cp.Total == 0 {
		cp.Total = cp.count(ctx, moves)
	}
	for i := range moves {
		s := &moves[i]

		// An earlier attempt has copied everything up to its checkpoint.
		if cp.After != nil && cp.After.Token > s.Last {
			continue
		}
		after := cp.After
		if after != nil && after.Token < s.First {
			after = nil
		}
		for more := true; more; {
			if after, err = cp.pageWithRoom(ctx, s, after); err != nil {
				return err
			}
			more = after != nil
			// The checkpoint records the position after which the copy continues.
			cp.After = after
			if !more {
				cp.After = &coord.Position{Token: s.Last, Keyspace: lastKeyspace}
			}
			cp.Part = partDone(&cp.MigrationProgress, share(moves, cp.After)/whole)
			if err := cp.checkpoint(ctx, i == len(moves)-1 && !more); err != nil {
				return err
			}
			if cp.isSuperseded() {
				return errSuperseded
			}
		}
	}
	return nil
}

// isSuperseded reports whether the migration has ended or restarted.
func (cp *streaming) isSuperseded() bool {
	return cp.r.cluster.View().Topology.Epoch != cp.v.Topology.Epoch
}

// lastKeyspace sorts after every real keyspace, so a position with lastKeyspace follows all keys of a token.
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
	if err == nil && m.Keyspace != tenant.Keyspace {
		return errTenantGone // The tenant was deleted, and a new tenant has taken the same id.
	}
	cp.keyspace = tenant.Keyspace
	cp.factors = []int{m.From}
	return err
}

// page copies the next keys of a span, and returns the position after which the copy continues, or nil at the end.
func (cp *streaming) page(ctx context.Context, s *rangeMove, after *coord.Position) (*coord.Position, error) {
	req := coord.ScanRequest{
		Span: s.Span, Keyspace: cp.keyspace, After: after,
		Limit: cluster.ScanPage, ValueBytes: cluster.ScanValueBytes,
	}
	// The offerer notes the targets' clocks before the scan, so that they reject a version that was read too long ago.
	// Its tombstone could have been collected since.
	offerer := cluster.NewOfferer(cp.v, s.new)
	found, next, err := cp.sources.scan(ctx, cp.v, s, req)
	if err != nil {
		return nil, err
	}

	var keys []kv.Key
	offers := make([]cluster.Offer, 0, len(found))
	var offered []kv.Key // offered[i] is the key of offers[i].
	var unused int64     // unused is the size of the scanned values that need no copy.
	owed := map[*cluster.Peer][]*cluster.FoundKey{}
	for i := range found {
		k := &found[i]
		tenant, err := cp.r.cluster.Tenants.OfKeyspace(ctx, cp.v, k.Keyspace)
		if err != nil {
			return nil, err
		}
		if tenant == nil {
			continue
		}

		var where cluster.Placement
		cp.v.Place(&where, tenant.Keyspace, k.Token, tenant.ReplicationFactor)
		if cp.guard.leavesOut(k, &where) {
			unused += int64(len(k.Value))
			continue
		}
		pending := where.Pending[:where.PendingCount]
		key := kv.Key{Tenant: tenant, Name: k.Key, Token: &k.Token}
		cp.noteOwed(owed, k, &where)
		switch {
		case !k.Lacking(pending):
			unused += int64(len(k.Value))
		case k.Valued && where.IsMajority(k.Holders):
			// A majority of the old replicas holds the key's newest version, which therefore is committed.
			offers = append(offers, k.RepairOffer(pending))
			offered = append(offered, key)
		default:
			// The scan lacks the value, or the version may belong to a failed write. A quorum read settles both.
			keys = append(keys, key)
		}
	}
	if err := cluster.Spend(ctx, cp.throttle, unused); err != nil {
		return nil, err
	}

	// Direct writes come first, because the keys whose offers fail join those that need a quorum read.
	err = cp.inWindows(ctx, s, len(offers), offersPerRead, func(from, to int) (copied int, bytes int64, err error) {
		offerer.Send(offers[from:to], protocol.MaintenanceStragglerWait)
		for i := from; i < to; i++ {
			if offers[i].Accepted {
				copied = copied + 1
				bytes = bytes + int64(len(offers[i].Version.Value))
			} else {
				keys = append(keys, offered[i])
			}
		}
		return copied, bytes, nil
	})
	if err == nil {
		err = cp.inWindows(ctx, s, len(keys), 1, func(from, to int) (int, int64, error) {
			bytes, err := cp.r.kv.ReadKeys(protocol.ModeCopy, cp.v, keys[from:to])
			return to - from, bytes, err
		})
	}
	if err != nil {
		return nil, err
	}

	if len(keys) > 0 { // Unlike a direct write, a quorum read may succeed without the target.
		for p, lacked := range owed {
			if err := checkStored(ctx, cp.v, p, req, lacked); err != nil {
				return nil, err
			}
		}
	}

	if !cp.m.Copied {
		cp.Keys += countedKeys(found)
	}
	cp.r.copied.Store(&copied{cp.m.ID, cp.MigrationProgress})
	return next, ctx.Err()
}

// noteOwed adds a key to the list of each target that must receive the key.
func (cp *streaming) noteOwed(owed map[*cluster.Peer][]*cluster.FoundKey, k *cluster.FoundKey, at *cluster.Placement) {
	if coord.IsStampedKey(k.Key) {
		return // The key is copied to a quorum, but the target may rightly drop it before the check.
	}
	if !slices.ContainsFunc(k.Holders, at.IsCurrent) {
		return // The version may be a leftover on a former replica, which is not copied.
	}
	for _, p := range at.Pending[:at.PendingCount] {
		gains := !at.IsCurrent(p) || topology.LostAt(cp.m, p.Node.ID, k.Token)
		if !gains || slices.Contains(k.Holders, p) {
			continue
		}
		cp.guard.expect(p)
		if slices.Contains(cp.targets, p) {
			owed[p] = append(owed[p], k)
		}
	}
}

// offersPerRead is how many direct writes (cluster.Offer) count as one quorum read in a batch of concurrent copies.
// A direct write is cheaper, with a small value and a single round.
const offersPerRead = 4

// inWindows calls copyKeys for batches of scale*cp.window keys, as fast as the nodes and Options.CopyRate allow.
func (cp *streaming) inWindows(
	ctx context.Context, s *rangeMove, keys, scale int,
	copyKeys func(from, to int) (copied int, bytes int64, err error),
) error {
	for from := 0; from < keys; {
		admitted, err := cp.guard.admit(ctx, cp.Bytes)
		if err != nil {
			return err
		}
		to := min(from+scale*min(cp.window, admitted), keys)
		started := time.Now()
		copied, bytes, err := copyKeys(from, to)
		if err != nil {
			return err
		}
		cp.Bytes += bytes
		cp.r.keys.Add(int64(copied))
		cp.r.bytes.Add(bytes)
		cp.adapt(time.Since(started), s)
		if err := cluster.Spend(ctx, cp.throttle, bytes); err != nil {
			return err
		}
		from = to
	}
	return nil
}

// fences returns an Enough that is satisfied once the responses intersect every old quorum of each span. A migration
// that accepts data loss waits for all nodes instead, because a slow node may have the last copy of a key.
func fences(m *coord.Migration, moves ...rangeMove) cluster.Enough {
	return func(peers []*cluster.Peer) bool {
		return !m.AcceptLoss && allFenced(moves, cluster.Among(peers)) == nil
	}
}

// adapt doubles the number of concurrent copies (cp.window) while nodes respond quickly, and halves the number when
// nodes slow down, because client requests take precedence.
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

// count estimates the number of keys to examine, or returns 0 if a node does not respond.
func (cp *streaming) count(ctx context.Context, moves []rangeMove) (keys int64) {
	var replicaRanges []cluster.ReplicaRange
	for _, s := range moves {
		for _, p := range s.asked() {
			// Keys are counted on one responsive node that still has its data: a replaced disk would report too few.
			if p.Unavailable() == nil && !p.Lagging() && !s.lost(p) {
				replicaRanges = append(replicaRanges, cluster.ReplicaRange{Span: s.Span, Replicas: []*cluster.Peer{p}})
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
