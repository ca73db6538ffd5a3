package pebble

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/scanslots"
	"github.com/pairdb/coordinator/backends/pebble/internal/snapshot"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// One page of a scan visits at most maxScanVisits keys, of any tenant, and returns about maxScanBytes at most.
const (
	maxScanVisits = 16 << 10
	maxScanBytes  = 4 << 20
)

// A listing that has found longScan keys gets room for up to usualPage keys at once, which saves copying the items.
const (
	longScan  = 64
	usualPage = 1024
)

// checkEvery is the number of records that a scan reads between two checks whether its context has ended.
const checkEvery = 256

// visitor is called for each key that a scan reads. The key's record is valid only during the call.
type visitor func(coord.Position, *record) (more bool, err error)

// walk passes the records in req.Span after req.After to a visitor, in order, until the visitor returns false or fails.
// If req has a keyspace, the walk leaves out most records of other keyspaces, and most of those that req skips.
func (s *records) walk(ctx context.Context, r pebble.Reader, req coord.ScanRequest, each visitor) error {
	first, end := recordsOf(req.Span, req.After)
	it, err := layout.NewIter(r, first, end)
	if err != nil {
		return err
	}
	defer it.Close()
	return s.visitKeyspace(ctx, it, &req, first, end, each)
}

// recordsOf returns the Pebble keys at which the records of a token range begin and end.
func recordsOf(span ring.Span, after *coord.Position) (first, end []byte) {
	first = binary.BigEndian.AppendUint64([]byte{layout.Record}, uint64(span.First))
	if after != nil && after.Token >= span.First {
		first = append(layout.AppendKey(nil, layout.Record, after), 0)
	}
	if span.Last == ^ring.Token(0) {
		return first, []byte{layout.Record + 1}
	}
	return first, binary.BigEndian.AppendUint64([]byte{layout.Record}, uint64(span.Last)+1)
}

// visit passes the records with Pebble keys in [first, end) to a visitor, until the visitor returns false or fails.
func (s *records) visit(ctx context.Context, it *pebble.Iterator, first, end []byte, each visitor) error {
	last := "" // Neighbouring records often have the same tenant, and then share this string.
	state := it.SeekGEWithLimit(first, end)
	// Pebble may return keys beyond the limit of a seek, so the loop compares each key with the end of the range.
	for visits := 1; state == pebble.IterValid && bytes.Compare(it.Key(), end) < 0; visits++ {
		token, tenant, key, err := layout.SplitKey(it.Key())
		if err != nil {
			return err
		}
		if last != string(tenant) {
			last = string(tenant)
		}
		rec, err := decodeRecord(it.Value(), s.ids.bytes)
		if err == nil {
			err = s.awaitDurable(rec.stored)
		}
		if err != nil {
			return readError(token, last, err)
		}
		if more, err := each(coord.Position{Token: token, Keyspace: last, Key: string(key)}, &rec); err != nil ||
			!more {
			return err
		}
		if visits%checkEvery == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		state = it.NextWithLimit(end)
	}
	return layout.Explain(it.Error())
}

// beginScan waits for the owner's turn (see package scanslots), and checks that the caller's epoch and expected disk
// generation are valid. The caller must call the returned function.
func (n *Node) beginScan(ctx context.Context, owner string, epoch, generation uint64) (end func(), err error) {
	if err := n.calls.scans.Acquire(ctx, owner); err != nil {
		return nil, fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, err)
	}
	if err = cmp.Or(n.Unavailable(), n.disk.Check(generation)); err == nil {
		err = n.reach(ctx, epoch)
	}
	if err != nil {
		n.calls.scans.Release(owner)
		return nil, err
	}
	n.content.RLock()
	return func() {
		n.content.RUnlock()
		n.calls.scans.Release(owner)
	}, nil
}

// Scan implements coord.Replica.
func (n *Node) Scan(ctx context.Context, req coord.ScanRequest) (page coord.ScanPage, err error) {
	if req.Limit < 1 || req.Limit > coord.MaxScanPage {
		return page, fmt.Errorf("%w: %w: limit %d", coord.ErrReplicaRejected, coord.ErrInvalidRequest, req.Limit)
	}
	if req.Order != coord.ByToken &&
		(req.Order > coord.ByNameReversed || req.Keyspace == "" || req.Snapshot != 0 ||
			req.DeadFor != 0 || req.Since != coord.Moment{}) {
		return page, fmt.Errorf("%w: %w: a scan by name needs a keyspace, and reads all current keys",
			coord.ErrReplicaRejected, coord.ErrInvalidRequest)
	}
	if req.Claim != 0 && req.ClaimFor == 0 {
		n.claims.EndIntervals(req.Keyspace, req.Claim) // Writers wait for this, so it does not queue behind other scans.
		return page, nil
	}
	if req.Snapshot != 0 {
		req.Epoch = 0
	}
	owner := scanslots.Background
	if req.ForClient {
		owner = req.Keyspace
	}
	end, err := n.beginScan(ctx, owner, req.Epoch, req.Generation)
	if err != nil {
		return page, fmt.Errorf("scan: %w", err)
	}
	defer end()
	if req.Snapshot == 0 {
		page, err = n.scan(ctx, n.db, true, &req)
	} else {
		err = n.snapshots.Read(req.Snapshot, func(s *snapshot.Snapshot) (err error) {
			page, err = n.scan(ctx, s, s.Indexed, &req)
			return err
		})
	}
	if errors.Is(err, coord.ErrIndexIncomplete) {
		return coord.ScanPage{}, err
	} else if err != nil {
		return coord.ScanPage{}, fmt.Errorf("%w: scan: %w", coord.ErrReplicaUnavailable, err)
	}
	return page, n.epoch.check(req.Epoch) // Keys may have left the node during the scan, if the ring has changed.
}

// scan reads a page from the database or a snapshot. indexed allows the use of the index by keyspace.
func (n *Node) scan(
	ctx context.Context, r pebble.Reader, indexed bool, req *coord.ScanRequest,
) (page coord.ScanPage, err error) {
	now, wall, walked := n.clock.now(), n.opts.Wall(), *req
	walked.Skip = slices.Clip(req.Skip) // The walk appends the folder that it is leaving.
	if !indexed {
		walked.Keyspace = ""
	}
	page.At = coord.Moment{Incarnation: n.clock.incarnation, Clock: time.Duration(n.records.committed.Load())}
	visits, size, values := 0, 0, 0
	add := func(at coord.Position, rec *record) (bool, error) {
		if len(page.Items) == req.Limit || size > maxScanBytes || values >= max(req.ValueBytes, 1) {
			page.Next = &page.Items[len(page.Items)-1].Position
			return false, nil
		}
		unchanged := !rec.stored.After(req.Since) && rec.head.Lock == nil
		if rec.head.Exists() && (req.Keyspace == "" || at.Keyspace == req.Keyspace) &&
			strings.HasPrefix(at.Key, req.Prefix) && !req.Skips(at.Key) && (!unchanged || req.Unchanged) {
			item, listed := coord.ScanItem{Position: at, Head: rec.head, Unchanged: unchanged}, true
			held := max(now-n.clock.heldSince(rec.stored), 0)
			if coord.IsLeaseKey(at.Key) && !rec.head.Tombstone {
				// A lease that cannot be decoded does not fail the scan. A client gets the error when acquiring that lease.
				item.Lease, _ = coord.ReadLease(&coord.Version{Head: rec.head, Value: rec.value}, held)
			}
			if req.Brief {
				item.Size, item.Sized = int32(rec.size), true
				folder := coord.Folder(at.Key, req.Prefix, req.Delimiter)
				item.EndsFolder = folder != "" && rec.head.Live(wall)
				if item.EndsFolder {
					walked.Skip = append(walked.Skip[:len(req.Skip)], folder)
				}
			}
			if req.DeadFor != 0 {
				item.Dead, listed = deadFor(&item, held, wall, req)
			}
			item.Valued = req.ValueBytes > 0 && !unchanged && rec.size <= min(inlineBytes, coord.ShortValueBytes)
			if item.Valued && rec.size > 0 {
				item.Value = rec.value
				if req.Order == coord.ByToken { // A scan by name has copied the value already.
					item.Value = bytes.Clone(rec.value)
				}
			}
			if listed {
				page.Items, values = append(page.Items, item), values+len(item.Value)
				size += len(at.Keyspace) + len(at.Key) + len(item.Value) + 64*(1+len(rec.head.Clock))
			} else {
				page.OldestUnlisted = max(page.OldestUnlisted, item.Dead)
			}
		}
		if req.Brief && len(page.Items) == longScan {
			page.Items = slices.Grow(page.Items, min(req.Limit, usualPage)-longScan)
		}
		if at.Keyspace == req.Keyspace {
			page.Visited++ // A tenant must neither pay for the keys of others, nor learn their number.
		}
		visits++
		if visits == maxScanVisits || (req.MaxVisited != 0 && page.Visited == req.MaxVisited) {
			page.Next = new(at)
			return false, nil
		}
		return true, nil
	}
	if req.Order == coord.ByToken {
		err = n.records.walk(ctx, r, walked, add)
	} else {
		err = n.names.walk(ctx, &walked, add)
		n.names.finishPage(req, &page)
	}
	return page, err
}

// deadFor returns how long an item has been deleted or expired, or 0, and whether a scan for garbage (see
// coord.ScanRequest.DeadFor) lists the item. held is how long the node has stored the item.
func deadFor(
	item *coord.ScanItem, held time.Duration, wall time.Time, req *coord.ScanRequest,
) (dead time.Duration, listed bool) {
	switch h := &item.Head; {
	case coord.IsStampedKey(item.Position.Key):
		return 0, false // Only the horizon ends a stamped key.
	case item.Lease != nil:
		return max(-item.Lease.Left, 0), item.Lease.Left <= 0
	case h.Lock != nil:
		return 0, true
	case coord.IsRecordKey(item.Position.Key) && !h.Tombstone:
		return 0, held >= min(req.DeadFor, coord.RecordLifetime)
	case coord.IsPlaceholder(item.Position.Key, h):
		return held, true
	case req.ReceiptTTL != 0 && coord.EndsByAge(item.Position.Key, h):
		// A timestamp ahead of the clock delays the drop, as for a tombstone, because the drop raises the low-water mark.
		return max(held-req.ReceiptTTL, 0), held >= req.ReceiptTTL && h.Timestamp <= wall.UnixNano()
	case h.Tombstone:
		dead = held
	case h.Expires != 0:
		dead = max(min(held, wall.Sub(time.Unix(0, h.Expires))), 0)
	}
	return dead, dead >= req.DeadFor && item.Head.Timestamp <= wall.UnixNano()
}

const (
	// maxSequentialSkip is how many consecutive unwanted records a walk reads before using the index.
	maxSequentialSkip = 8
	// maxIndexSkip is how many index entries a walk passes before it visits a record again, so that a page can end.
	maxIndexSkip = 256
)

// visitKeyspace is like visit, but uses the index to skip long runs of records of other keyspaces, or in req.Skip.
// The work is proportional to the size of the keyspace. The keyspace "" means all keyspaces.
func (s *records) visitKeyspace(
	ctx context.Context, records *pebble.Iterator, req *coord.ScanRequest, first, end []byte, each visitor,
) error {
	keyspace := req.Keyspace
	if keyspace == "" || s.unindexed.Load() {
		return s.visit(ctx, records, first, end, each)
	}
	lower, upper := layout.AppendIndexPrefix(nil, keyspace), layout.AppendIndexPrefix(nil, keyspace)
	upper[len(upper)-1]++
	// The iterator over the keyspace index is cloned from the one over the records, so both see the same snapshot.
	index, err := records.Clone(pebble.CloneOptions{
		IterOptions: &pebble.IterOptions{LowerBound: lower, UpperBound: upper},
	})
	if err != nil {
		return layout.Explain(err)
	}
	defer index.Close()
	for ctx.Err() == nil {
		var last coord.Position
		skipped := 0
		err := s.visit(ctx, records, first, end, func(at coord.Position, rec *record) (bool, error) {
			if more, err := each(at, rec); err != nil || !more {
				return false, err
			}
			last, skipped = at, skipped+1
			if at.Keyspace == keyspace && !req.Skips(at.Key) {
				skipped = 0
			}
			return skipped < maxSequentialSkip, nil
		})
		if err != nil || skipped < maxSequentialSkip {
			return err
		}
		if first, err = nextRecord(index, req, last); first == nil || bytes.Compare(first, end) >= 0 {
			return err
		}
	}
	return ctx.Err()
}

// nextRecord returns the Pebble key of the record after a position at which a walk continues, or nil.
// The iterator is bounded by the index entries of the keyspace.
func nextRecord(index *pebble.Iterator, req *coord.ScanRequest, after coord.Position) ([]byte, error) {
	keyspace, skipped := req.Keyspace, 0
	start := layout.AppendIndexKey(nil, &coord.Position{Token: after.Token, Keyspace: keyspace})
	for valid := index.SeekGE(start); valid; valid = index.Next() {
		entry := index.Key()
		if len(entry) < len(start) {
			return nil, fmt.Errorf("decode index entry: %w: %d bytes", coord.ErrCorrupt, len(entry))
		}
		token, key := binary.BigEndian.Uint64(entry[len(start)-8:]), entry[len(start):]
		if skipped < maxIndexSkip && req.Skips(string(key)) {
			skipped++
			continue
		}
		if p := (coord.Position{Token: ring.Token(token), Keyspace: keyspace, Key: string(key)}); p.Compare(after) > 0 {
			return layout.AppendKey(nil, layout.Record, &p), nil
		}
	}
	return nil, layout.Explain(index.Error())
}
