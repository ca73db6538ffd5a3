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

// A listing that has found growAtItems keys grows its room by growFactor each time, which saves copying the items.
const (
	growAtItems = 16
	growFactor  = 8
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
	keyspace := ""
	state := it.SeekGEWithLimit(first, end)
	// Pebble may return keys beyond the limit of a seek, so the loop compares each key with the end of the range.
	for visits := 1; state == pebble.IterValid && bytes.Compare(it.Key(), end) < 0; visits++ {
		token, keyspaceBytes, key, err := layout.SplitKey(it.Key())
		if err != nil {
			return err
		}
		if keyspace != string(keyspaceBytes) { // Neighbours in one keyspace share the string, which saves allocations.
			keyspace = string(keyspaceBytes)
		}

		rec, err := decodeRecord(it.Value(), s.ids.bytes)
		if err == nil {
			err = s.awaitDurable(rec.stored) // Pebble shows records that a crash could still take back.
		}
		if err != nil {
			return readError(token, keyspace, err)
		}

		more, err := each(coord.Position{Token: token, Keyspace: keyspace, Key: string(key)}, &rec)
		if err != nil || !more {
			return err
		}
		if visits%checkEvery == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		state = it.NextWithLimit(end)
	}
	return layout.Explain(it.Error()) // A damaged block also ends the loop, and must not pass for the end of the range.
}

// beginScan waits for the owner's turn (see package scanslots), and checks that the caller's epoch and expected disk
// generation are valid. The caller must call the returned function.
func (n *Node) beginScan(ctx context.Context, owner string, epoch, generation uint64) (end func(), err error) {
	if err := n.calls.scans.Acquire(ctx, owner); err != nil {
		return nil, fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, err)
	}
	if err = cmp.Or(n.Unavailable(), n.disk.Check(generation)); err == nil {
		err = n.ensureEpoch(ctx, epoch)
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

// Scan implements coord.Replica. It returns one page of the current keys, or of a snapshot.
func (n *Node) Scan(ctx context.Context, req coord.ScanRequest) (page coord.ScanPage, err error) {
	if err := checkScan(&req); err != nil {
		return page, err
	}
	if req.Claim != 0 && req.ClaimFor == 0 {
		// The request only ends a transaction's claims. Writers wait for this, so it does not queue behind other scans.
		n.claims.EndIntervals(req.Keyspace, req.Claim)
		return page, nil
	}
	if req.Snapshot != 0 {
		req.Epoch = 0 // A snapshot keeps its keys when the ring changes, so the epoch is not checked.
	}

	// Tenants and background work take turns, so that none of them can starve the others.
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
		return coord.ScanPage{}, err // The node is available, and only cannot list by name yet.
	}
	if err != nil {
		return coord.ScanPage{}, fmt.Errorf("%w: scan: %w", coord.ErrReplicaUnavailable, err)
	}
	return page, n.epoch.check(req.Epoch) // Keys may have left the node during the scan, if the ring has changed.
}

// checkScan rejects a malformed request.
func checkScan(req *coord.ScanRequest) error {
	if req.Limit < 1 || req.Limit > coord.MaxScanPage {
		return fmt.Errorf("%w: %w: limit %d", coord.ErrReplicaRejected, coord.ErrInvalidRequest, req.Limit)
	}
	if len(req.Tokens) > coord.MaxScanPage || !ascending(req.Tokens) {
		return fmt.Errorf("%w: %w: a scan takes at most %d tokens, in ascending order",
			coord.ErrReplicaRejected, coord.ErrInvalidRequest, coord.MaxScanPage)
	}
	if req.Order == coord.ByToken {
		return nil
	}

	// A scan by name may read through the cache, which has no snapshots, and no moments of storing.
	allCurrentKeys := req.Snapshot == 0 && req.DeadFor == 0 && req.Since == coord.Moment{}
	if req.Order > coord.ByNameReversed || req.Keyspace == "" || !allCurrentKeys {
		return fmt.Errorf("%w: %w: a scan by name needs a keyspace, and reads all current keys",
			coord.ErrReplicaRejected, coord.ErrInvalidRequest)
	}
	return nil
}

// scan reads a page from the database or a snapshot. indexed allows the use of the index by keyspace.
func (n *Node) scan(
	ctx context.Context, r pebble.Reader, indexed bool, req *coord.ScanRequest,
) (coord.ScanPage, error) {
	b := pageBuilder{req: *req, walk: *req, clock: &n.clock, pins: n.pins, now: n.clock.now(), wall: n.opts.Wall()}
	b.walk.Skip = slices.Clip(req.Skip) // An append must not write to the caller's array.
	if !indexed {
		b.walk.Keyspace = "" // The walk reads all keyspaces, and the builder filters.
	}
	b.page.At = coord.Moment{Incarnation: n.clock.incarnation, Clock: time.Duration(n.records.committed.Load())}

	if isCollection(req) {
		err := n.garbage.scan(ctx, &n.records, &b)
		b.page.Visited = b.visits // The coordinator paces the collection by this number.
		return b.page, err
	}
	if req.Order == coord.ByToken {
		err := n.journal.fillPage(ctx, r, &b)
		return b.page, err
	}
	err := n.names.walk(ctx, &b.walk, b.visit)
	n.names.finishPage(req, &b.page)
	if err == nil && len(b.unread) > 0 {
		err = n.names.readValues(ctx, b.page.Items, b.unread)
	}
	return b.page, err
}

// pageBuilder turns the records that a walk visits into one page of a scan.
type pageBuilder struct {
	req   coord.ScanRequest // req decides what is listed.
	walk  coord.ScanRequest // walk decides what is visited. Its Skip also has the folder that the walk is leaving.
	clock *nodeClock
	pins  *snapshot.Pins
	now   time.Duration // now is the node's running time at the start of the page.
	wall  time.Time

	page       coord.ScanPage
	visits     int // visits counts the records of all keyspaces, listed or not.
	bytes      int // bytes estimates the size of the items.
	valueBytes int // valueBytes is the size of the short values, even if the request filters them out.

	unread []int // unread has the indexes of the items whose values are wanted, but were not in the cache.
}

// visit is the visitor of the walk. It lists a record if the request asks for it, and ends the page at a limit.
func (b *pageBuilder) visit(at coord.Position, rec *record) (more bool, err error) {
	req := &b.req
	page := &b.page

	// A full page ends only at the next record, so that the page with the very last record has no Next.
	// A scan without values has a ValueBytes of 0, which must not make an empty page full.
	valuesFull := b.valueBytes >= max(req.ValueBytes, 1)
	if len(page.Items) == req.Limit || b.bytes > maxScanBytes || valuesFull {
		page.Next = &page.Items[len(page.Items)-1].Position
		return false, nil
	}

	if rec.head.Exists() && b.matches(&at) {
		b.add(&at, rec)
	}
	if listed := len(page.Items); req.Brief && listed >= growAtItems && listed == cap(page.Items) {
		page.Items = slices.Grow(page.Items, min(req.Limit, growFactor*listed)-listed)
	}

	// Records that are not listed cost work too. Without this limit, a page with few matches could read the whole disk.
	b.visits++
	if req.Order == coord.ByToken {
		page.ReadBytes += int64(coord.HeadBytes + len(at.Key) + len(rec.value))
	}
	if at.Keyspace == req.Keyspace {
		page.Visited++ // A tenant must neither pay for the keys of others, nor learn their number.
	}
	if b.visits == maxScanVisits || (req.MaxVisited != 0 && page.Visited == req.MaxVisited) {
		page.Next = new(at)
		return false, nil
	}
	return true, nil
}

// matches reports whether the request asks for a key. A walk also visits other keys, even those of other keyspaces.
func (b *pageBuilder) matches(at *coord.Position) bool {
	inKeyspace := b.req.Keyspace == "" || at.Keyspace == b.req.Keyspace
	return inKeyspace && strings.HasPrefix(at.Key, b.req.Prefix) && !b.req.Skips(at.Key)
}

// add lists a matching record, unless the request asks only for changed records or for garbage, and this is none.
func (b *pageBuilder) add(at *coord.Position, rec *record) {
	req := &b.req

	// A locked key always counts as changed, because its transaction may have committed without unlocking it yet.
	unchanged := !rec.stored.After(req.Since) && rec.head.Lock == nil
	if unchanged {
		return
	}

	item := coord.ScanItem{Position: *at, Head: rec.head}
	storedAt := b.clock.heldSince(rec.stored)
	if coord.IsLeaseKey(at.Key) && !rec.head.Tombstone {
		// A lease that cannot be decoded does not fail the scan. A client gets the error when acquiring that lease.
		item.Lease, _ = coord.ReadLease(&coord.Version{Head: rec.head, Value: rec.value}, b.age(storedAt))
	}
	if req.Brief {
		b.describeForListing(&item, rec) // A client's listing needs the value's size, and where a folder ends.
	}

	listed := true
	if req.DeadFor != 0 {
		item.Dead, listed = b.deadFor(&item, storedAt)
	}
	if !listed {
		// This tells garbage collection how old the garbage is that must still wait.
		b.page.OldestUnlisted = max(b.page.OldestUnlisted, item.Dead)
		return
	}

	if req.ValueBytes > 0 {
		b.includeValue(&item, rec)
	}
	b.page.Items = append(b.page.Items, item)
	const metadataBytes = 64 // This is an estimate for the head, and for each entry of its clock.
	b.bytes += len(at.Keyspace) + len(at.Key) + metadataBytes*(1+len(rec.head.Clock))
}

// describeForListing sets the fields of coord.ScanRequest.Brief.
func (b *pageBuilder) describeForListing(item *coord.ScanItem, rec *record) {
	item.Size = int32(rec.size)
	item.Sized = true

	// One live key shows that its folder exists, so the walk skips the rest. It never returns to an earlier folder.
	folder := coord.Folder(item.Position.Key, b.req.Prefix, b.req.Delimiter)
	item.EndsFolder = folder != "" && rec.head.Live(b.wall)
	if item.EndsFolder {
		b.walk.Skip = append(b.walk.Skip[:len(b.req.Skip)], folder)
	}
}

// includeValue gives an item the record's value, if that is short and needs no further read.
func (b *pageBuilder) includeValue(item *coord.ScanItem, rec *record) {
	if rec.size > min(inlineBytes, coord.ShortValueBytes) {
		return
	}
	// A value that is left out counts too, so that the pages of all replicas end at the same key.
	b.valueBytes += rec.size
	b.bytes += rec.size

	if b.req.ValueFilter == coord.NoValues && rec.size > 0 {
		return
	}
	item.Valued = rec.loaded
	if !rec.loaded && b.req.ValueFilter == coord.AllValues {
		b.unread = append(b.unread, len(b.page.Items))
	}
	if !item.Valued || rec.size == 0 {
		return
	}
	item.Value = rec.value
	if b.req.Order == coord.ByToken { // A scan by name has copied the value already.
		item.Value = bytes.Clone(rec.value)
	}
}

// age returns how long the node has held a record. storedAt is the node's running time when it stored the record.
func (b *pageBuilder) age(storedAt time.Duration) time.Duration { return max(b.now-storedAt, 0) }

// deadFor returns how long an item has been deleted or expired, or 0, and whether a scan for garbage (see
// coord.ScanRequest.DeadFor) lists the item. Package garbage must index whatever can be listed.
func (b *pageBuilder) deadFor(item *coord.ScanItem, storedAt time.Duration) (dead time.Duration, listed bool) {
	req := &b.req
	age := b.age(storedAt)
	key := item.Position.Key
	head := &item.Head
	// A drop raises the low-water mark to the version's timestamp. A mark in the future would preempt new writes.
	// That does not concern a placeholder, whose drop raises no mark, or a lease, which first gets a tombstone.
	inPast := head.Timestamp <= b.wall.UnixNano()

	switch {
	case coord.IsStampedKey(key):
		// The record of a short-lived idempotency key may go only once the nodes refuse its retries. Forget does both.
		return 0, false
	case item.Lease != nil:
		return max(-item.Lease.Left, 0), item.Lease.Left <= 0 // A lease is garbage once it has run out.
	case head.Lock != nil:
		// Only the caller can find out whether a lock is abandoned, and then resolves it. A lock is never dead,
		// because its transaction may have committed.
		return 0, true
	case coord.IsRecordKey(key) && !head.Tombstone:
		// A dead coordinator may have left a transaction's record behind. The caller applies and deletes it, which
		// is safe at any age. So the record is not dead yet, and need not wait for a long grace period.
		return 0, age >= min(req.DeadFor, coord.RecordLifetime)
	case b.pins.MayDropEarly(&item.Position, head, storedAt):
		return age, true // This placeholder hides no value, not even in a backup, and so needs no grace period.
	case req.ReceiptTTL != 0 && coord.EndsByAge(key, head):
		return max(age-req.ReceiptTTL, 0), age >= req.ReceiptTTL && inPast // Retries need the receipt until then.
	case head.Tombstone:
		dead = age
	case head.Expires != 0:
		// The age is the limit, so that a wall clock which jumps ahead cannot make a new record old.
		dead = max(min(age, b.wall.Sub(time.Unix(0, head.Expires))), 0)
	}
	return dead, dead >= req.DeadFor && inPast
}

const (
	// maxSequentialSkip is how many consecutive unwanted records a walk reads before using the index.
	maxSequentialSkip = 8
	// maxIndexSkip is how many index entries a walk passes before it visits a record again, so that a page can end.
	maxIndexSkip = 256
)

// visitKeyspace passes the records in [first, end) to a visitor, but uses the index to skip long runs of records of
// other keyspaces, or in req.Skip. The work is proportional to the size of the keyspace.
func (s *records) visitKeyspace(
	ctx context.Context, records *pebble.Iterator, req *coord.ScanRequest, first, end []byte, each visitor,
) error {
	// The keyspace "" means all keyspaces. An index that is being rebuilt would skip records that are wanted.
	if req.Keyspace == "" || s.unindexed.Load() {
		return s.visit(ctx, records, first, end, each)
	}
	index, err := keyspaceIndex(records, req.Keyspace)
	if err != nil {
		return layout.Explain(err)
	}
	defer index.Close()

	for ctx.Err() == nil {
		// A step is cheaper than a seek, so the walk reads on until it meets a run of unwanted records.
		// The visitor gets those too, because it limits the work.
		var last coord.Position
		unwanted := 0
		err := s.visit(ctx, records, first, end, func(at coord.Position, rec *record) (bool, error) {
			more, err := each(at, rec)
			if err != nil || !more {
				return false, err
			}
			last = at
			if at.Keyspace == req.Keyspace && !req.Skips(at.Key) {
				unwanted = 0
			} else {
				unwanted++
			}
			return unwanted < maxSequentialSkip, nil
		})
		if err != nil {
			return err
		}
		if unwanted < maxSequentialSkip {
			return nil // The range has ended, or the visitor has enough.
		}

		first, err = nextRecord(index, req, last)
		if err != nil {
			return err
		}
		if first == nil || bytes.Compare(first, end) >= 0 {
			return nil // The keyspace has no further record in the range.
		}
	}
	return ctx.Err()
}

// keyspaceIndex returns an iterator over a keyspace's index entries, which sees the same snapshot as records does.
func keyspaceIndex(records *pebble.Iterator, keyspace string) (*pebble.Iterator, error) {
	lower := layout.AppendIndexPrefix(nil, keyspace)
	upper := layout.AppendIndexPrefix(nil, keyspace)
	upper[len(upper)-1]++
	return records.Clone(pebble.CloneOptions{IterOptions: &pebble.IterOptions{LowerBound: lower, UpperBound: upper}})
}

// nextRecord returns the Pebble key of the record after a position at which a walk continues, or nil.
// The iterator is bounded by the index entries of the keyspace.
func nextRecord(index *pebble.Iterator, req *coord.ScanRequest, after coord.Position) ([]byte, error) {
	skipped := 0
	start := layout.AppendIndexKey(nil, &coord.Position{Token: after.Token, Keyspace: req.Keyspace})
	for valid := index.SeekGE(start); valid; valid = index.Next() {
		// An entry ends with the token and the key. The key of start is empty.
		entry := index.Key()
		if len(entry) < len(start) {
			return nil, fmt.Errorf("decode index entry: %w: %d bytes", coord.ErrCorrupt, len(entry))
		}
		token := ring.Token(binary.BigEndian.Uint64(entry[len(start)-8:]))
		key := entry[len(start):]

		// Now and then even a skipped key is returned, because a page can end only at a visited record.
		if skipped < maxIndexSkip && req.Skips(string(key)) {
			skipped++
			continue
		}

		// The seek was by token alone, so it may have found records that the walk has passed.
		at := coord.Position{Token: token, Keyspace: req.Keyspace, Key: string(key)}
		if at.Compare(after) > 0 {
			return layout.AppendKey(nil, layout.Record, &at), nil
		}
	}
	return nil, layout.Explain(index.Error())
}
