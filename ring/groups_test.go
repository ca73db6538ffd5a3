package ring

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// grouped returns the nodes storage-1 and so on, of which three in a row form a group.
func grouped(count, virtualNodes int) (nodes []Node) {
	for i := range count {
		n := named(fmt.Sprint("storage-", i+1), virtualNodes)
		n.Group = fmt.Sprint("group-", i/3+1)
		nodes = append(nodes, n)
	}
	return nodes
}

func replicaIDs(r *Ring, token Token, rf int) (ids []string) {
	for _, i := range r.Replicas(nil, token, rf) {
		ids = append(ids, r.Nodes()[i].ID)
	}
	return ids
}

// shares returns the share of the ring of which each node is a replica.
func shares(r *Ring, rf int) []float64 {
	held := make([]float64, r.Len())
	for _, span := range Ranges(r, rf, r, rf) {
		for _, node := range span.Old {
			held[node] += span.Share()
		}
	}
	return held
}

// The ring below was computed without this package. Each line has a group's token, and its members with their ranks:
// digits 9 to 16 of the SHA-256 of "storage-1-vnode-0" and so on. A change here moves the data of clusters.
//
//	53637913cbf0a572 group-1: storage-1 459bdccd, storage-2 6a2ad19e, storage-3 c3cdeaf7
//	c27402aa5f28530c group-2: storage-4 8d97fa7c
//	c2dedfa9021c21a8 group-2: storage-4 c83de771
//	ef852ef23e802ce3 group-1: storage-3 1530d011, storage-1 2e24f475, storage-2 31e618c3
func TestGroupPlacementGolden(t *testing.T) {
	r := mustNew(t, grouped(4, 2)...)
	for _, test := range []struct {
		token Token
		rf    int
		want  string
	}{
		{0x53637913cbf0a572, 3, "storage-1 storage-2 storage-3"},
		{0xc27402aa5f28530c, 3, "storage-4 storage-3 storage-1"},
		{0xc2dedfa9021c21a8, 3, "storage-4 storage-3 storage-1"},
		{0xef852ef23e802ce3, 3, "storage-3 storage-1 storage-2"},
		{0xef852ef23e802ce4, 1, "storage-1"},
		{0x53637913cbf0a573, 4, "storage-4 storage-3 storage-1 storage-2"},
	} {
		if got := strings.Join(replicaIDs(r, test.token, test.rf), " "); got != test.want {
			t.Errorf("%016x with RF %d: %q, want %q", uint64(test.token), test.rf, got, test.want)
		}
	}
}

func TestFullGroupsHoldAllReplicasOfTheirKeys(t *testing.T) {
	for _, zones := range [][3]string{{}, {"a", "b", "c"}} {
		nodes := grouped(12, DefaultVirtualNodes)
		for i := range nodes {
			nodes[i].Zone = zones[i%3]
		}
		r := mustNew(t, nodes...)
		for _, span := range Ranges(r, 3, r, 3) {
			inOther := func(node uint32) bool { return r.Nodes()[node].Group != r.Nodes()[span.Old[0]].Group }
			if slices.ContainsFunc(span.Old, inOther) {
				t.Fatalf("with zones %q, %v has the replicas %v", zones, span.Span, replicaIDs(r, span.Last, 3))
			}
		}
	}
}

// The order within a group differs by token, so no member is always the first replica, or always the last.
func TestNoMemberHoldsMuchMoreThanItsShare(t *testing.T) {
	for _, test := range []struct {
		nodes, rf int
		most      float64 // over the mean
	}{
		{3, 1, 1.3}, {3, 2, 1.2}, {4, 3, 1.2}, {7, 3, 1.2}, {8, 3, 1.25}, {12, 3, 1.15}, {12, 5, 1.15}, {99, 3, 1.25},
	} {
		r := mustNew(t, grouped(test.nodes, DefaultVirtualNodes)...)
		mean := float64(test.rf) / float64(test.nodes)
		if most := slices.Max(shares(r, test.rf)) / mean; most > test.most {
			t.Errorf("of %d nodes with RF %d, one has %.2f times the mean", test.nodes, test.rf, most)
		}
	}
}

func TestOnlyAJoiningNodeGainsRanges(t *testing.T) {
	for count := 1; count < 10; count++ {
		nodes := grouped(count+1, 20)
		for i := range nodes {
			nodes[i].VirtualNodes += 7 * (i % 4)
		}
		before := mustNew(t, nodes[:count]...)
		after := mustNew(t, nodes...)
		for rf := 1; rf <= 5; rf++ {
			for _, span := range Ranges(before, rf, after, rf) {
				allowed := append(replicaIDs(before, span.Last, rf), nodes[count].ID)
				for _, id := range replicaIDs(after, span.Last, rf) {
					if !slices.Contains(allowed, id) {
						t.Fatalf("when %s joins, %s gains %v with RF %d", nodes[count].ID, id, span.Span, rf)
					}
				}
			}
		}
	}
}
