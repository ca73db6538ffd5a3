package pebble

import (
	"bytes"
	"context"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/journal"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/scanslots"
	"github.com/pairdb/coordinator/backends/pebble/internal/snapshot"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// nodeJournal has the recent changes, in memory.
type nodeJournal struct {
	*journal.Journal
	records  *records
	maxBytes int64
	misses   atomic.Uint64 // misses counts the incremental scans that have ended without the journal.
}

func (j *nodeJournal) apply(w *writer, changes []change) {
	for i := range changes {
		ch := &changes[i]
		stored := ch.exists() && ch.stored == coord.Moment{}
		// An open snapshot may still have a lock that is dropped here, and which no later export can meet.
		if stored || ch.before.head.Lock != nil {
			j.Add(&ch.after.key, &ch.after.head, w.now.Clock)
		}
	}
}

func (j *nodeJournal) load(*pebble.DB, *writer) error {
	j.Journal = journal.New(j.records.clock.incarnation, j.maxBytes)
	return nil
}

func (j *nodeJournal) save(*writer)        {}
func (j *nodeJournal) lose(*writer, *loss) {} // The tokens of lost records only cost a reader a lookup.

// readJournal serves a coord.JournalRequest.
func (n *Node) readJournal(
	ctx context.Context, h coord.Header, req coord.JournalRequest,
) (entries []coord.JournalEntry, err error) {
	err = n.inSlot(ctx, scanslots.Background, h, func() error {
		if !n.records.findsTokens(req.Keyspace) {
			return coord.ErrIndexIncomplete // Each token that the caller looked up would cost a scan of the whole span.
		}
		entries = n.journal.Recent(req.Keyspace, req.Span, n.clock.now(), req.Limit)
		return nil
	})
	return entries, err
}

// exportSnapshot serves a coord.SnapshotRequest.
func (n *Node) exportSnapshot(ctx context.Context, h coord.Header, req coord.SnapshotRequest) (coord.ScanPage, error) {
	b := newExportPage(&req)
	return n.readPage(ctx, scanslots.Background, h, b, func() error {
		return n.snapshots.Read(req.Snapshot, func(snap *snapshot.Snapshot) error {
			return n.journal.export(ctx, snap, &req, b)
		})
	})
}

func newExportPage(req *coord.SnapshotRequest) *pageBuilder {
	return &pageBuilder{
		filter: keyFilter{keyspace: req.Keyspace, skip: coord.NotBackedUp(req.Records)},
		limit:  req.Limit, maxValueBytes: req.ValueBytes,
		refine: func(_ *coord.ScanItem, rec *record) (changed bool) {
			// A locked key counts as changed, because its transaction may have committed without unlocking it yet.
			return rec.stored.After(req.Since) || rec.head.Lock != nil
		},
	}
}

// export fills a page of a full or incremental backup.
func (j *nodeJournal) export(
	ctx context.Context, snap *snapshot.Snapshot, req *coord.SnapshotRequest, b *pageBuilder,
) (err error) {
	rest := coord.ScanRequest{Span: ring.Everything(), Keyspace: req.Keyspace, After: req.After, Limit: req.Limit}
	incremental := req.Since != coord.Moment{}
	served := false
	if incremental && snap.Indexed && j.records.findsTokens(req.Keyspace) && !req.Since.After(snap.Mark.At) {
		served, err = j.walkChanged(ctx, snap, &rest, req.Since, b.visit)
	}
	if err == nil && !served {
		visited := b.filter
		if !snap.Indexed {
			visited = keyFilter{} // The snapshot's index would skip records that are wanted. The builder filters.
		}
		err = j.records.walkFiltered(ctx, snap, visited, rest.Span, rest.After, b.visit)
	}
	if err != nil {
		return err
	}

	if incremental && !served && b.page.Next == nil {
		j.misses.Add(1)
	}
	j.NoteExport(req.Keyspace, snap.Mark.At.Clock, req.After, &b.page)
	return nil
}

// walkChanged passes to a visitor the records that may be locked, or have changed after a moment. The journal can
// overflow at any time. walkChanged then reports false, and leaves in req.Span the tokens that are still to be visited.
func (j *nodeJournal) walkChanged(
	ctx context.Context, r pebble.Reader, req *coord.ScanRequest, since coord.Moment, each visitor,
) (served bool, err error) {
	if req.After != nil {
		req.Span.First = req.After.Token
	}
	limit := req.Limit + 2 // A page also visits the token of req.After, and the record after its last item.
	for {
		tokens, known := j.Changed(req.Keyspace, req.Span, since, limit)
		if !known || len(tokens) == 0 {
			return known, nil
		}
		more, err := j.records.walkTokens(ctx, r, req, tokens, each)
		last := tokens[len(tokens)-1]
		if err != nil || !more || len(tokens) < limit || last == req.Span.Last {
			return true, err
		}
		req.Span.First = last + 1
	}
}

// findsTokens reports whether walkTokens can be used. Only the index by keyspace has the keys of a token.
func (s *records) findsTokens(keyspace string) bool { return keyspace != "" && !s.unindexed.Load() }

// walkTokens is like walk, but visits only the keyspace's records at some ascending tokens, and reports whether the
// visitor wants more. The index by keyspace must be complete.
//
// It takes the keys from that small index, and looks up each record. A seek among the records could not use the
// Bloom filters, and would read a block of values from every level.
func (s *records) walkTokens(
	ctx context.Context, r pebble.Reader, req *coord.ScanRequest, tokens []ring.Token, each visitor,
) (more bool, err error) {
	end := layout.AppendIndexPrefix(nil, req.Keyspace)
	end[len(end)-1]++
	index, err := layout.NewIter(r, layout.AppendIndexPrefix(nil, req.Keyspace), end)
	if err != nil {
		return false, err
	}
	defer index.Close()

	var prefix, key []byte
	for _, token := range tokens {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		at := coord.Position{Token: token, Keyspace: req.Keyspace}
		prefix = layout.AppendIndexKey(prefix[:0], &at)

		for valid := index.SeekGE(prefix); valid && bytes.HasPrefix(index.Key(), prefix); valid = index.Next() {
			at.Key = string(index.Key()[len(prefix):])
			if !req.Span.Contains(token) || (req.After != nil && at.Compare(*req.After) <= 0) {
				continue
			}
			key = layout.AppendKey(key[:0], layout.Record, &at)
			rec, err := s.get(r, key) // An entry that has outlived its record gives the zero record.
			if err == nil {
				err = s.awaitDurable(rec.stored)
			}
			if err != nil {
				return false, readError(token, req.Keyspace, err)
			}
			more, err := each(at, &rec)
			if err != nil || !more {
				return false, err
			}
		}
		if err := index.Error(); err != nil { // The next seek would clear the error of a damaged block.
			return false, layout.Explain(err)
		}
	}
	return true, nil
}
