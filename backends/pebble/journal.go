package pebble

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/journal"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/snapshot"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// nodeJournal connects the journal of recent changes to a Node.
type nodeJournal struct {
	*journal.Journal
	records *records
	misses  atomic.Uint64 // misses counts the incremental scans that have ended without the journal.
}

// note records a change that the committer writes now.
func (j *nodeJournal) note(ch *change, now coord.Moment) {
	stored := ch.after.head.Exists() && ch.stored == coord.Moment{}
	// An open snapshot may still have a lock that is dropped here, and which no later export can meet.
	if stored || ch.before.head.Lock != nil {
		j.Add(&ch.after.key, &ch.after.head, now.Clock)
	}
}

// fillPage runs a scan by token. It visits only selected tokens if the request or the journal names them.
func (j *nodeJournal) fillPage(ctx context.Context, r pebble.Reader, b *pageBuilder) error {
	req := &b.req
	indexed := b.walk.Keyspace != "" && !j.records.unindexed.Load() // Only that index has the keys of a token.
	snap, ofSnapshot := r.(*snapshot.Snapshot)

	switch {
	case req.Journal:
		b.page.HasJournal = indexed
		b.page.Journal = j.Recent(req.Keyspace, req.Span, b.now, req.Limit)
		return nil
	case len(req.Tokens) > 0 && indexed:
		_, err := j.records.walkTokens(ctx, r, req, req.Tokens, b.visit)
		return err
	case ofSnapshot && isExport(req):
		return j.export(ctx, snap, indexed, b)
	}
	return j.records.walk(ctx, r, b.walk, b.visit)
}

// isExport reports whether a scan covers exactly the users' keys of one keyspace, as that of a backup does.
func isExport(req *coord.ScanRequest) bool {
	wholeKeyspace := req.Keyspace != "" && req.Span == ring.Everything() && req.Prefix == ""
	return wholeKeyspace && req.DeadFor == 0 && slices.Equal(req.Skip, coord.InternalPrefixes())
}

// export fills a page of a full or incremental backup.
func (j *nodeJournal) export(ctx context.Context, snap *snapshot.Snapshot, indexed bool, b *pageBuilder) (err error) {
	req := &b.req
	incremental := req.Since != coord.Moment{}
	served := false
	if incremental && indexed && !req.Since.After(snap.Mark.At) {
		served, err = j.walkChanged(ctx, snap, &b.walk, b.visit)
	}
	if err == nil && !served {
		err = j.records.walk(ctx, snap, b.walk, b.visit)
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

// walkChanged passes to a visitor the records that may be locked, or have changed after req.Since. The journal can
// overflow at any time. walkChanged then reports false, and leaves in req.Span the tokens that are still to be visited.
func (j *nodeJournal) walkChanged(
	ctx context.Context, r pebble.Reader, req *coord.ScanRequest, each visitor,
) (served bool, err error) {
	if req.After != nil {
		req.Span.First = req.After.Token
	}
	limit := req.Limit + 2 // A page also visits the token of req.After, and the record after its last item.
	for {
		tokens, known := j.Changed(req.Keyspace, req.Span, req.Since, limit)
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

// ascending reports whether each token is higher than the previous one.
func ascending(tokens []ring.Token) bool {
	for i := 1; i < len(tokens); i++ {
		if tokens[i] <= tokens[i-1] {
			return false
		}
	}
	return true
}
