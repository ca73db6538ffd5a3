package metrics

import "google.golang.org/grpc/codes"

// faults are the codes of failures that the client did not cause.
var faults = []codes.Code{codes.Unavailable, codes.DeadlineExceeded, codes.Internal, codes.Unknown, codes.DataLoss}

// Snapshot holds totals since the start of the process. The console computes rates from two snapshots.
type Snapshot struct {
	// BoundsSeconds are the upper bounds of all buckets except the last.
	BoundsSeconds []float64
	Reads, Writes Latencies // Deletes and transactions count as writes.
	Failed        uint64    // Failed counts the reads and writes that failed through no fault of the client.
	Conflicts     uint64
	Repairs       uint64
	Replicas      []ReplicaTotals // Replicas is sorted by node id.
}

// Latencies counts requests by duration.
type Latencies struct {
	Buckets []uint64 // The counts are not cumulative. The last bucket is above all bounds.
}

// ReplicaTotals counts the calls to one storage node.
type ReplicaTotals struct {
	Node   string
	Errors uint64
	Latencies
}

func (l *Latencies) add(h *histogram) {
	for i := range h.buckets {
		l.Buckets[i] += h.buckets[i].Load()
	}
}

// Snapshot returns the current counts. The method is safe for concurrent use and takes no lock.
func (s *Set) Snapshot() Snapshot {
	empty := func() Latencies { return Latencies{make([]uint64, len(bounds)+1)} }
	n := Snapshot{Reads: empty(), Writes: empty(), Conflicts: s.conflicts.Get(), Repairs: s.repairs.Get()}
	for _, b := range bounds {
		n.BoundsSeconds = append(n.BoundsSeconds, b.Seconds())
	}
	for method, of := range map[string]*Latencies{
		"ReadKeyValue": &n.Reads, "WriteKeyValue": &n.Writes, "DeleteKeyValue": &n.Writes, "Transact": &n.Writes,
	} {
		m := s.methods.get(method)
		of.add(&m.took)
		for _, c := range faults {
			n.Failed += m.codes[c].Get()
		}
	}
	s.replicas.each(func(node string, r *replica) {
		t := ReplicaTotals{Node: node, Errors: r.errors.Get(), Latencies: empty()}
		for i := range r.calls {
			t.add(&r.calls[i])
		}
		n.Replicas = append(n.Replicas, t)
	})
	return n
}
