package query

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// stretchValueBytes is how many bytes of values the nodes are asked for with one stretch.
const stretchValueBytes = 512 << 10

// indexScan reads the stretches of a page from an index.
type indexScan struct {
	*page
	tenant  *coord.Tenant
	members *cluster.MemberScan

	// excess is the last page that a node has refused because it has too many opaque keys.
	excess atomic.Pointer[coord.ScanPage]
	// lockWaits counts how often the page has waited for locks, and asked the nodes again.
	lockWaits int
	// passed is a time that all clocks had passed before the nodes were asked last.
	passed time.Time
}

// mergeEntries fills a page from the entries of a plan, and may probe some others. If it is hasty, it waits for no node
// that lacks the index.
func (q *query) mergeEntries(
	ctx context.Context, v *cluster.View, tenant *coord.Tenant, plan *plan, reserve []*plan, hasty bool,
) (*page, error) {
	p := q.newPage(plan)
	entries := p.newIndexScan(v, tenant)
	entries.members.CanFallBack = hasty
	p.source = entries
	p.keepInReserve(reserve, v, tenant)
	p.reading = q.reader.Begin(ctx, entries.members, tenant, !q.seeksMisfit())
	return p, p.reading.Finish(ctx, p)
}

func (p *page) newIndexScan(v *cluster.View, tenant *coord.Tenant) *indexScan {
	s := &indexScan{page: p, tenant: tenant, members: p.Cluster.ScanForClient(p.budget.meter, v, tenant, p.Prefix)}
	id := p.plan.index.ID()
	s.members.Ask = func(ctx context.Context, peer *cluster.Peer, req coord.ListRequest) (coord.ScanPage, error) {
		entries, err := cluster.Ask(ctx, v, peer, coord.IndexRequest{ListRequest: req, Index: id, Fixed: p.plan.fixed})
		if entries.HasMarks {
			p.hasMarks.Store(true)
		}
		if entries.MoreOpaque {
			s.excess.Store(new(entries))
			return coord.ScanPage{}, errTooManyOpaque
		}
		return entries, err
	}
	s.members.Refused = func() bool { return s.excess.Load() != nil }
	p.summarizes = p.needsNoNames()
	return s
}

func (s *indexScan) rows(after, last string) coord.Rows {
	req := coord.IndexRequest{ListRequest: s.request(after, 1), Index: s.plan.index.ID(), Fixed: s.plan.fixed}
	if last == "" {
		return req.Rows(nil)
	}
	return req.Rows(&coord.Position{Key: last})
}

func (s *indexScan) next(ctx context.Context, after string, limit int) (result stretch, err error) {
	s.passed = s.Cluster.Clock.Passed()
	req := s.request(after, limit)
	if s.wantsSummary() {
		result, s.summarizes, err = s.summarize(ctx, req)
		if s.summarizes || err != nil {
			return result, err
		}
	}

	if s.needsValues() && !s.skipsValues() {
		req.ValueBytes = max(min(stretchValueBytes, s.budget.bytesLeft()/2), 1) // A node may send double.
	}
	responses, shown, err := s.askNodes(ctx, req)
	if err != nil {
		return result, err
	}
	found, end := cluster.MergeInOrder(s.order(), responses)
	if end != nil {
		result.end = end.Key
	}

	if err := s.placeOpaque(ctx, shown); err != nil {
		return result, err
	}
	result.candidates, err = s.judge(ctx, found, shown)
	return result, err
}

// request asks for the entries after a name, without their values.
func (s *indexScan) request(after string, limit int) coord.ListRequest {
	req := coord.ListRequest{
		Keyspace: s.tenant.Keyspace, Prefix: s.Prefix, Order: s.order(), Brief: true,
		Start: s.plan.names.Low, End: s.plan.names.High, Limit: limit,
	}
	if after != "" {
		req.After = &coord.Position{Keyspace: req.Keyspace, Key: after}
	}
	return req
}

// askNodes returns the pages of a quorum of every key's replicas, and the opaque keys in them.
//
// If large transactions hold many keys, it is cheaper to wait for their end and to ask again than to read each key.
func (s *indexScan) askNodes(ctx context.Context, req coord.ListRequest) ([]cluster.ScanResponse, *evidence, error) {
	for {
		responses, excess, err := s.askOnce(ctx, req)
		var locked []string
		switch {
		case err == nil:
			shown := newEvidence(s.members.View, s.tenant, s.order(), responses)
			locked = lockedKeys(s.unplaced(shown))
			if len(locked) <= maxReadsAtOnce || s.lockWaits >= optionalLockWaits {
				return responses, shown, nil
			}
		case excess == nil || !errors.Is(err, coord.ErrNoQuorum) || s.lockWaits >= maxLockWaits:
			return nil, nil, err
		default:
			locked = lockedKeys(excess.Opaque)
			if len(locked) == 0 {
				return nil, nil, s.errTooCrowded()
			}
		}

		if err := s.awaitLocks(ctx, locked); err != nil {
			return nil, nil, err
		}
	}
}

// askOnce asks the nodes for a page, and spends what they send besides values. excess is nil unless a node has refused.
func (s *indexScan) askOnce(
	ctx context.Context, req coord.ListRequest,
) (responses []cluster.ScanResponse, excess *coord.ScanPage, err error) {
	before := s.members.Visited()
	responses, err = s.members.Page(ctx, req)
	s.spendRequest(before)

	// As with the names, the tenant pays for one copy of the bytes, however many replicas send them.
	bytes := 0
	for i := range responses {
		bytes += nameBytes(&responses[i].Page)
	}
	s.budget.receive(bytes / max(min(len(responses), s.tenant.ReplicationFactor), 1))

	excess = s.excess.Swap(nil)
	if excess != nil {
		s.budget.visitInVain(excess.Visited)
		s.budget.receive(nameBytes(excess))
	}
	return responses, excess, err
}

// spendRequest spends a request to the nodes, given how many names the scan had visited before.
func (s *indexScan) spendRequest(before int) {
	s.budget.visit(s.members.Visited() - before)
	if len(s.plan.fixed) > 1 {
		s.budget.receive(s.plan.fixedBytes()) // Each alternative repeats the terms of the other fixed fields.
	}
}

// nameBytes returns the size of the entries and of the opaque keys in a node's page.
func nameBytes(page *coord.ScanPage) (bytes int) {
	for i := range page.Items {
		bytes += len(page.Items[i].Position.Key)
	}
	for _, key := range page.Opaque {
		bytes += len(key.Key)
	}
	return bytes
}

// judge turns the merged entries into candidates.
func (s *indexScan) judge(ctx context.Context, found []cluster.FoundKey, shown *evidence) ([]candidate, error) {
	now := s.reading.At()
	candidates := make([]candidate, len(found))
	var lacking []*cluster.FoundKey
	var lackingAt []int
	lackingBytes := 0
	run := s.lastRun

	for i := range found {
		entry := &found[i]
		c := &candidates[i]
		*c = candidate{name: entry.Key, key: coord.KeyOfEntry(entry.Key)}
		c.KeyMetadata = coord.KeyMetadata{
			Change: entry.Newest.Change(), Size: int(entry.Size), Expires: entry.Newest.Expires,
		}

		committed := !shown.isOpaque(c.key) && entry.Newest.Lock == nil && s.members.Committed(s.tenant, entry)
		switch {
		case s.placed[c.key]:
			c.state = rejected
		case !committed && !s.reading.Checks() && shown.quorumLacksEntry(entry.Position):
			// Otherwise a node that returns after hours would cost every search a read for each outdated entry.
			c.state = rejected
		case !committed:
			c.state = unread
		case !entry.Newest.Live(now) && s.hasExpiredForGood(entry):
			c.state = rejected
		case !entry.Newest.Live(now):
			c.state = unread // It may be live by another clock, or be extended, until a read has stored its expiry.
		case entry.Valued || !s.needsValues():
			s.trust(c, entry.Value, entry.Valued && s.needsValues())
		case run.has(c.name):
			c.state = matching
		case entry.LacksShortValue() && lackingBytes < s.budget.bytesLeft():
			lackingBytes += c.Size
			entry.Key = c.key
			lacking = append(lacking, entry)
			lackingAt = append(lackingAt, i)
		}
		if s.inRuns && c.state != rejected && !run.has(c.name) {
			run = s.runOf(c.name)
		}
	}

	// A value belongs to its entry's version. If the key has changed since, or the value is long or beyond the budget,
	// it stays unread.
	if err := s.reserve(lackingBytes); err != nil {
		return nil, err
	}
	s.members.FetchValues(ctx, lacking)
	for i, entry := range lacking {
		if entry.Valued {
			s.trust(&candidates[lackingAt[i]], entry.Value, true)
		}
	}
	return candidates, nil
}

// hasExpiredForGood reports whether a read would trust the expiry of a committed entry.
func (s *indexScan) hasExpiredForGood(entry *cluster.FoundKey) bool {
	if entry.Newest.Live(s.passed) {
		return false
	}
	return !s.reading.Checks() || entry.Decided || entry.DecidedByQuorum(s.members.View, s.tenant)
}
