package repair

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ring"
)

const (
	// minStep is the least number of suspects that are compared between two comparisons of checksums.
	minStep = 4
	// The journals of a span may name spareLookups keys in vain, and one more for each keysPerSpareLookup keys.
	spareLookups       = 16
	keysPerSpareLookup = 256
)

// repairRange repairs a tenant's range whose checksums differ, and which has the given number of keys.
// It tries the keys that the replicas' journals suggest, and narrows the range if the checksums still differ then.
func (p *comparison) repairRange(ctx context.Context, s cluster.ReplicaRange, t *coord.Tenant, keys int64) error {
	if keys <= 2*minStep || s.Last-s.First < splitInto {
		return p.narrow(ctx, s, t, keys) // The journals could save next to nothing.
	}
	if p.agree(ctx, s, t) {
		return nil // The difference was a write in flight.
	}

	req := p.scanOf(s, t)
	req.Journal = true
	req.Limit = coord.MaxScanPage
	// A node of release 0.3.0 lists its keys instead, and this ends its page at the first value.
	req.ValueBytes = 1
	journals, _ := cluster.ScanAll(ctx, s.Replicas, cluster.AtLeast(1), req) // narrow deals with failures.
	missing := func(r cluster.ScanResponse) bool { return !r.Page.HasJournal }
	if len(journals) < len(s.Replicas) || slices.ContainsFunc(journals, missing) {
		return p.narrow(ctx, s, t, keys)
	}

	truncated := func(r cluster.ScanResponse) bool { return len(r.Page.Journal) == req.Limit }
	if slices.ContainsFunc(journals, truncated) {
		for _, part := range p.differing(ctx, split(s), t) {
			if err := p.repairRange(ctx, part.ReplicaRange, t, part.keys); err != nil {
				return err
			}
		}
		return nil
	}

	agreed, err := p.repairSuspects(ctx, s, t, suspectsOf(journals), spareLookups+keys/keysPerSpareLookup)
	if err != nil || agreed {
		return err
	}
	return p.narrow(ctx, s, t, keys)
}

// suspectsOf returns the tokens for which not all journals have the same version, with the latest change first.
func suspectsOf(journals []cluster.ScanResponse) []ring.Token {
	latest := map[ring.Token]coord.JournalEntry{}
	matches := map[ring.Token]int{}
	for _, journal := range journals {
		for _, e := range journal.Page.Journal {
			first, seen := latest[e.Token]
			if !seen {
				first = e
			}
			if e.Checksum == first.Checksum {
				matches[e.Token]++
			}
			first.Age = min(first.Age, e.Age)
			latest[e.Token] = first
		}
	}

	maps.DeleteFunc(matches, func(_ ring.Token, count int) bool { return count == len(journals) })
	return slices.SortedFunc(maps.Keys(matches), func(a, b ring.Token) int {
		return cmp.Or(cmp.Compare(latest[a].Age, latest[b].Age), cmp.Compare(a, b))
	})
}

// repairSuspects repairs the keys at some tokens in growing steps, and reports whether the range's checksums agree.
// A node that has restarted has an empty journal, so the suspects go on with many keys that it has never missed.
// Therefore the search ends as soon as the checksums agree, or if the useless lookups exceed the repairs by spare.
func (p *comparison) repairSuspects(
	ctx context.Context, s cluster.ReplicaRange, t *coord.Tenant, suspects []ring.Token, spare int64,
) (agreed bool, err error) {
	before := *p.progress
	req := p.scanOf(s, t)
	req.ValueBytes = cluster.ScanValueBytes

	for done := 0; done < len(suspects); {
		step := min(max(done/3, minStep), cluster.ScanPage, len(suspects)-done)
		req.Tokens = slices.Sorted(slices.Values(suspects[done : done+step]))
		done += step
		if err := p.reconcile(ctx, s, t, req); err != nil {
			return false, err
		}
		if p.agree(ctx, s, t) {
			return true, nil
		}

		repaired := p.progress.Keys - before.Keys
		useless := int64(done) - repaired
		if useless > repaired+spare || p.progress.Skipped > before.Skipped {
			break
		}
	}
	return false, nil
}
