// Package rangescan reads ranges of keys for transactions, before coord.ClusterVersion9.
//
// The invariant: a scan is a quorum read of every name in its span, including names that were never written. The span
// is the range up to its last wanted live key. Each name is read at some moment during the scan, and two scans that
// agree show that no key has appeared, changed or vanished between them. That is how Hekaton prevents phantoms (Larson
// et al., "High-Performance Concurrency Control Mechanisms for Main-Memory Databases", 2011).
//
// The scanned nodes meet every majority, so they miss no finished write. A key whose state these nodes leave open is
// read on its own, which also makes that state last.
//
// The nodes skip gaps of dead names (see coord.HideRequest). A key could come, go and be hidden between two scans, so
// two scans agree only if no gap has grown between them.
//
// The command "make test PART=rangescan" tests this package.
package rangescan

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/ring"
)

const (
	// shortPage is the largest page that needs no RPC of its own. Most ranges have no limit, and few keys.
	shortPage = 128
	maxPage   = 2048
	// spareNames is how many names a repeated scan asks for beyond those that it knows.
	spareNames = 8
	// maxHidden is how many newly hidden names the scans of a transaction keep together, before they begin again.
	maxHidden = 8 * maxPage
	// maxHidingScans limits the scans of a range that hide names before their end. Each fails the next check, and
	// nodes that are short of memory may never keep all gaps.
	maxHidingScans = 2
	// pageGrowth is the factor by which the pages grow while dead keys fill them.
	pageGrowth = 8
	// readWindow is how many keys a scan reads on their own at once.
	readWindow = 32
)

// Keys reads single keys, and does not wait for locks. *kv.Executor implements Keys.
type Keys interface {
	Read(context.Context, coord.Meter, coord.ReadRequest, protocol.ReadOptions) (coord.ReadResult, error)
	Trips(tenant, key string) protocol.Trips
}

// Scanner scans ranges. A Scanner is safe for concurrent use.
type Scanner struct {
	Cluster *cluster.Cluster
	Keys    Keys
}

// Request asks for the span of a range.
type Request struct {
	Tenant string
	coord.RangeAccess
	// ReadOptions has the time at which expiry is judged, and the claim on the span.
	protocol.ReadOptions
	// OtherRanges is the number of further ranges that share the limit of Grown.
	OtherRanges int
	// Previous is an earlier result for the same range and limit, or nil. Its values are not fetched again.
	Previous *Span
	// KeepsLive lets a value of Previous stay live until the time At, even if its expiry has been stored since.
	KeepsLive bool
	// Grown receives the number of names, and the bytes of names and values, that each page adds to the span.
	// They are negative when the scan begins again. An error ends the scan.
	Grown func(names, bytes int) error
}

// Span is the result of a scan.
type Span struct {
	// Entries are in the order of the range, and include locked names, and dead ones outside of gaps.
	Entries []*coord.Entry
	// Whole is set if the range has ended before the limit was reached.
	Whole bool

	gaps     cluster.SkippedGaps // gaps are those of this scan and of the earlier ones.
	gapsGrew bool                // gapsGrew is set if a skipped gap may be newer than Request.Previous.
	// hidingScans counts the scans up to this one that have hidden names before their end.
	hidingScans int
}

// Confirms reports whether the previous scan has covered all names of s, and found the same version of each.
func (s *Span) Confirms(earlier *Span) bool {
	if earlier == nil || (s.Whole && !earlier.Whole) || s.gapsGrew {
		return false
	}
	return slices.EqualFunc(s.written(), earlier.written(), func(a, b *coord.Entry) bool {
		return a.Key == b.Key && a.Change == b.Change
	})
}

// EndedAhead returns the latest coord.State.EndedAhead of the entries.
func (s *Span) EndedAhead() (latest int64) {
	for _, e := range s.Entries {
		latest = max(latest, e.EndedAhead)
	}
	return latest
}

// ExpiredSince returns the latest expiry of the values that an earlier scan has found live, and that have expired,
// or 0 if there are none. s must confirm that scan.
func (s *Span) ExpiredSince(earlier *Span) (latest int64) {
	after := s.written()
	for i, before := range earlier.written() {
		if before.Exists && !after[i].Exists {
			latest = max(latest, before.Expires)
		}
	}
	return latest
}

// written leaves out the names that were only ever locked. Tombstones count, or a key could come and go unseen.
func (s *Span) written() []*coord.Entry {
	return slices.DeleteFunc(slices.Clone(s.Entries), func(e *coord.Entry) bool { return e.Change == coord.ChangeID{} })
}

// scan is a running call of Scanner.Scan.
type scan struct {
	Scanner
	Request
	meter coord.Meter
	span  Span
	live  int                     // live counts the entries of span that have a value.
	room  atomic.Int64            // room is what is left of ValueBytes.
	known map[string]*coord.Entry // known has the live entries of Previous, if they are needed.
	bytes int                     // bytes is the sum of what Grown has received.

	dead        cluster.DeadNames
	hidden      int             // hidden counts the entries of span that the nodes were told to skip.
	restartedAt *coord.Position // restartedAt is how far the scan had come when it last began again, or nil.
}

// Scan reads a span. It fails with coord.ErrNoQuorum if too few nodes respond, or if they leave the time in doubt.
func (x Scanner) Scan(ctx context.Context, m coord.Meter, req Request) (*Span, error) {
	if err := x.Cluster.InFlight.Begin(); err != nil {
		return nil, err
	}
	defer x.Cluster.InFlight.End()

	s := x.newScan(m, req)
	started := x.Cluster.Clock.Now()
	wall := x.Cluster.Clock.WallAt(started)
	page := s.firstPage()
	for !s.complete() {
		next, err := s.addPage(ctx, page)
		if stale, ok := errors.AsType[*coord.StaleRingError](err); ok {
			next = page.After
			err = x.Cluster.LearnRing(ctx, stale.Epoch)
		}
		if err != nil {
			return nil, err
		}
		page.After = next
		page.Limit = min(pageGrowth*page.Limit, maxPage)

		if s.shouldRestart(page.Order, next) {
			if err := s.Grown(-len(s.span.Entries), -s.bytes); err != nil {
				return nil, err
			}
			s = x.newScan(m, req)
			s.restartedAt = next
			page = s.firstPage()
		}
	}
	if s.hidden > 0 || s.restartedAt != nil {
		s.span.hidingScans++
	}

	// The pages have brought the nodes' clocks, and a wrong clock would have hidden values as expired.
	if err := x.Cluster.Clock.CheckAll(wall, started); err != nil {
		return nil, err
	}
	return &s.span, nil
}

func (x Scanner) newScan(m coord.Meter, req Request) *scan {
	s := &scan{Scanner: x, Request: req, meter: m, known: map[string]*coord.Entry{}, dead: x.Cluster.NewDeadNames()}
	s.room.Store(int64(req.ValueBytes))
	if req.Previous != nil {
		s.span.gaps = maps.Clone(req.Previous.gaps) // The next scan may ask a node that this one spares.
		s.span.hidingScans = req.Previous.hidingScans
	}
	return s
}

func (s *scan) complete() bool { return s.live >= s.Limit || s.span.Whole }

// hiddenShare returns the scan's share of maxHidden.
func (s *scan) hiddenShare() int { return maxHidden / (1 + s.OtherRanges) }

// shouldRestart reports whether a new scan would be much shorter, and so stay within coord.MaxScannedNames.
func (s *scan) shouldRestart(order coord.Order, next *coord.Position) bool {
	if s.hidden < s.hiddenShare() || s.complete() {
		return false
	}
	// Nodes need not hide anything. Each scan must come further than the last, so that the limit is reached then.
	return s.restartedAt == nil || order.Compare(*next, *s.restartedAt) > 0
}

func (s *scan) firstPage() coord.ListRequest {
	page := coord.ListRequest{
		Span: ring.Everything(), Order: coord.ByName, Prefix: s.Prefix, Start: s.Start, End: s.End, Brief: true,
		Skip:  append(coord.InternalPrefixes(), keyname.OtherDatabases),
		Limit: min(s.Limit, shortPage),
	}
	if s.Reverse {
		page.Order = coord.ByNameReversed
	}
	if s.Previous == nil {
		return page
	}
	page.Limit = min(len(s.Previous.Entries)+spareNames, maxPage)
	if !s.Previous.Whole {
		page.Limit = min(len(s.Previous.Entries), maxPage)
	}
	for _, e := range s.Previous.Entries {
		if e.Exists && (s.ValueBytes > 0 || s.KeepsLive) {
			s.known[e.Key] = e
		}
	}
	return page
}

// addPage extends the span with one view of the ring, and returns the position after which the scan continues.
func (s *scan) addPage(ctx context.Context, page coord.ListRequest) (*coord.Position, error) {
	view, tenant, err := s.Cluster.Tenants.Await(ctx, s.Tenant, time.Time{})
	if err != nil {
		return nil, err
	}
	page.Keyspace = tenant.Keyspace
	page.SkipsGaps = true
	if s.Previous == nil {
		page.ValueBytes = min(max(int(s.room.Load()), 0), cluster.ScanValueBytes)
	}

	members := s.Cluster.ScanForClient(s.meter, view, tenant, s.CommonPrefix())
	members.SilentAfter = s.Keys.Trips(s.Tenant, s.CommonPrefix()).Read
	if claim := (coord.Claim{Transaction: s.Priority.Since, For: s.PriorityFor}); claim.Valid() {
		members.Claim(claim)
	}
	passed := s.Cluster.Clock.Passed()
	merged, err := members.MergedPage(ctx, tenant, page)
	if err != nil {
		return nil, err
	}
	s.span.gaps.Add(merged.Responses)
	if s.Previous != nil && !s.Previous.gaps.Covers(merged.Responses) {
		s.span.gapsGrew = true
	}

	found := merged.Found
	next := merged.Next
	if n := s.needed(found); n < len(found) {
		next = &found[n-1].Position
		found = found[:n]
	}
	if page.ValueBytes > 0 {
		members.FetchValues(ctx, s.lackingValues(view, tenant, found))
	}

	entries, err := s.settle(ctx, found, func(k *cluster.FoundKey) bool {
		if !members.Committed(tenant, k) {
			return false // A version on a minority may vanish again.
		}
		if !k.Newest.Expired(s.At) {
			return true
		}
		// The extension of an expired value may be under way, or may come from a clock that is behind.
		return k.Newest.Expired(passed) && (k.Decided || k.DecidedByQuorum(view, tenant))
	})
	if err != nil {
		return nil, err
	}
	if s.KeepsLive {
		s.keepLive(entries)
	}
	err = s.extend(entries, next == nil)

	if page.SkipsGaps {
		for i := range found {
			e := &entries[i] // A read may have found another version than the scan.
			s.dead.Add(&found[i], !e.Exists && e.Lock == nil && e.Change == found[i].Newest.Change())
		}
		s.reportDead(ctx, members.Nodes, tenant.Keyspace)
	}
	return next, err
}

// keepLive gives back to some entries the values that Previous has, and that expire after the time At.
func (s *scan) keepLive(entries []coord.Entry) {
	for i := range entries {
		e := &entries[i]
		if before := s.known[e.Key]; before != nil && before.Change == e.Change && before.Expires > s.At.UnixNano() {
			lock := e.Lock
			*e = *before
			e.Lock = lock
		}
	}
}

// reportDead reports the dead names so far, unless that would do more harm than good: a gap that grows fails the next
// check. So a few names wait for the check that passes.
func (s *scan) reportDead(ctx context.Context, nodes []*cluster.Peer, keyspace string) {
	switch ready := s.dead.Ready(); {
	case ready >= min(maxPage, s.hiddenShare()) && s.span.hidingScans < maxHidingScans:
		s.dead.ReportAndWait(ctx, nodes, keyspace)
		s.hidden += ready
	case ready > 0 && s.complete() && s.span.Confirms(s.Previous) && s.span.ExpiredSince(s.Previous) == 0:
		s.dead.Report(nodes, keyspace)
	}
}

// needed returns how many of a page's keys complete the span, if reads confirm their versions.
func (s *scan) needed(found []cluster.FoundKey) (n int) {
	for live := s.live; n < len(found) && live < s.Limit; n++ {
		if found[n].Newest.Live(s.At) {
			live++
		}
	}
	return n
}

// lackingValues returns the live keys whose short values no node has sent, as far as the span has room for values.
func (s *scan) lackingValues(v *cluster.View, t *coord.Tenant, found []cluster.FoundKey) (keys []*cluster.FoundKey) {
	room := s.room.Load()
	for i := range found {
		k := &found[i]
		if !k.Newest.Live(s.At) || int64(k.Size) > room {
			continue
		}
		room -= int64(k.Size)
		if k.LacksShortValue() && k.Committed(v, t) { // Any other version is read at quorum anyway.
			keys = append(keys, k)
		}
	}
	return keys
}

// settle returns the state of each key. It reads the keys that are not certain, and those whose value is missing.
func (s *scan) settle(
	ctx context.Context, found []cluster.FoundKey, certain func(*cluster.FoundKey) bool,
) ([]coord.Entry, error) {
	entries := make([]coord.Entry, len(found))
	scanned := 0
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(readWindow)
	for i := range found {
		k := &found[i]
		e := &entries[i]
		scanned += len(k.Key) + len(k.Value)
		e.Key = k.Key
		e.Change = k.Newest.Change()
		e.Lock = k.Newest.Lock
		e.EndedAhead = k.Newest.EndedAhead(s.At)
		if k.Newest.Live(s.At) {
			e.Exists = true
			e.Type = k.Newest.Type
			e.Expires = k.Newest.Expires
			e.Size = int(k.Size)
		}
		if !certain(k) || (e.Exists && !s.fill(e, k)) {
			fetch := s.fits(e.Size)
			if fetch {
				// Concurrent reads would otherwise all fetch a value, and take the room in the order of their arrival.
				s.room.Add(-int64(e.Size))
			}
			reads.Go(panics.Guard(func() error { return s.read(ctx, e, fetch) }))
		}
	}
	s.meter.Spend(coord.Work{Bytes: scanned})
	return entries, reads.Wait()
}

// fill gives a live entry its value or omits the value, and reports false if that needs a read.
func (s *scan) fill(e *coord.Entry, k *cluster.FoundKey) bool {
	if known := s.known[e.Key]; known != nil && known.Change == e.Change {
		s.keep(e, known.Value, !known.Omitted)
		return true
	}
	s.keep(e, k.Value, k.Valued)
	return k.Valued || !s.fits(e.Size)
}

// fits reports whether a value of the given size is worth fetching.
func (s *scan) fits(size int) bool { return s.room.Load() >= int64(max(size, 1)) }

// keep stores a value in an entry, if the value was fetched and there is room.
func (s *scan) keep(e *coord.Entry, value []byte, fetched bool) {
	e.Value = nil
	e.Omitted = true
	if fetched && s.room.Add(-int64(len(value))) >= 0 {
		e.Value = value
		e.Omitted = false
	}
}

// read replaces the state of an entry by the result of a quorum read. If fetch is set, the value is read too, and the
// caller has taken room for e.Size.
func (s *scan) read(ctx context.Context, e *coord.Entry, fetch bool) error {
	options := protocol.ReadOptions{At: s.At, HeadOnly: !fetch, Urgent: true}
	req := coord.ReadRequest{Tenant: s.Tenant, Key: e.Key, Level: coord.Quorum}
	result, err := s.Keys.Read(ctx, s.meter, req, options)
	if err != nil && !errors.Is(err, coord.ErrKeyNotFound) {
		return err
	}
	e.State = result.State(err == nil)
	growth := int64(len(result.Value) - e.Size) // The key may have changed since the nodes listed it.
	if !fetch || (growth > 0 && s.room.Add(-growth) < 0) {
		e.Value = nil
		e.Omitted = true
		return nil
	}
	e.Value = result.Value
	e.Omitted = false
	return nil
}

// extend appends entries to the span, up to the limit. last is set if the range has no further names.
func (s *scan) extend(entries []coord.Entry, last bool) error {
	names := 0
	bytes := 0
	for ; names < len(entries) && s.live < s.Limit; names++ {
		e := &entries[names]
		s.span.Entries = append(s.span.Entries, e)
		bytes += len(e.Key) + len(e.Value)
		if e.Exists {
			s.live++
		}
	}
	s.span.Whole = last && s.live < s.Limit
	s.bytes += bytes
	return s.Grown(names, bytes)
}
