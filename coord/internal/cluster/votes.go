package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/ring"
)

// Votes predicts which operations succeed, by the placement and the quorum rules that the operations use.
type Votes struct {
	view   *View
	states map[string]*coord.NodeState
}

// Votes returns a predictor of which reads and writes reach their quorums while the nodes have the given states.
func (v *View) Votes(states []coord.NodeState) Votes {
	votes := Votes{v, make(map[string]*coord.NodeState, len(states))}
	for i := range states {
		votes.states[states[i].ID] = &states[i]
	}
	return votes
}

var (
	errDamaged    = fmt.Errorf("%w: its tables are damaged at this key", coord.ErrCorrupt)
	errRebuilding = errors.New("it is being rebuilt or removed, and has no vote for this key")
)

// Fault returns why a peer has no vote for a token in reads and in writes. A nil error means that the peer votes.
func (s Votes) Fault(p *Peer, token ring.Token) (reads, writes error) {
	reads, writes = s.failure(p, token)
	if reads == nil && topology.LostAt(s.view.Migration, p.Node.ID, token) {
		return errRebuilding, errRebuilding
	}
	return reads, writes
}

// failure returns why a peer cannot serve reads and writes of a token. Unlike Fault, failure ignores that the peer's
// data may be being rebuilt, which Placement takes into account.
func (s Votes) failure(p *Peer, token ring.Token) (reads, writes error) {
	state := s.states[p.Node.ID]
	if state == nil {
		return nil, nil // A node without a known state has only just joined, and counts as healthy.
	}
	reads = state.Unavailable
	if reads == nil && slices.ContainsFunc(p.Damaged(), func(span ring.Span) bool { return span.Contains(token) }) {
		reads = errDamaged
	}
	return reads, cmp.Or(reads, state.RejectsWrites())
}

// Meet reports whether reads and writes of a token can meet a level.
func (s Votes) Meet(keyspace string, token ring.Token, rf int, level coord.Level) (reads, writes bool) {
	var p Placement
	s.view.Place(&p, keyspace, token, rf)
	var readers, writers protocol.Set
	for i, peer := range p.Peers() {
		read, write := s.failure(peer, token)
		if read == nil {
			readers = readers.With(i)
		}
		if write == nil {
			writers = writers.With(i)
		}
	}
	sets := p.Sets(p.Peers())
	return protocol.Meets(sets, level, readers), protocol.Meets(sets, level, writers)
}

// Outages returns the replication factors for which some keys cannot meet a level, or listings fail.
func (s Votes) Outages(factors []int, level coord.Level) (outages []coord.Outage) {
	v := s.view
	healthy := v.Migration == nil
	for _, n := range s.states {
		healthy = healthy && n.Unavailable == nil && n.DamagedShare == 0 && n.RejectsWrites() == nil
	}
	for _, rf := range factors {
		if healthy && rf <= v.Ring.Len() {
			continue
		}
		keyspace := ""
		next := rf
		if m := v.Migration; m != nil && m.Kind == coord.MigrationResize && m.From == rf {
			keyspace = m.Keyspace
			next = m.To
		}
		outage := coord.Outage{Factor: rf, Level: level, Listings: !v.HasQuorums(rf, s.scannable())}
		first := ring.Token(0)
		for _, last := range v.borders(rf, next) {
			share := ring.Span{First: first, Last: last}.Share()
			reads, writes := s.Meet(keyspace, last, rf, level)
			if !reads {
				outage.Reads += share
			}
			if !writes {
				outage.Writes += share
			}
			first = last + 1
		}
		if outage.Writes > 0 || outage.Listings {
			outages = append(outages, outage)
		}
	}
	return outages
}

// scannable returns the nodes that would respond to a listing.
func (s Votes) scannable() (peers []*Peer) {
	for _, p := range s.view.Peers {
		if state := s.states[p.Node.ID]; state == nil || state.Unavailable == nil {
			peers = append(peers, p)
		}
	}
	return peers
}

// NotePartitions adds to an outage what it means for the tenants with partitions.
func (s Votes) NotePartitions(o *coord.Outage, records []coord.TenantRecord) {
	borders := s.view.borders(o.Factor, o.Factor)
	for _, record := range records {
		if record.ReplicationFactor != o.Factor || record.PartitionBy == ring.ByKey {
			continue
		}
		o.Partitioned = true
		tenant := record.Tenant()
		if span, single := tenant.Span(""); single && !s.writable(&tenant, span, o.Level, borders) {
			o.Tenants = append(o.Tenants, tenant.ID)
		}
	}
	slices.Sort(o.Tenants)
}

// writable reports whether writes meet a level in each replica set of a partition.
func (s Votes) writable(t *coord.Tenant, span ring.Span, level coord.Level, borders []ring.Token) bool {
	from, _ := slices.BinarySearch(borders, span.First)
	to, _ := slices.BinarySearch(borders, span.Last) // The last border is the last token of the ring.
	return !slices.ContainsFunc(borders[from:to+1], func(last ring.Token) bool {
		_, writes := s.Meet(t.Keyspace, last, t.ReplicationFactor, level)
		return !writes
	})
}

// borders divides the ring into spans whose tokens have the same usable replicas, and returns each span's last token.
func (v *View) borders(rf, nextRF int) (lasts []ring.Token) {
	for _, r := range ring.Ranges(v.Ring, rf, cmp.Or(v.Next, v.Ring), nextRF) {
		lasts = append(lasts, r.Last)
	}
	for id, p := range v.Peers {
		damaged := p.Damaged()
		if v.Migration != nil {
			damaged = slices.Concat(damaged, v.Migration.Damaged[id])
		}
		for _, span := range damaged {
			lasts = append(lasts, span.First-1, span.Last)
		}
	}
	slices.Sort(lasts)
	return slices.Compact(lasts)
}

// MetadataLost returns an ErrDiverged if registered nodes hold the data of another cluster, and no node is known
// to hold data of this cluster. That the metadata store lacks a tenant then proves nothing.
func (v *View) MetadataLost() (err error) {
	for _, n := range v.Topology.Nodes {
		switch who := v.Peers[n.ID].described.Load(); {
		case who == nil || who.Cluster == "":
		case who.Cluster == v.Topology.Cluster:
			return nil
		default:
			err = fmt.Errorf(
				"%w, which hold another cluster; if the store was lost, an operator must run: coordinator recover",
				coord.ErrDiverged)
		}
	}
	return err
}

// CheckNodes returns an ErrNoQuorum if no storage node is registered. A lost metadata store looks like such a new
// cluster, so the store's lack of a tenant proves nothing.
func (v *View) CheckNodes() error {
	if len(v.Topology.Nodes) > 0 {
		return nil
	}
	return fmt.Errorf(
		"%w: no storage node is registered; start one, or if the metadata store was lost, run: coordinator recover",
		coord.ErrNoQuorum)
}
