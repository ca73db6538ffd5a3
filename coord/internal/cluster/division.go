package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// division is a coord.Division with the replicas of each part.
type division struct {
	*coord.Division
	sets []replicaSet
}

// divisionOf returns the division for a tenant.
func (v *View) divisionOf(t *coord.Tenant) *division {
	scope := v.scopeOf(t.Keyspace, t.ReplicationFactor, ring.Everything())
	factors := [2]int{scope.rf, scope.nextRF}
	d, known := v.divisions.Load(factors)
	if !known {
		d, _ = v.divisions.LoadOrStore(factors, v.divide(scope))
	}
	return d.(*division)
}

func (v *View) divide(scope scanScope) *division {
	next, _ := v.future()
	tokens := slices.AppendSeq(slices.Collect(scope.parts(v.Ring)), scope.parts(next))
	tokens = append(tokens, 0)
	slices.Sort(tokens)

	var d division
	var starts []ring.Token
	var parts []coord.Part
	byName := map[string]coord.Part{}
	for _, token := range slices.Compact(tokens) {
		set := v.replicaSetAt(scope, token)
		name := set.current.name() + set.future.name()
		part, known := byName[name]
		if !known {
			part = coord.Part(len(d.sets))
			byName[name] = part
			d.sets = append(d.sets, set)
		}
		if len(parts) == 0 || parts[len(parts)-1] != part {
			starts = append(starts, token)
			parts = append(parts, part)
		}
	}
	d.Division = coord.NewDivision(starts, parts)
	return &d
}

// name is the same for equal quorums.
func (q *scanQuorum) name() string {
	ids := make([]string, len(q.voters))
	for i, p := range q.voters {
		ids[i] = p.Node.ID
	}
	slices.Sort(ids)
	return fmt.Sprintf("%d%q", q.need, ids)
}

// partsOf returns the sorted parts with the keys of a request.
func (d *division) partsOf(req *PanelRequest) []coord.Part {
	if len(d.sets) == 1 {
		return d.Parts
	}
	needed := make([]bool, len(d.sets))
	for _, span := range req.Spans {
		for _, part := range d.Parts[d.StretchOf(span.First) : d.StretchOf(span.Last)+1] {
			needed[part] = true
		}
	}
	for _, key := range req.Keys {
		needed[d.PartOf(key.Token)] = true
	}

	var parts []coord.Part
	for part := range needed {
		if needed[part] {
			parts = append(parts, coord.Part(part))
		}
	}
	return parts
}

// replicaSet has the quorums that a reading of some keys needs. future is zero unless the keys move.
type replicaSet struct{ current, future scanQuorum }

func (v *View) replicaSetAt(scope scanScope, token ring.Token) replicaSet {
	current := v.Natural(token, scope.rf)
	set := replicaSet{current: v.currentQuorum(scope, current)}
	set.current.need = max(set.current.need, 1)
	if scope.nextRF == 0 {
		return set
	}

	// The future replicas lack keys until the copy is complete. A reading can do without them if the migration will
	// meet its quorum afterwards, and so copy what it has shown, and end its epoch (see package rebalance). It may not
	// if an operator has accepted a loss, or if a minority stands for a node that is damaged elsewhere.
	m := v.Migration
	isMinority := set.current.need < majorityOf(current, scope.rf).need
	if m.Copied || m.AcceptLoss || (isMinority && m.Damaged != nil) {
		next, members := v.future()
		set.future = majorityOf(Pick(members, next.Replicas(nil, token, scope.nextRF)), scope.nextRF)
	}
	return set
}

// unmet returns a quorum for which some nodes are too few, or nil.
func (s *replicaSet) unmet(nodes []*Peer) *scanQuorum {
	for _, q := range [...]*scanQuorum{&s.current, &s.future} {
		if Common(q.voters, nodes) < q.need {
			return q
		}
	}
	return nil
}

// choose appends the best of some ranked nodes that meet the quorums, the executor first. It returns nil if it cannot.
func (s *replicaSet) choose(chosen, ranked []*Peer, unfit map[*Peer]error) []*Peer {
	isCurrent := Among(s.current.voters)
	staysCurrent := func(p *Peer) bool { return isCurrent(p) && slices.Contains(s.future.voters, p) }
	// A node that counts for both quorums spares the reading another, which may still lack keys.
	executor := slices.IndexFunc(ranked, func(p *Peer) bool { return staysCurrent(p) && unfit[p] == nil })
	if executor < 0 {
		executor = slices.IndexFunc(ranked, func(p *Peer) bool { return isCurrent(p) && unfit[p] == nil })
	}
	if executor < 0 {
		return nil
	}
	chosen = append(chosen, ranked[executor])

	fill := func(q *scanQuorum, counts func(*Peer) bool) {
		for _, p := range ranked {
			if Common(q.voters, chosen) < q.need && counts(p) && !slices.Contains(chosen, p) {
				chosen = append(chosen, p)
			}
		}
	}
	fill(&s.current, staysCurrent)
	fill(&s.current, isCurrent)
	fill(&s.future, staysCurrent)
	fill(&s.future, Among(s.future.voters))
	if s.unmet(chosen) != nil {
		return nil
	}
	return chosen
}

// failure returns why the healthy nodes cannot serve a request.
func (s *replicaSet) failure(req *PanelRequest, healthy []*Peer) error {
	building := slices.DeleteFunc(slices.Concat(s.current.voters, s.future.voters), func(p *Peer) bool {
		return !errors.Is(cmp.Or(req.Failed[p], req.Unfit[p]), coord.ErrIndexIncomplete)
	})
	if len(building) > 0 && s.unmet(Union(building, healthy)) == nil {
		return coord.ErrIndexIncomplete
	}

	unmet := s.unmet(healthy)
	q := cmp.Or(unmet, &s.current)
	errs := make([]error, len(q.voters))
	for i, p := range q.voters {
		errs[i] = cmp.Or(req.Failed[p], p.Unavailable())
		if errs[i] == nil && unmet == nil {
			errs[i] = req.Unfit[p]
		}
	}
	return quorumError("list keys", q.voters, q.need, q.voters, errs)
}
