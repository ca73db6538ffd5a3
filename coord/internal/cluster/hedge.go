package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

const (
	// mediumPage is the number of keys from which sparing a node's work is worth the risk of a second round trip.
	mediumPage = 100
	// largePage is the number of keys from which the majority gets more time before the other nodes are asked.
	largePage = 256
)

// errSpared is the result of a node whose scan was not needed.
var errSpared = errors.New("not asked, because a majority agrees")

// scanFunc asks one node for a page.
type scanFunc func(context.Context, *Peer) (coord.ScanPage, error)

// hedge holds back the scans of a minority, if every node has every key of the scan. If the nodes of a majority
// send the same versions, those versions are committed, and further pages would change nothing that was acknowledged at
// quorum. The minority is asked after a difference, a failure, or a delay.
type hedge struct {
	scan     scanFunc
	majority []*Peer
	delay    time.Duration
	decided  chan struct{} // decided is closed once the majority agrees, or cannot agree any more.

	mu      sync.Mutex
	page    coord.ScanPage
	agreed  int // agreed counts the nodes that have sent page.
	differs bool
}

// sparing wraps the scans of one page in a hedge, if all nodes are healthy replicas of every key.
func (s *MemberScan) sparing(req *coord.ListRequest, scan scanFunc) scanFunc {
	troubled := func(p *Peer) bool { return p.Unavailable() != nil || p.Behind.Load() || p.queries.Waited() > 0 }
	if !s.FullyReplicated() || slices.ContainsFunc(s.Nodes, troubled) {
		return scan
	}

	ranked := s.ranked(req)
	h := &hedge{
		scan: scan, majority: ranked[:coord.Majority(len(ranked))],
		delay: s.SilentAfter / 8, decided: make(chan struct{}),
	}
	if req.Limit >= largePage {
		h.delay = s.SilentAfter / 2
	}
	return h.ask
}

// ranked returns the nodes of a fully replicated scan, in the order in which a page prefers them.
func (s *MemberScan) ranked(req *coord.ListRequest) []*Peer {
	// Listings are spread over the nodes by their range, as reads are by their key.
	spread := ring.Partitioner{Tenant: req.Keyspace}.Token(req.Prefix + req.Start)
	if s.scope.span != ring.Everything() {
		spread = s.scope.span.First
	}
	peers := s.View.Natural(spread, s.scope.rf)
	rankSources(peers)
	return peers
}

func (h *hedge) ask(ctx context.Context, p *Peer) (coord.ScanPage, error) {
	if slices.Contains(h.majority, p) {
		page, err := h.scan(ctx, p)
		h.count(page, err)
		return page, err
	}
	select {
	case <-h.decided:
		if !h.differs {
			return coord.ScanPage{}, errSpared
		}
	case <-time.After(h.delay):
	case <-ctx.Done():
	}
	return h.scan(ctx, p)
}

// count compares the response of a node of the majority with the earlier ones.
func (h *hedge) count(page coord.ScanPage, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.differs {
		return
	}
	h.differs = err != nil || (h.agreed > 0 && !slices.EqualFunc(page.Items, h.page.Items, sameVersion))
	h.page = page
	h.agreed++
	if h.differs || h.agreed == len(h.majority) {
		close(h.decided)
	}
}

func sameVersion(a, b coord.ScanItem) bool {
	return a.Position.Key == b.Position.Key && a.Head.Compare(&b.Head) == 0
}
