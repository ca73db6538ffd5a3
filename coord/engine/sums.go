package engine

import (
	"context"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
)

// sums yields the index of each stretch, and its checksums from every replica that answers.
// With many tenants they do not fit into one answer, so they are fetched in parts.
func (p *comparison) sums(ctx context.Context, stretches []stretch, keyspace string) iter.Seq2[int, map[*peer]coord.SpanChecksums] {
	return func(yield func(int, map[*peer]coord.SpanChecksums) bool) {
		failed := map[*peer]bool{}
		for done, window := 0, repairBatch; done < len(stretches); {
			part := p.firstSums(ctx, stretches[done:min(done+window, len(stretches))], keyspace, failed)
			for _, answered := range part {
				if !yield(done, answered) {
					return
				}
				done++
			}
			window = min(2*len(part), repairBatch)
		}
	}
}

// firstSums fetches checksums with one request to each replica. It returns those of the first
// stretches, at least one, up to where the shortest answer ends: checksums from different
// times would differ. It leaves out failed replicas, and adds those that fail.
func (p *comparison) firstSums(ctx context.Context, stretches []stretch, keyspace string, failed map[*peer]bool) []map[*peer]coord.SpanChecksums {
	sums, held := make([]map[*peer]coord.SpanChecksums, len(stretches)), map[*peer][]int{}
	for i := range stretches {
		sums[i] = map[*peer]coord.SpanChecksums{}
		for _, replica := range stretches[i].replicas {
			if !failed[replica] {
				held[replica] = append(held[replica], i)
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, migrationTimeout)
	defer cancel()
	replicas := slices.Collect(maps.Keys(held))
	answers, errs := askEach(replicas, func(replica *peer) ([]coord.SpanChecksums, error) {
		req := coord.ChecksumRequest{Epoch: p.v.topology.Epoch, Keyspace: keyspace}
		for _, i := range held[replica] {
			req.Spans = append(req.Spans, stretches[i].Span)
		}
		return replica.replica.Checksums(ctx, req)
	})
	end := len(stretches)
	for r, replica := range replicas {
		if errs[r] != nil || len(answers[r]) == 0 {
			failed[replica], p.silent[replica] = true, true
			continue
		}
		for n, i := range held[replica] {
			if n == len(answers[r]) {
				end = min(end, i)
				break
			}
			sums[i][replica] = answers[r][n]
		}
	}
	return sums[:end]
}

func keyspacesOf(answered map[*peer]coord.SpanChecksums) (keyspaces []string) {
	for _, sums := range answered {
		for _, s := range sums {
			keyspaces = append(keyspaces, s.Keyspace)
		}
	}
	slices.Sort(keyspaces)
	return slices.Compact(keyspaces)
}

// compareSums reports whether the replicas that answered hold the same keys
// and versions of a keyspace. Keys is the greatest number of keys that one of
// them holds.
func compareSums(answered map[*peer]coord.SpanChecksums, replicas []*peer, keyspace string) (keys int64, equal bool) {
	equal = true
	var seen *coord.KeyspaceChecksum
	for _, p := range replicas {
		sums, ok := answered[p]
		if !ok {
			continue
		}
		mine := coord.KeyspaceChecksum{Keyspace: keyspace}
		if at, found := slices.BinarySearchFunc(sums, keyspace, byKeyspace); found {
			mine = sums[at]
		}
		keys = max(keys, mine.Keys)
		if seen != nil && *seen != mine {
			equal = false
		}
		seen = &mine
	}
	return keys, equal
}

func byKeyspace(s coord.KeyspaceChecksum, keyspace string) int {
	return strings.Compare(s.Keyspace, keyspace)
}
