package cluster

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// StoredSizes asks the storage nodes how many bytes each of at most coord.MaxSizes tenants stores. A tenant that is one
// partition needs responses from half of its replicas, and any other tenant from half of all nodes.
// A tenant without those has a Usage.Live of -1. If that is so for all tenants, the call fails.
// A key counts once even while it moves, because each node reports only the keys of which it is a replica.
func (c *Cluster) StoredSizes(ctx context.Context, tenants []coord.Tenant) (coord.StoredSizes, error) {
	if err := c.InFlight.Begin(); err != nil {
		return coord.StoredSizes{}, err
	}
	defer c.InFlight.End()
	v := c.View()
	spreads := make([]spread, len(tenants))
	keyspaces := map[*Peer][]string{}
	for i := range tenants {
		spreads[i] = v.spreadOf(&tenants[i])
		for _, p := range spreads[i].holders {
			keyspaces[p] = append(keyspaces[p], tenants[i].Keyspace)
		}
	}

	// One tenant whose replicas are silent must not hold up the others.
	enough := func(responded []*Peer) bool {
		return slices.ContainsFunc(spreads, func(s spread) bool { return s.measurable(responded) })
	}
	asked := slices.DeleteFunc(slices.Clone(v.Members), func(p *Peer) bool { return keyspaces[p] == nil })
	responses, errs := AskEnough(ctx, asked, enough, protocol.RequestStragglerWait,
		func(ctx context.Context, p *Peer) ([]coord.Usage, error) {
			return Ask(ctx, v, p, coord.SizesRequest{Keyspaces: keyspaces[p]})
		})
	failed := &coord.QuorumError{Phase: "measure tenants", Level: coord.Quorum, Need: (len(asked) + 1) / 2}
	unread := map[*Peer][]coord.Usage{}
	for n, p := range asked {
		if errs[n] != nil {
			failed.Add(p.Node.ID, errs[n])
		} else {
			failed.Have++
			unread[p] = responses[n]
		}
	}
	responded := slices.Collect(maps.Keys(unread))
	if len(tenants) > 0 && !enough(responded) {
		return coord.StoredSizes{}, failed
	}

	sizes := coord.StoredSizes{Usage: slices.Repeat([]coord.Usage{{Live: -1}}, len(tenants))}
	settled := topology.SettledSince(&v.Topology)
	reported := map[*Peer]coord.Usage{}
	for i, s := range spreads {
		clear(reported)
		for _, p := range s.holders {
			if rest := unread[p]; len(rest) > 0 {
				reported[p] = rest[0]
				unread[p] = rest[1:]
			}
		}
		if !s.measurable(responded) {
			continue
		}
		responses := slices.Collect(maps.Values(reported))
		var remembered coord.Usage
		// A few large values or tags spread unevenly, so other nodes say little about a silent one.
		if everyHolderHasAll := s.factor >= len(s.holders); !everyHolderHasAll {
			remembered = c.lastSizes.exchange(&tenants[i], settled, s.holders, reported)
		}
		sizes.Usage[i] = s.estimate(responses, remembered)
	}
	return sizes, nil
}

// spread says how the copies of a tenant's keys are expected to be divided among the nodes.
type spread struct {
	factor  int // factor is the replication factor.
	holders []*Peer
	weights map[*Peer]uint64 // weights counts each holder's tokens in the tenant's partition. Nil means equal shares.
}

func (v *View) spreadOf(t *coord.Tenant) spread {
	placement, members := v.Ring, v.Members
	if v.Topology.CountsByNextRing() {
		placement, members = v.future()
	}
	span, onePartition := t.Span("")
	if !onePartition || len(members) == 0 {
		return spread{factor: t.ReplicationFactor, holders: members}
	}

	// Within a partition, keys spread evenly over the tokens.
	s := spread{factor: t.ReplicationFactor, weights: map[*Peer]uint64{}}
	for _, piece := range placement.Pieces(span) {
		replicas := Pick(members, placement.Replicas(nil, piece.First, t.ReplicationFactor))
		s.holders = Union(s.holders, replicas)
		for _, p := range replicas {
			s.weights[p] += uint64(piece.Last-piece.First) + 1
		}
	}
	return s
}

// weight returns the share of some members, relative to that of all holders.
func (s spread) weight(members []*Peer) (sum uint64) {
	if s.weights == nil {
		return uint64(len(members))
	}
	for _, p := range members {
		sum += s.weights[p]
	}
	return sum
}

// measurable reports whether some members hold at least half of the copies.
func (s spread) measurable(members []*Peer) bool {
	return len(members) > 0 && 2*s.weight(members) >= s.weight(s.holders)
}

// estimate returns the size of one copy of the tenant, from the responses of some holders, and from the sum of the
// remembered sizes of the others. A silent holder without a remembered size counts only for what the responses prove,
// because a guess could fill the quota of a tenant that has room.
func (s spread) estimate(responses []coord.Usage, remembered coord.Usage) (u coord.Usage) {
	silent := len(s.holders) - len(responses)
	for part, size := range partsOf(&u) {
		var sum, largest int64
		for i := range responses {
			reported := *partsOf(&responses[i])[part]
			sum += reported
			largest = max(largest, reported)
		}

		estimate := float64(sum+*partsOf(&remembered)[part]) / float64(s.factor)
		if silent > 0 {
			estimate = max(estimate, float64(largest)) // No node has more than one copy.
		}
		// Each key has this many copies in the responses, so deletions show although a remembered size is fixed.
		if copies := s.factor - silent; copies > 0 {
			estimate = min(estimate, float64(sum)/float64(copies))
		}
		*size = int64(math.Round(estimate))
	}
	return u
}

func partsOf(u *coord.Usage) [7]*int64 {
	return [...]*int64{
		&u.Live, &u.LeasesAndReceipts, &u.Tombstones, &u.Transient, &u.Leases, &u.EndedLeases, &u.Stamped,
	}
}

// lastSizesTTL is how long the sizes of a tenant are kept after its last measurement.
const lastSizesTTL = time.Hour

// lastSizes remembers what each node has last reported of the tenants that are being measured.
// The zero value is ready, and safe for concurrent use.
type lastSizes struct {
	mu      sync.Mutex
	tenants map[string]nodeSizes
	swept   time.Time // swept is when the expired entries were last removed.
}

// nodeSizes has the sizes of one keyspace by node id. It omits the nodes that hold nothing, which may be most.
type nodeSizes struct {
	keyspace string
	settled  time.Time // settled is when the last migration before the measurement ended.
	measured time.Time
	sizes    map[string]coord.Usage
}

func (s nodeSizes) expired() bool { return time.Since(s.measured) > lastSizesTTL }

// exchange remembers the reported sizes of a tenant, and returns the sum of the last known sizes of the other holders.
// settled is when the last migration ended.
func (l *lastSizes) exchange(
	t *coord.Tenant, settled time.Time, holders []*Peer, reported map[*Peer]coord.Usage,
) (others coord.Usage) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.swept) > lastSizesTTL {
		maps.DeleteFunc(l.tenants, func(_ string, s nodeSizes) bool { return s.expired() })
		l.swept = time.Now()
	}

	// A size from before a migration includes keys that other nodes report now.
	last := l.tenants[t.ID]
	if last.keyspace != t.Keyspace || !last.settled.Equal(settled) || last.expired() {
		last = nodeSizes{}
	}
	next := nodeSizes{keyspace: t.Keyspace, settled: settled, measured: time.Now(), sizes: map[string]coord.Usage{}}
	for _, p := range holders {
		size, responded := reported[p]
		if !responded {
			size = last.sizes[p.Node.ID]
			others.Add(size, 1)
		}
		if size != (coord.Usage{}) {
			next.sizes[p.Node.ID] = size
		}
	}

	if l.tenants == nil {
		l.tenants = map[string]nodeSizes{}
	}
	l.tenants[t.ID] = next
	return others
}
