package cluster

import (
	"context"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// Checksums yields the index of each range, and the range's checksums from every replica that responds.
// The checksums of many tenants do not fit into one response, so Checksums fetches a few ranges at a time.
// Replicas that fail are added to silent, which may be nil.
func (v *View) Checksums(
	ctx context.Context, replicaRanges []ReplicaRange, keyspace string, silent map[*Peer]bool,
) iter.Seq2[int, map[*Peer]coord.SpanChecksums] {
	return v.checksums(ctx, replicaRanges, coord.ChecksumRequest{Keyspace: keyspace}, nil, silent)
}

// RangeSizes is like Checksums, but asks for the sizes of all keyspaces, and leaves out the skipped replicas.
func (v *View) RangeSizes(
	ctx context.Context, replicaRanges []ReplicaRange, skipped map[*Peer]bool,
) iter.Seq2[int, map[*Peer]coord.SpanChecksums] {
	return v.checksums(ctx, replicaRanges, coord.ChecksumRequest{Sizes: true}, skipped, nil)
}

// checksums sends requests like query, to which it adds the epoch and the spans.
func (v *View) checksums(
	ctx context.Context, replicaRanges []ReplicaRange, query coord.ChecksumRequest, skipped, silent map[*Peer]bool,
) iter.Seq2[int, map[*Peer]coord.SpanChecksums] {
	return func(yield func(int, map[*Peer]coord.SpanChecksums) bool) {
		failed := map[*Peer]bool{}
		maps.Copy(failed, skipped)
		for done, window := 0, ChecksumBatch; done < len(replicaRanges); {
			part := v.firstChecksums(ctx, replicaRanges[done:min(done+window, len(replicaRanges))], query, failed)
			if silent != nil {
				maps.Copy(silent, failed)
			}
			for _, responded := range part {
				if !yield(done, responded) {
					return
				}
				done++
			}
			window = min(2*len(part), ChecksumBatch)
		}
	}
}

// firstChecksums sends one request to each replica, and returns the checksums of the first ranges, at least one.
// The result ends where the shortest response ends, because checksums from different times would differ.
// Replicas in failed are skipped, and replicas that fail now are added to failed.
func (v *View) firstChecksums(
	ctx context.Context, replicaRanges []ReplicaRange, query coord.ChecksumRequest, failed map[*Peer]bool,
) []map[*Peer]coord.SpanChecksums {
	checksums := make([]map[*Peer]coord.SpanChecksums, len(replicaRanges))
	held := map[*Peer][]int{}
	for i := range replicaRanges {
		checksums[i] = map[*Peer]coord.SpanChecksums{}
		for _, replica := range replicaRanges[i].Replicas {
			if !failed[replica] {
				held[replica] = append(held[replica], i)
			}
		}
	}
	ctx, cancel := context.WithTimeout(ctx, BackgroundTimeout)
	defer cancel()
	replicas := slices.Collect(maps.Keys(held))
	responses, errs := AskEnough(ctx, replicas, AtLeast(1), protocol.MaintenanceStragglerWait,
		func(ctx context.Context, replica *Peer) ([]coord.SpanChecksums, error) {
			req := query
			for _, i := range held[replica] {
				req.Spans = append(req.Spans, replicaRanges[i].Span)
			}
			return Ask(ctx, v, replica, req)
		})
	end := len(replicaRanges)
	for r, replica := range replicas {
		if errs[r] != nil || len(responses[r]) == 0 {
			failed[replica] = true
			continue
		}
		for n, i := range held[replica] {
			if n == len(responses[r]) {
				end = min(end, i)
				break
			}
			checksums[i][replica] = responses[r][n]
		}
	}
	return checksums[:end]
}

// KeyspacesOf returns the sorted keyspaces that occur in checksums.
func KeyspacesOf(responded map[*Peer]coord.SpanChecksums) (keyspaces []string) {
	for _, checksums := range responded {
		for _, s := range checksums {
			keyspaces = append(keyspaces, s.Keyspace)
		}
	}
	slices.Sort(keyspaces)
	return slices.Compact(keyspaces)
}

// CompareChecksums reports whether the replicas that responded hold the same keys and versions of a keyspace.
// The result keys is the highest key count of any of these replicas.
func CompareChecksums(
	responded map[*Peer]coord.SpanChecksums, replicas []*Peer, keyspace string,
) (keys int64, equal bool) {
	equal = true
	var seen *coord.KeyspaceChecksum
	for _, p := range replicas {
		checksums, ok := responded[p]
		if !ok {
			continue
		}
		mine := ChecksumOf(checksums, keyspace)
		keys = max(keys, mine.Keys)
		if seen != nil && *seen != mine {
			equal = false
		}
		seen = &mine
	}
	return keys, equal
}

// ChecksumOf returns the checksum of one keyspace, which may have no keys.
func ChecksumOf(checksums coord.SpanChecksums, keyspace string) coord.KeyspaceChecksum {
	if at, found := slices.BinarySearchFunc(checksums, keyspace, byKeyspace); found {
		return checksums[at]
	}
	return coord.KeyspaceChecksum{Keyspace: keyspace}
}

func byKeyspace(s coord.KeyspaceChecksum, keyspace string) int {
	return strings.Compare(s.Keyspace, keyspace)
}

// ChecksumBatch is the number of token ranges whose checksums are fetched at a time.
const ChecksumBatch = 256
