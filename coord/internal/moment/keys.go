package moment

import (
	"context"
	"hash/maphash"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// These are about the sizes of an element of matches.versions, of matches.expiring, and of Reading.doubts.
const matchBytes, expiringBytes, doubtBytes = 28, 96, 256

// matches are the keys of a page's result. A count may have millions, so they are kept as hashes.
type matches struct {
	seed     maphash.Seed
	versions map[uint64]uint64
	// expiring has the expiries that come before horizon, by which the call has ended.
	expiring map[string]int64
	horizon  int64
	unnamed  int // unnamed counts the keys that the page knows only by a coord.Summary.
}

func newMatches(ctx context.Context, now time.Time) matches {
	const withoutDeadline, clockOffset = time.Hour, 10 * time.Second
	left := withoutDeadline
	if deadline, ok := ctx.Deadline(); ok {
		left = time.Until(deadline)
	}
	horizon := now.Add(left + clockOffset).UnixNano()
	return matches{seed: maphash.MakeSeed(), versions: map[uint64]uint64{}, horizon: horizon}
}

// Hash returns the number that stands for a key in this Reading.
func (m *matches) Hash(key string) uint64 { return maphash.String(m.seed, key) }

// Len returns the number of keys in the page's result.
func (m *matches) Len() int { return len(m.versions) + m.unnamed }

// Has reports whether a key is in the page's result.
func (m *matches) Has(key string) bool { return m.versionOf(key) != 0 }

// Drop notes that a key is not in the page's result.
func (m *matches) Drop(key string) {
	delete(m.versions, m.Hash(key))
	delete(m.expiring, key)
}

// OutlivesCall reports whether a value with an expiry, which may be 0, is live at any time that the page can show.
func (m *matches) OutlivesCall(expires int64) bool { return expires == 0 || expires > m.horizon }

func (m *matches) add(key string, change coord.ChangeID, expires int64) {
	m.versions[m.Hash(key)] = m.hashOf(change)
	if m.OutlivesCall(expires) {
		delete(m.expiring, key)
		return
	}
	if m.expiring == nil {
		m.expiring = map[string]int64{}
	}
	m.expiring[key] = expires
}

// versionOf returns the hash of the version that the page has of a key, or 0 if the key is not in the result.
func (m *matches) versionOf(key string) uint64 { return m.versions[m.Hash(key)] }

// holds reports whether a version of a key is in the page's result.
func (m *matches) holds(key string, change coord.ChangeID) bool {
	return m.versionOf(key) == m.hashOf(change)
}

func (m *matches) hashOf(change coord.ChangeID) uint64 { return maphash.Comparable(m.seed, change) | 1 }

func (m *matches) bytes() int { return matchBytes*len(m.versions) + expiringBytes*len(m.expiring) }

// doubt is a key that was read, or that a node has changed.
type doubt struct {
	// change is the committed version that the page has found last, in its result or not. It is valid if known is set.
	change coord.ChangeID
	known  bool
	last   lastRead

	rows    []row           // rows has the last row that each node has reported, unless it has none.
	touched []*cluster.Peer // touched are the nodes that have reported another version since the last round.
}

// lastRead has the timestamps of a version that a read has found, and of the key's last unconditional write.
type lastRead struct {
	timestamp, plain int64
	locked           bool
}

// row is the version that a node has shown in the range. Of a crowded key, only the timestamp is known.
type row struct {
	node      *cluster.Peer
	change    coord.ChangeID
	timestamp int64
}

func (d *doubt) noteRow(r row, exists bool) {
	d.rows = slices.DeleteFunc(d.rows, func(other row) bool { return other.node == r.node })
	if exists {
		d.rows = append(d.rows, r)
	}
}

// overrulesRow reports whether a read has found another version than some node has shown. That version may have taken
// effect only after the round began, although the other nodes show nothing.
func (d *doubt) overrulesRow() bool {
	return slices.ContainsFunc(d.rows, func(r row) bool { return !d.hasVersionOf(r) })
}

func (d *doubt) hasVersionOf(r row) bool {
	if r.timestamp != 0 {
		return r.timestamp == d.last.timestamp
	}
	return d.known && r.change == d.change
}

func (g *Reading) doubtOf(key string) *doubt {
	if g.doubts == nil {
		g.doubts = map[string]*doubt{}
	}
	if g.doubts[key] == nil {
		g.doubts[key] = new(doubt)
	}
	return g.doubts[key]
}

// absorbPages gives the doubts the rows of the pages so far. The page must have done its reads for those.
func (g *Reading) absorbPages() {
	pages := g.shown
	g.shown = nil
	if len(g.doubts) == 0 {
		return
	}
	for _, r := range slices.Concat(pages...) {
		for i := range r.Page.Items {
			item := &r.Page.Items[i]
			if d := g.doubts[coord.KeyOfEntry(item.Position.Key)]; d != nil {
				d.noteRow(row{node: r.Peer, change: item.Head.Change()}, true)
			}
		}
		for _, key := range r.Page.Opaque {
			if d := g.doubts[key.Key]; d != nil && !key.Locked {
				d.noteRow(row{node: r.Peer, timestamp: key.Timestamp}, true)
			}
		}
	}
}

// dropConfirmed forgets the reads that have only confirmed the nodes' rows, as those of long values do. Such a key is
// like any other of the scan, and a long count could not remember them all. Every stretch shows a crowded key again.
func (g *Reading) dropConfirmed(p Page) {
	crowded := func(r row) bool { return r.timestamp != 0 }
	for _, key := range g.justRead {
		d := g.doubts[key]
		if d == nil || len(d.rows) == 0 || len(d.touched) > 0 || slices.ContainsFunc(d.rows, crowded) {
			continue
		}
		if !d.overrulesRow() && g.vouched(key, d) && p.Release(key) {
			delete(g.doubts, key)
		}
	}
	g.justRead = nil
}

// noteUnlock has the page read a key of an index whose lock has ended before it was awaited. Until then, the node has
// shown only the lock of a crowded key.
func (g *Reading) noteUnlock(node *cluster.Peer, report *coord.RowReport) {
	_, wasLocked := g.locks[lock{report.Key, node}]
	if wasLocked && report.LockedAt == 0 && report.HasRow && g.doubts[report.Key] == nil && !g.Has(report.Key) {
		g.doubtOf(report.Key).touched = []*cluster.Peer{node}
	}
}

// noteReport applies what a node's check says about a key.
func (g *Reading) noteReport(node *cluster.Peer, report *coord.RowReport) {
	key := report.Key
	g.noteLock(lock{key, node}, report.LockedAt)
	g.brokeLock = g.brokeLock || report.BrokeLock

	d := g.doubts[key]
	lateCopy := g.holds(key, report.Change) || (d != nil && d.known && d.change == report.Change)
	if g.awaited && report.Again {
		lateCopy = false // The wait for the locks may have hidden a version that lay in between.
	}
	ended := report.Ended != 0 && g.Has(key) && !(g.frozen && g.outlasts(report.Ended))
	if report.Touched && (!lateCopy || ended) {
		d = g.doubtOf(key)
		d.touched = cluster.Union(d.touched, []*cluster.Peer{node})
	}
	if d != nil {
		d.noteRow(row{node: node, change: report.Change}, report.HasRow)
	}
}

// vouched reports whether the nodes prove that no later version of a key was committed unseen: every commit reaches one
// of those that still have what the page has (rule 7).
//
// A key in the result needs nodes with its row, because no other node would log that it leaves the range. Any other key
// matters only if it gets a row, which every node would log.
func (g *Reading) vouched(key string, d *doubt) bool {
	inResult := g.Has(key)
	vouching := slices.DeleteFunc(slices.Clone(g.nodes), func(node *cluster.Peer) bool {
		at := slices.IndexFunc(d.rows, func(r row) bool { return r.node == node })
		switch {
		case slices.Contains(d.touched, node):
			return true
		case at < 0:
			return inResult
		}
		return !d.hasVersionOf(d.rows[at])
	})

	// While a key moves, a commit needs a majority of both replica sets, so either is enough.
	var where cluster.Placement
	g.scan.View.Place(&where, g.tenant.Keyspace, g.tenant.Token(key), g.tenant.ReplicationFactor)
	return where.IsMajority(vouching) || (where.PendingCount > 0 && where.IsNextMajority(vouching))
}
