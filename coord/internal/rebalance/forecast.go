package rebalance

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/ring"
)

// size is an amount of data, as in coord.KeyspaceChecksum.
type size struct{ keys, bytes, onDisk int64 }

func (s *size) add(other size) {
	s.keys += other.keys
	s.bytes += other.bytes
	s.onDisk += other.onDisk
}

// layout says where keys will lie once some migrations have completed.
type layout struct {
	topology coord.Topology
	ring     *ring.Ring
	nodes    []ring.Node
	resized  map[string]int // resized maps keyspaces to their new replication factors.
}

// layoutAfter completes unfinished migrations in a copy of a topology.
func layoutAfter(t coord.Topology, migrations []*coord.Migration) (l layout, err error) {
	l.resized = map[string]int{}
	for _, planned := range migrations {
		m := t.Migration(planned.ID)
		if m == nil || !m.EndedAt.IsZero() || (m.Node != "" && t.Node(m.Node) == nil) {
			continue // An earlier migration has made this one needless.
		}
		if m.Status == coord.MigrationPending {
			if t, err = topology.Begin(&t, m.ID, time.Time{}); err != nil {
				return layout{}, err
			}
		}
		if t, _, err = topology.Finish(&t, time.Now()); err != nil {
			return layout{}, err
		}
		if m.Kind == coord.MigrationResize {
			l.resized[m.Keyspace] = m.To
		}
	}

	l.topology = t
	if l.ring, err = t.Ring(); err != nil {
		return layout{}, err
	}
	l.nodes = l.ring.Nodes()
	return l, nil
}

// replicas returns the ids of the nodes that hold a token. Fewer replicas are a prefix of the result.
func (l *layout) replicas(token ring.Token, rf int) (ids []string) {
	for _, n := range l.ring.Replicas(nil, token, rf) {
		ids = append(ids, l.nodes[n].ID)
	}
	return ids
}

// group returns the group of a member, and "" for any other node.
func (l *layout) group(id string) string {
	at := slices.IndexFunc(l.nodes, func(n ring.Node) bool { return n.ID == id })
	if at < 0 {
		return ""
	}
	return l.nodes[at].Group
}

func (l *layout) factor(tenant *coord.Tenant) int {
	return cmp.Or(l.resized[tenant.Keyspace], tenant.ReplicationFactor)
}

func first(ids []string, n int) []string { return ids[:min(n, len(ids))] }

// forecast works out what a migration will do to each node. Plans and the checks of all changes share it.
type forecast struct {
	tenants       *cluster.Tenants
	v             *cluster.View // v says where the keys lie now.
	m             *coord.Migration
	before, after layout
	factors       []int // factors are the replication factors that are or will be in use, in ascending order.
	queued        bool  // queued is set if other migrations come first.
	disks         disks

	// The method measure fills the following fields.
	loads      map[string]*load
	moves      map[route]*coord.PlanMove
	ranges     int
	total      size // total is one replica of everything.
	unmeasured bool // unmeasured is set if no replica of some keys has reported their size.
}

// load is what one node holds before and after a migration, and what it receives.
type load struct {
	before, after, gained   size
	shareBefore, shareAfter float64
}

type route struct{ from, to string }

// newForecast asks the nodes for their disks. The migration id is pending in t, and runs after the earlier ones.
func (r *Rebalancer) newForecast(
	ctx context.Context, t *coord.Topology, id string, earlier []*coord.Migration,
) (_ *forecast, err error) {
	if r.cluster.View().Topology.Epoch < t.Epoch { // The nodes would reject an older epoch.
		if err := r.cluster.Refresh(ctx); err != nil {
			return nil, err
		}
	}
	f := &forecast{
		tenants: r.cluster.Tenants, v: r.cluster.View(), m: t.Migration(id), queued: len(earlier) > 0,
		loads: map[string]*load{}, moves: map[route]*coord.PlanMove{},
	}
	if f.before, err = layoutAfter(*t, earlier); err != nil {
		return nil, err
	}
	if f.after, err = layoutAfter(*t, append(slices.Clip(earlier), f.m)); err != nil {
		return nil, err
	}
	for _, n := range slices.Concat(f.before.nodes, f.after.nodes) {
		f.loads[n.ID] = &load{}
	}

	factors, err := r.metadata.ReplicationFactors(ctx)
	if err != nil {
		return nil, err
	}
	f.factors = slices.AppendSeq(slices.Clone(factors), maps.Values(f.after.resized))
	slices.Sort(f.factors)

	f.disks = askDisks(ctx, f.v.AllPeers())
	if f.m.Kind == coord.MigrationReplace {
		delete(f.disks, f.m.Node) // That is the old disk.
	}
	if _, asked := f.disks[f.m.Node]; !asked && fillsNewDisk(f.m) {
		if who, err := r.cluster.Identify(ctx, *f.m.Joining); err == nil && who.ID == f.m.Node {
			f.disks[f.m.Node] = diskOf(&who)
		}
	}
	return f, nil
}

// receivers returns the sorted ids of the nodes that may gain data.
func (f *forecast) receivers() (ids []string) {
	if len(f.factors) == 0 || f.m.To < f.m.From {
		return nil
	}
	for _, n := range f.after.nodes {
		if n.ID == f.m.Node || !fillsNewDisk(f.m) {
			ids = append(ids, n.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// surelyFits reports whether each known receiver could take the data of all nodes, so that nothing need be measured.
func (f *forecast) surelyFits() bool {
	const withIndexes = 5 // The indexes repeat each key's name.
	var all size
	for _, d := range f.disks {
		all.add(size{bytes: d.bytes, onDisk: withIndexes * d.bytes})
	}
	return !slices.ContainsFunc(f.receivers(), func(id string) bool {
		d := f.disks[id]
		return d.Known() && d.grown(all).short(false)
	})
}

// measure asks the current replicas for the size of each tenant in each range. They respond from their hash trees.
func (f *forecast) measure(ctx context.Context) error {
	if len(f.factors) == 0 || f.v.Ring.Len() == 0 || f.before.ring.Len() == 0 || f.after.ring.Len() == 0 {
		return nil
	}
	ranges := f.currentRanges()
	tenants := map[string]*coord.Tenant{}
	for i, responded := range f.v.RangeSizes(ctx, ranges, f.silent()) {
		r := &ranges[i]
		old := f.before.replicas(r.Span.Last, slices.Max(f.factors))
		next := f.after.replicas(r.Span.Last, slices.Max(f.factors))
		f.addRange(r.Span, old, next)

		hasResponded := func(p *cluster.Peer) bool {
			_, ok := responded[p]
			return ok
		}
		if !slices.ContainsFunc(cluster.First(r.Replicas, f.factors[0]), hasResponded) {
			f.unmeasured = true
		}

		for _, keyspace := range cluster.KeyspacesOf(responded) {
			tenant, known := tenants[keyspace]
			if !known {
				var err error
				if tenant, err = f.tenants.OfKeyspace(ctx, f.v, keyspace); err != nil {
					return fmt.Errorf("measure the ranges: %w", err)
				}
				tenants[keyspace] = tenant
			}
			if tenant != nil { // The keys of a deleted tenant do not move.
				held := f.sizeOf(keyspace, cluster.First(r.Replicas, tenant.ReplicationFactor), responded)
				f.addData(held, first(old, f.before.factor(tenant)), first(next, f.after.factor(tenant)))
			}
		}
	}
	return ctx.Err()
}

// silent returns the members that have not reported their disks, and are not worth another wait.
func (f *forecast) silent() map[*cluster.Peer]bool {
	silent := map[*cluster.Peer]bool{}
	for _, p := range f.v.Members {
		_, responded := f.disks[p.Node.ID]
		silent[p] = !responded || (f.m.Kind == coord.MigrationReplace && p.Node.ID == f.m.Node)
	}
	return silent
}

// currentRanges cuts the ring wherever the replicas change now, before the migration or after it.
func (f *forecast) currentRanges() (ranges []cluster.ReplicaRange) {
	most := slices.Max(f.factors)
	var ends []ring.Token
	for _, l := range []*layout{&f.before, &f.after} {
		for _, r := range ring.Ranges(f.v.Ring, most, l.ring, most) {
			ends = append(ends, r.Last)
		}
	}
	slices.Sort(ends)

	from := ring.Token(0)
	for _, last := range slices.Compact(ends) {
		replicas := cluster.Pick(f.v.Members, f.v.Ring.Replicas(nil, last, most))
		ranges = append(ranges, cluster.ReplicaRange{Span: ring.Span{First: from, Last: last}, Replicas: replicas})
		from = last + 1
	}
	return ranges
}

// sizeOf returns the largest size that a replica reports for a keyspace, because the others may have missed writes.
func (f *forecast) sizeOf(
	keyspace string, replicas []*cluster.Peer, responded map[*cluster.Peer]coord.SpanChecksums,
) size {
	var largest size
	for _, p := range replicas {
		at, found := slices.BinarySearchFunc(responded[p], keyspace, func(s coord.KeyspaceChecksum, name string) int {
			return cmp.Compare(s.Keyspace, name)
		})
		if !found {
			continue
		}
		if s := responded[p][at]; s.Bytes > largest.bytes {
			largest = size{s.Keys, s.Bytes, s.DiskBytes}
		}
	}
	return largest
}

// addRange counts a range, which moves even if it has no keys.
func (f *forecast) addRange(span ring.Span, old, next []string) {
	for _, id := range old {
		f.loads[id].shareBefore += span.Share() / float64(len(old))
	}
	for _, id := range next {
		f.loads[id].shareAfter += span.Share() / float64(len(next))
	}

	moves := map[*coord.PlanMove]bool{}
	for _, rf := range f.factors {
		for _, move := range f.movesOf(first(old, rf), first(next, rf)) {
			moves[move] = true
		}
	}
	for move := range moves {
		move.Ranges++
	}
	if len(moves) > 0 || len(old) != len(next) {
		f.ranges++
	}
}

// addData counts what one tenant has in one range.
func (f *forecast) addData(held size, old, next []string) {
	f.total.add(held)
	for _, id := range old {
		f.loads[id].before.add(held)
	}
	for _, id := range next {
		f.loads[id].after.add(held)
	}
	for _, move := range f.movesOf(old, next) {
		move.Keys += held.keys
		move.Bytes += held.bytes
		f.loads[move.To].gained.add(held)
	}
}

// movesOf returns the moves to the nodes that gain a range. Their source is the first of the old replicas that is not
// lost, or else the first.
func (f *forecast) movesOf(old, next []string) (moves []*coord.PlanMove) {
	surviving := slices.IndexFunc(old, func(id string) bool { return !topology.Lost(f.m, id) })
	for _, id := range next {
		if slices.Contains(old, id) && !topology.Lost(f.m, id) {
			continue
		}
		way := route{old[max(surviving, 0)], id}
		if f.moves[way] == nil {
			f.moves[way] = &coord.PlanMove{From: way.from, To: way.to}
		}
		moves = append(moves, f.moves[way])
	}
	return moves
}

// diskAtStart returns a known disk as the migration will find it.
func (f *forecast) diskAtStart(id string) disk {
	d := f.disks[id]
	n := f.v.Topology.Node(id)
	settled := !f.queued && n != nil && n.CleanupEpoch == 0
	if settled || topology.Lost(f.m, id) || f.total.bytes == 0 {
		return d
	}

	// By then, the node will hold just what it owns. That allows for a copy that is half done, and for a cleanup.
	growth := f.loads[id].before.bytes - d.bytes
	onDisk := int64(float64(growth) * float64(f.total.onDisk) / float64(f.total.bytes))
	return d.grown(size{bytes: growth, onDisk: max(onDisk, -d.Used)})
}
