package pebble

import (
	"context"
	"slices"

	"github.com/pairdb/coordinator/backends/pebble/internal/gaps"
	"github.com/pairdb/coordinator/backends/pebble/internal/scanslots"
	"github.com/pairdb/coordinator/coord"
)

// list reads a page of a listing, and claims its range unless the claim is zero.
func (n *Node) list(
	ctx context.Context, h coord.Header, req *coord.ListRequest, claim coord.Claim,
) (coord.ScanPage, error) {
	// Tenants and background work share the scan slots, so that none of them can starve the others.
	owner := scanslots.Background
	if req.ForClient {
		owner = req.Keyspace
	}

	b := n.newListingPage(req)
	return n.readPage(ctx, owner, h, &b.pageBuilder, func() error {
		if !b.byName {
			return n.records.walkFiltered(ctx, n.db, b.filter, req.Span, req.After, b.visit)
		}

		if len(req.Keys) > 0 {
			err := n.records.walkKeys(ctx, req, b.visit)
			n.noteQuiet(b, req.Rows(b.page.Next))
			return err
		}

		// The gaps are taken after the check of the epoch, so that the writes of earlier epochs have split them.
		var around gaps.List
		if req.Brief && req.SkipsGaps {
			around = n.gaps.usable(req.Keyspace, n.opts.Wall)
		}
		err := n.names.walk(ctx, &b.walk, around, b.visit)
		if err == nil && len(around) > 0 {
			err = n.noteSkipped(ctx, &b.walk, &b.page, around)
		}
		n.noteQuiet(b, req.Rows(b.page.Next))
		if claim.Valid() {
			n.claims.ClaimKeys(req.Keyspace, b.walked(), nil, claim)
		}
		if err != nil || len(b.unread) == 0 {
			return err
		}
		return n.names.readValues(ctx, b.page.Items, b.unread)
	})
}

// listingPage builds the page of a listing.
type listingPage struct {
	pageBuilder
	promises *multiKeyPromises

	walk coord.ListRequest // walk is the request, but its Skip also has the folder that the walk is leaving.
}

func (n *Node) newListingPage(req *coord.ListRequest) *listingPage {
	b := &listingPage{promises: n.multiKey, walk: *req, pageBuilder: pageBuilder{
		filter: keyFilter{keyspace: req.Keyspace, prefix: req.Prefix, skip: req.Skip},
		byName: req.Order != coord.ByToken,
		limit:  req.Limit, maxVisited: req.MaxVisited, maxValueBytes: req.ValueBytes, values: req.ValueFilter,
	}}
	b.walk.Skip = slices.Clip(req.Skip) // An append must not write to the caller's array.
	b.refine = b.describe
	if req.Brief && req.Digest {
		b.digests = true
		b.values = coord.NoValues
		b.walk.ValueFilter = coord.NoValues
	}
	return b
}

// describe is the pageBuilder.refine of a listing.
func (b *listingPage) describe(item *coord.ScanItem, rec *record) (listed bool) {
	b.noteDecided(item, item.Position)
	if !b.walk.Brief {
		return true
	}

	// A client needs the value's size, and where a folder ends.
	item.Size = int32(rec.size)
	item.Sized = true

	// One live key shows that its folder exists, so the walk skips the rest. It never returns to an earlier folder.
	folder := coord.Folder(item.Position.Key, b.walk.Prefix, b.walk.Delimiter)
	item.EndsFolder = folder != "" && rec.head.Live(b.wall)
	if item.EndsFolder {
		b.walk.Skip = append(b.walk.Skip[:len(b.filter.skip)], folder)
	}
	return true
}

// noteDecided sets coord.ScanItem.Decided for the name or the entry of a key.
func (b *listingPage) noteDecided(item *coord.ScanItem, key coord.Position) {
	if item.Head.Expires != 0 { // A read consults the promises too (see readerPool.finish).
		item.Decided = b.promises.report(&key, &item.Head).undecided == 0
	}
}

// keysAtOnce is how many named keys a listing looks up before it sees whether its page is full.
const keysAtOnce = 64

// walkKeys passes the records of a listing's named keys to a visitor. An absent key has the zero head.
func (s *records) walkKeys(ctx context.Context, req *coord.ListRequest, each visitor) error {
	rest := req.Rows(nil)
	keys := slices.DeleteFunc(slices.Clone(req.Keys), func(key coord.Position) bool { return !rest.Bounds(key.Key) })
	if req.Order == coord.ByNameReversed {
		slices.Reverse(keys)
	}
	valueLimit := inlineBytes
	if req.ValueBytes == 0 || req.ValueFilter == coord.NoValues {
		valueLimit = headOnly
	}

	for some := range slices.Chunk(keys, keysAtOnce) {
		lookups := make([]*lookup, len(some))
		var missed []*lookup
		for i, key := range some {
			key.Keyspace = req.Keyspace
			lookups[i] = newLookup(key, valueLimit)
			if _, cached := s.cache.get(&lookups[i].entry, valueLimit); cached {
				lookups[i].err = nil
			} else {
				missed = append(missed, lookups[i])
			}
		}
		s.loadAll(missed, ctx.Err)

		for _, l := range lookups {
			if l.err != nil {
				return l.err
			}
			if more, err := each(l.key, &record{storedVersion: l.storedVersion}); err != nil || !more {
				return err
			}
		}
	}
	return nil
}

// walked returns the names that the finished page covers.
func (b *listingPage) walked() coord.Interval {
	names := coord.IntervalOf(b.walk.Prefix, b.walk.Start, b.walk.End)
	if b.page.Next == nil {
		return names
	}
	return names.Through(b.page.Next.Key, b.walk.Order == coord.ByNameReversed)
}
