package query

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
	"github.com/pairdb/coordinator/coord/term"
)

// Indexes changes the definitions of the secondary indexes. They are a list in the topology, from which each node
// builds and drops by itself. So there is no state to agree on, and no work for a coordinator to finish.
// Indexes is safe for concurrent use.
type Indexes struct {
	Cluster        *cluster.Cluster
	IdempotencyTTL time.Duration
}

// Known returns the definitions that are in use, without I/O. The caller must not change them.
func (s Indexes) Known() []coord.Index { return s.Cluster.View().Topology.LiveIndexes() }

// Format returns how the cluster compares values, without I/O.
func (s Indexes) Format() coord.TermFormat { return s.Cluster.View().Topology.TermFormat }

// Create defines a plain index unless it exists, and returns once every coordinator knows it. The nodes may still be
// building it. Create fails with coord.ErrInvalidRequest, or like any topology change.
func (s Indexes) Create(ctx context.Context, x coord.Index) error {
	if err := term.CheckIndex(&x); err != nil {
		return err
	}
	x = x.Plain()
	x.Fields = term.CanonicalAll(x.Fields)
	return s.publish(ctx, func(t *coord.Topology) ([]coord.Index, error) {
		x.Format = t.TermFormat
		if t.FindIndex(&x) >= 0 {
			return nil, cluster.ErrRepeated
		}
		return append(slices.Clip(t.Indexes), x), checkLimits(append(slices.Clip(t.LiveIndexes()), x))
	})
}

// Delete removes a definition and any twin, or fails with coord.ErrIndexNotFound. The nodes then drop its entries.
// If x is unique, Delete removes only that flag.
func (s Indexes) Delete(ctx context.Context, x coord.Index) error {
	if err := term.CheckIndex(&x); err != nil {
		return err
	}
	x.Fields = term.CanonicalAll(x.Fields)
	return s.publish(ctx, func(t *coord.Topology) ([]coord.Index, error) {
		at := t.FindIndex(&x)
		switch {
		case at < 0:
			return nil, fmt.Errorf("%w: there is no index %s for the tenants %q; see: coordinator index list",
				coord.ErrIndexNotFound, &x, x.Tenants)
		case x.Unique && !t.Indexes[at].Unique:
			return nil, fmt.Errorf("%w: the index %s for the tenants %q is not unique; see: coordinator index list",
				coord.ErrIndexNotFound, &x, x.Tenants)
		case x.Unique:
			return withoutFlag(t.Indexes, &x), nil
		}
		return slices.DeleteFunc(slices.Clone(t.Indexes), x.Equal), nil
	})
}

// withoutFlag returns a copy of some definitions, in which an index and any twin are not unique.
func withoutFlag(all []coord.Index, x *coord.Index) []coord.Index {
	all = slices.Clone(all)
	for i := range all {
		if x.Equal(all[i]) {
			all[i] = all[i].Plain()
		}
	}
	return all
}

// replaced returns a copy of some definitions, with another one at a position.
func replaced(all []coord.Index, at int, x coord.Index) []coord.Index {
	all = slices.Clone(all)
	all[at] = x
	return all
}

// ErrFlagRemoved is the error of a declaration whose index has been deleted, or is no longer unique.
var ErrFlagRemoved = fmt.Errorf("%w: the index or its flag -unique was deleted meanwhile; declare it again",
	coord.ErrIndexNotFound)

// SetUnique sets the flag of an index, unless it is set, and returns coord.Index.FlaggedIn. Other coordinators may not
// know the flag yet. SetUnique fails with ErrFlagRemoved if there is no such index.
func (s Indexes) SetUnique(ctx context.Context, x coord.Index) (flaggedIn uint64, err error) {
	err = s.change(ctx, func(t *coord.Topology) ([]coord.Index, error) {
		at := t.FindIndex(&x)
		if at < 0 {
			return nil, ErrFlagRemoved
		}
		if t.Indexes[at].Unique {
			flaggedIn = t.Indexes[at].FlaggedIn
			return nil, cluster.ErrRepeated
		}

		if x.Format > t.TermFormat && !isUniqueIn(t.LiveIndexes(), &x) {
			return nil, ErrFlagRemoved // The twin would bring back a flag that a user has just deleted.
		}

		flaggedIn = t.Version + 1
		flagged := t.Indexes[at].Plain()
		flagged.Unique = true
		flagged.FlaggedIn = flaggedIn
		return replaced(t.Indexes, at, flagged), nil
	})
	return flaggedIn, err
}

// SetChecked stores the result of a check, or fails with ErrFlagRemoved unless the flag is still that of flaggedIn.
func (s Indexes) SetChecked(ctx context.Context, x coord.Index, flaggedIn uint64, passed bool) error {
	return s.change(ctx, func(t *coord.Topology) ([]coord.Index, error) {
		at := t.FindIndex(&x)
		if at < 0 || !t.Indexes[at].Unique || t.Indexes[at].FlaggedIn != flaggedIn {
			return nil, ErrFlagRemoved
		}
		if t.Indexes[at].Checked == passed {
			return nil, cluster.ErrUnchanged
		}
		checked := t.Indexes[at]
		checked.Checked = passed
		return replaced(t.Indexes, at, checked), nil
	})
}

// ForgetChecks precedes writes to a tenant that pass its unique indexes. A later declaration then checks all keys.
func (s Indexes) ForgetChecks(ctx context.Context, tenant string) error {
	vouches := func(x coord.Index) bool { return x.Checked && x.Tenants.Match(tenant) }
	if !slices.ContainsFunc(s.Cluster.View().Topology.Indexes, vouches) {
		return nil
	}
	return s.change(ctx, func(t *coord.Topology) ([]coord.Index, error) {
		if !slices.ContainsFunc(t.Indexes, vouches) {
			return nil, cluster.ErrUnchanged
		}
		all := slices.Clone(t.Indexes)
		for i := range all {
			all[i].Checked = all[i].Checked && !vouches(all[i])
		}
		return all, nil
	})
}

// publish is like change, but returns only once every coordinator knows the definitions.
func (s Indexes) publish(ctx context.Context, decide func(*coord.Topology) ([]coord.Index, error)) error {
	err := s.change(ctx, decide)
	if err == nil {
		s.Cluster.Tenants.AwaitCoordinators(ctx)
	}
	return err
}

// change stores other definitions. The epoch stays, because no key moves, and a new one would cost a full backup.
func (s Indexes) change(ctx context.Context, decide func(*coord.Topology) ([]coord.Index, error)) error {
	return s.Cluster.ChangeTopology(ctx, func(t *coord.Topology) (step coord.TopologyStep, err error) {
		if t.Version == 0 {
			return step, coord.ErrNotFounded
		}
		step.Next = topology.NextVersion(t)
		step.Next.Indexes, err = decide(t)
		if err == nil {
			s.noteUniqueChanges(t.Indexes, &step.Next)
		}
		return step, err
	})
}

// noteUniqueChanges records in the next topology which indexes have become unique, or are no longer.
func (s Indexes) noteUniqueChanges(before []coord.Index, next *coord.Topology) {
	for _, x := range slices.Concat(before, next.Indexes) {
		if isUniqueIn(before, &x) != isUniqueIn(next.Indexes, &x) {
			lag := s.Cluster.Tenants.PermitLife()
			next.UniqueChanges = next.UniqueChanges.With(&x, s.Cluster.Clock.Wall(), lag, s.IdempotencyTTL)
		}
	}
}

func isUniqueIn(all []coord.Index, x *coord.Index) bool {
	return slices.ContainsFunc(all, func(y coord.Index) bool { return y.Unique && x.Equal(y) })
}

// List returns the indexes that are in use, oldest first, and asks the nodes how far they are.
func (s Indexes) List(ctx context.Context) []coord.IndexState { return s.States(ctx, s.Known()...) }

// States asks the nodes how far some indexes are.
func (s Indexes) States(ctx context.Context, indexes ...coord.Index) (all []coord.IndexState) {
	v := s.Cluster.View()
	nodes := s.Cluster.Nodes(ctx, nil)
	tenants := s.Cluster.Catalog().KnownTenants()

	for _, x := range indexes {
		state := coord.IndexState{Index: x}
		var complete []*cluster.Peer
		for i := range nodes {
			onNode := nodes[i].Index(x.ID())
			state.Nodes = append(state.Nodes, onNode)
			if onNode.Complete && onNode.Unavailable == nil {
				complete = append(complete, v.Peers[onNode.Node])
			}
		}

		state.Usable = len(complete) >= coord.Majority(len(v.Members))
		for factor := range replicationFactors(tenants, x.Tenants) {
			state.Usable = state.Usable && v.HasQuorums(factor, complete)
		}
		all = append(all, state)
	}
	return all
}

func replicationFactors(tenants []coord.TenantRecord, pattern coord.TenantPattern) map[int]bool {
	factors := map[int]bool{}
	for i := range tenants {
		if pattern.Match(tenants[i].ID) {
			factors[tenants[i].ReplicationFactor] = true
		}
	}
	return factors
}

// checkLimits refuses too many definitions, in all or for one key.
func checkLimits(all []coord.Index) error {
	if len(all) > coord.MaxIndexes {
		return fmt.Errorf("%w: the cluster has %d indexes, which is the most; let tenants share one with -tenants '*'",
			coord.ErrInvalidRequest, coord.MaxIndexes)
	}
	// Patterns are nested or disjoint. So taken as an id, the narrowest of a tenant's patterns matches all of them.
	for _, narrowest := range all {
		var prefixes []string
		for _, x := range all {
			if x.Tenants.Match(string(narrowest.Tenants)) {
				prefixes = append(prefixes, x.Prefix)
			}
		}
		if overlapTooMuch(prefixes) {
			return fmt.Errorf("%w: a key of the tenants %q could be in more than %d indexes; delete one first",
				coord.ErrInvalidRequest, narrowest.Tenants, coord.MaxIndexesPerKey)
		}
	}
	return nil
}

// overlapTooMuch reports whether some key has more than coord.MaxIndexesPerKey of the prefixes.
// It tries the first part of each prefix as the key's first part.
func overlapTooMuch(prefixes []string) bool {
	if len(prefixes) <= coord.MaxIndexesPerKey {
		return false
	}
	firstPart := func(prefix string) string { return strings.SplitAfterN(prefix, "/", 2)[0] }
	tried := map[string]bool{}
	for _, prefix := range prefixes {
		part := firstPart(prefix)
		if part == "" || tried[part] {
			continue
		}
		tried[part] = true

		var rests []string
		for _, other := range prefixes {
			if own := firstPart(other); own == "*/" || strings.HasPrefix(part, own) {
				rests = append(rests, other[len(own):])
			}
		}
		if overlapTooMuch(rests) {
			return true
		}
	}
	return len(tried) == 0 // All prefixes have been matched to their ends.
}
