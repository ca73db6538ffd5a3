package pebble

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/garbage"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/reporting"
	"github.com/pairdb/coordinator/backends/pebble/internal/secondary"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

// reportLog has the log of package reporting follow the records.
type reportLog struct {
	*reporting.Log
	secondary *secondaryIndexes
	changes   []reporting.Change // changes is a reusable buffer.
	divisions divisions
	// unsummed has a wholeScope for a moment after the hash tree could not begin its digest.
	unsummed sync.Map
}

// apply logs the changes of a commit, before they are visible. It leaves out what the hash tree has no checksum of.
func (r *reportLog) apply(w *writer, changes []change) {
	for i := range changes {
		ch := &changes[i]
		before, after := &ch.before.head, &ch.after.head
		if after.Compare(before) != 0 && !coord.IsStampedKey(ch.after.key.Key) {
			r.changes = append(r.changes, reporting.Replaced(&ch.after.key, before, after, ch.terms))
		}
	}
	if len(r.changes) > 0 {
		r.Add(r.changes...)
		r.changes = emptied(r.changes)
		w.whenDurable(r.Publish)
	}
}

// pass logs a version that the node acknowledges, but never shows, because it has a higher one. A majority may have
// the passed version all the same. parsed may be nil.
func (r *reportLog) pass(w *writer, higher *entry, passed *coord.Version, parsed *parsedValue) {
	key := &higher.key
	if coord.IsInternalKey(key.Key) || !passed.Exists() || passed.Compare(&higher.head) >= 0 {
		return
	}

	var terms []reporting.Entries
	if indexes := r.secondary.selectIndexes(key, (*secondary.Index).Follows); len(indexes) > 0 {
		version := storedVersion{head: passed.Head, size: len(passed.Value)}
		switch {
		case !version.mayBeDocument():
			parsed = new(parsedValue)
		case parsed == nil || !parsed.serves(indexes):
			parsed = new(parse(&r.secondary.document, indexes, key.Key, passed.Value))
		}
		for _, x := range indexes {
			terms = append(terms, reporting.NewEntries(x.ID(), term.Entries{}, parsed.versionIn(x, &version).Entries))
		}
	}
	r.Add(reporting.Passed(key, &higher.head, &passed.Head, terms))
	w.whenDurable(r.Publish)
}

func (r *reportLog) lose(w *writer, l *loss) {
	if l.takesRecords() {
		r.Clear()
		w.whenDurable(r.Publish)
	}
}

func (*reportLog) load(*pebble.DB, *writer) error { return nil }
func (*reportLog) save(*writer)                   {}

// divisions has the latest divisions of the ring that coordinators have sent. It is safe for concurrent use.
type divisions struct {
	mu   sync.Mutex
	byID map[uint64]*coord.Division
}

// complete returns a whole division, or nil if the given one has only an unknown ID.
func (ds *divisions) complete(d *coord.Division) *coord.Division {
	const most = 32 // A ring has one division for each replication factor.
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if known := ds.byID[d.ID]; known != nil || len(d.Starts) == 0 {
		return known
	}
	if ds.byID == nil || len(ds.byID) == most {
		ds.byID = map[uint64]*coord.Division{}
	}
	ds.byID[d.ID] = d
	return d
}

// report serves a coord.ReportRequest. Only a walk takes a scan slot, because writers may be waiting for a claim.
func (n *Node) report(ctx context.Context, h coord.Header, req *coord.ReportRequest) (coord.Report, error) {
	req.Division = n.reports.divisions.complete(req.Division)
	if req.Division == nil {
		return coord.Report{LacksDivision: true}, nil
	}
	if req.Since != (coord.LogPosition{}) && req.Since.Incarnation != n.clock.incarnation {
		return coord.Report{}, nil
	}

	// A voucher without the index could not tell which of its changes matter.
	if index := req.Ranges[0].Index; index != 0 && req.Walk == nil && req.Since == (coord.LogPosition{}) {
		if _, err := n.secondary.Capture(index, req.Keyspace, func() {}); err != nil {
			return coord.Report{}, err
		}
	}

	// A later claim of the same reading replaces an earlier one within its bounds, and the first range is the widest.
	for i := len(req.Ranges) - 1; i >= 0 && req.Claim.Valid(); i-- {
		n.claims.ClaimKeys(req.Keyspace, req.Ranges[i].Names(), req.Ranges[i].Keys, req.Claim)
	}
	digest, err := n.prepareDigest(ctx, req)
	if err != nil {
		return coord.Report{}, fmt.Errorf("report: %w", err)
	}

	var report coord.Report
	var at time.Time
	read := func() {
		instant := digest.read(n.reports.Log, req)
		at = instant.At
		report = instant.Report()
	}
	if req.Walk == nil {
		read()
	} else if err := n.execute(ctx, h, req, read, &report); err != nil {
		return coord.Report{}, err
	}

	report.Position.Incarnation = n.clock.incarnation
	report.Rest = n.claims.Rest(req.Keyspace, req.Ranges[0].Names())
	report.Busy = time.Since(at)
	// Under a newer ring, the changes may have gone to other nodes.
	if err := n.recheck(h); err != nil {
		n.views.end(report.Walked.Snapshot)
		return coord.Report{}, err
	}
	return report, nil
}

// loadLocks makes sure that the log has all locks. It fails with coord.ErrIndexIncomplete if the node cannot find them.
func (n *Node) loadLocks(ctx context.Context) error {
	if n.reports.KnowsLocks() {
		return nil
	}
	if !n.garbage.Complete() {
		return coord.ErrIndexIncomplete
	}

	each := func(add func(*coord.Position, *coord.Head)) error {
		return garbage.EachUntimed(n.db, func(key *coord.Position) error {
			if coord.IsInternalKey(key.Key) {
				return nil
			}
			rec, err := n.records.get(n.db, layout.AppendKey(nil, layout.Record, key))
			if rec.head.Lock != nil {
				add(key, &rec.head)
			}
			return err
		})
	}
	return n.tasks.run(ctx, 0, func(*criticalSection) error {
		switch {
		case n.reports.KnowsLocks():
			return nil
		case !n.garbage.Complete():
			return coord.ErrIndexIncomplete
		}
		if err := n.reports.LoadLocks(each); err != nil {
			return fmt.Errorf("%w: find the locks: %w", coord.ErrReplicaUnavailable, err)
		}
		return nil
	})
}

// doubt serves a coord.DoubtRequest.
func (n *Node) doubt(ctx context.Context, h coord.Header, req *coord.DoubtRequest) (doubted []int, _ error) {
	keys := make([]coord.Position, len(req.Versions))
	for i := range keys {
		keys[i] = req.Versions[i].Position
	}
	held, err := n.lookUpHeads(ctx, req.Keyspace, keys)
	if err != nil {
		return nil, fmt.Errorf("look up expired keys: %w", err)
	}

	for i := range held {
		v := &held[i]
		isSame := v.Head.Exists() && coord.VersionChecksum(v.Key, &v.Head) == req.Versions[i].Sum
		if !isSame || n.multiKey.report(&v.Position, &v.Head).undecided != 0 {
			doubted = append(doubted, i)
		}
	}
	return doubted, n.recheck(h)
}

// lookUpHeads returns the present versions of some keys.
func (n *Node) lookUpHeads(
	ctx context.Context, keyspace string, keys []coord.Position,
) ([]reporting.NamedVersion, error) {
	keyspace = n.records.ids.string(keyspace)
	versions := make([]reporting.NamedVersion, len(keys))
	var missed []*lookup
	var missedAt []int
	for i, key := range keys {
		e := entry{key: coord.Position{Token: key.Token, Keyspace: keyspace, Key: key.Key}}
		if _, cached := n.records.cache.get(&e, headOnly); !cached {
			e.key.Key = strings.Clone(key.Key)
			missed = append(missed, newLookup(e.key, headOnly))
			missedAt = append(missedAt, i)
		}
		versions[i] = reporting.NamedVersion{Position: e.key, Head: e.head}
	}

	if len(missed) == 0 {
		return versions, nil
	}

	err := n.withoutSlot(func() error {
		n.records.loadAll(missed, ctx.Err)
		for i, l := range missed {
			if l.err != nil {
				return l.err
			}
			versions[missedAt[i]].Head = l.head
		}
		return nil
	})
	return versions, err
}
