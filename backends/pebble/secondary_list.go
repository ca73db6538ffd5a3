package pebble

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
)

// listEntries serves a coord.IndexRequest.
func (n *Node) listEntries(ctx context.Context, h coord.Header, req *coord.IndexRequest) (coord.ScanPage, error) {
	b := n.newListingPage(&req.ListRequest)
	b.filter = keyFilter{keyspace: req.Keyspace}
	b.refine = func(item *coord.ScanItem, rec *record) (listed bool) {
		item.Size = int32(rec.size)
		item.Sized = true
		b.noteDecided(item, keyOfItem(item.Position))
		return true
	}

	return n.readPage(ctx, req.Keyspace, h, &b.pageBuilder, func() error {
		rows, err := n.secondary.Open(n.db, req)
		if err != nil {
			return err
		}
		defer rows.Close(n.clock.now())

		page := &b.page
		err = rows.OpaqueKeys(page)
		if err == nil && !page.MoreOpaque {
			err = rows.Entries(n.records.entryVisitor(ctx, b))
		}
		n.noteQuiet(b, req.Rows(page.Next))
		page.Visited += len(page.Opaque) + len(req.Fixed) - 1 // Each further alternative costs a seek.
		if err != nil || len(b.unread) == 0 {
			return err
		}
		return n.names.readValues(ctx, page.Items, b.unread)
	})
}

// entryVisitor returns a function that adds an entry to a page, with its value if that is wanted and cached.
func (s *records) entryVisitor(ctx context.Context, b *listingPage) func(coord.Position, []byte) (bool, error) {
	heads := headcodec.Decoder{Intern: s.intern, Brief: true}
	var rec record

	return func(at coord.Position, head []byte) (more bool, err error) {
		if b.visits%checkEvery == 0 && ctx.Err() != nil {
			return false, ctx.Err()
		}
		// Unlike a name, an entry cannot stand for the previous version until it is durable: that may have other terms.
		rec, _, err = decodeRecordHead(head, heads)
		if err == nil {
			err = s.awaitDurable(rec.stored)
		}
		if err != nil {
			return false, readError(at.Token, at.Keyspace, err)
		}

		if limit := valueLimitOfScan(&b.walk, b.valueBytes); rec.size <= limit && b.listed < b.limit {
			cached := entry{key: keyOfItem(at)}
			s.cache.getWith(heads, &cached, limit)
			if cached.loaded && cached.size == rec.size && cached.head.Compare(&rec.head) == 0 {
				rec.storedVersion = cached.storedVersion
			}
		}
		return b.visit(at, &rec)
	}
}

// keyOfItem returns the key of a listed name or entry.
func keyOfItem(at coord.Position) coord.Position {
	at.Key = coord.KeyOfEntry(at.Key)
	return at
}
