package cluster

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// If every node has every key of a scan, a page asks only a majority. If those send the same versions, the versions are
// committed, and further responses would change nothing that was acknowledged at quorum. The other nodes are asked
// after a difference, a failure, or a delay: a hedged request (Dean and Barroso, "The Tail at Scale", 2013).

// largePage is the number of keys from which the majority gets more time before the other nodes are asked.
const largePage = 256

// errSpared is the result of a node whose scan was not needed.
var errSpared = errors.New("not asked, because a majority agrees")

// scanFunc asks one node for a page.
type scanFunc func(context.Context, *Peer) (coord.ScanPage, error)

// ranked returns the nodes of a brief and fully replicated scan, in the order in which a page prefers them.
// The result is nil for any other scan.
func (s *MemberScan) ranked(req *coord.ListRequest) []*Peer {
	if !req.Brief || !s.FullyReplicated() {
		return nil
	}

	// Listings are spread over the nodes by their range, as reads are by their key.
	spread := s.scope.span.First
	if s.scope.span == ring.Everything() {
		spread = ring.Partitioner{Tenant: req.Keyspace}.Token(req.Prefix + req.Start)
	}
	peers := s.View.Natural(spread, s.scope.rf)
	rankSources(peers)
	return peers
}

// majority returns the nodes to ask first, given the result of ranked, or nil if all must be asked at once.
func (s *MemberScan) majority(ranked []*Peer) []*Peer {
	troubled := func(p *Peer) bool { return p.Unavailable() != nil || p.Behind.Load() || p.queries.Waited() > 0 }
	if ranked == nil || s.claims || slices.ContainsFunc(s.Nodes, troubled) {
		return nil
	}
	return ranked[:coord.Majority(len(ranked))]
}

// askNodes is AskEnough for one page, but spares the nodes outside of a majority that agrees. majority may be nil.
func (s *MemberScan) askNodes(
	ctx context.Context, majority []*Peer, limit int, enough Enough, scan scanFunc,
) ([]coord.ScanPage, []error) {
	q := newInquiry(ctx, s.Nodes, scan)
	defer q.cancel()
	for i, p := range s.Nodes {
		q.errs[i] = errSpared
		if slices.Contains(majority, p) {
			q.start(i)
		}
	}
	if majority != nil && awaitAgreement(q, len(majority), s.hedgeDelay(ctx, majority, limit)) {
		return q.responses, q.errs
	}

	for i, p := range s.Nodes {
		if !slices.Contains(majority, p) {
			q.start(i)
		}
	}
	q.awaitEnough(enough, s.SilentAfter)
	return q.responses, q.errs
}

// hedgeDelay returns how long a page of at most limit keys waits for its majority alone.
func (s *MemberScan) hedgeDelay(ctx context.Context, majority []*Peer, limit int) time.Duration {
	least := s.SilentAfter / 8
	if limit >= largePage {
		least = s.SilentAfter / 2
	}

	// If even the fastest node is slow, the cause is load, and asking more nodes would add to that.
	usual := majority[0].pages.Waited()
	for _, p := range majority[1:] {
		usual = min(usual, p.pages.Waited())
	}
	delay := 2 * usual
	if deadline, ok := ctx.Deadline(); ok && delay > least {
		delay = min(delay, time.Until(deadline)/2) // The other nodes need time too.
	}
	return max(delay, least)
}

// awaitAgreement reports whether the n nodes that an inquiry has asked all send the same versions within a delay.
// It returns as soon as one of them fails or differs.
func awaitAgreement(q *inquiry[coord.ScanPage], n int, delay time.Duration) bool {
	if len(q.pending) < n {
		return false // A node has just become unavailable.
	}
	late := time.NewTimer(delay)
	defer late.Stop()

	var first *coord.ScanPage
	for range n {
		var i int
		select {
		case i = <-q.finished:
		case <-late.C:
			return false
		}

		q.record(i)
		if q.errs[i] != nil || (first != nil && !sameVersions(first.Items, q.responses[i].Items)) {
			return false
		}
		first = &q.responses[i]
	}
	return true
}

// sameVersions reports whether two pages have the same keys in the same versions.
func sameVersions(a, b []coord.ScanItem) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range a {
		if a[i].Position.Key != b[i].Position.Key || a[i].Head.Compare(&b[i].Head) != 0 {
			return false
		}
	}
	return true
}
