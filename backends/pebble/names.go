package pebble

import (
	"context"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/backfill"
	"github.com/pairdb/coordinator/backends/pebble/internal/gaps"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/names"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
)

// nameIndex lists the keys of each keyspace by name, with their heads. Package names describes the entries.
type nameIndex struct {
	names.Index
	records *records
	head    []byte // head is a reusable buffer.
}

func (x *nameIndex) apply(w *writer, changes []change) {
	for i := range changes {
		ch := &changes[i]
		switch {
		case ch.undecodable:
			x.Put(w.Batch, &ch.after.key, nil) // The head cannot be decoded either, so a listing fails as a read does.
		case ch.exists():
			x.head = appendRecordHead(x.head[:0], &ch.after.storedVersion, ch.storedAt(w))
			x.Put(w.Batch, &ch.after.key, x.head)
		case ch.existed():
			x.Remove(w.Batch, &ch.after.key)
		}
	}
}

// lose keeps the index readable if only records are lost, because listings have no other way to the names.
func (x *nameIndex) lose(w *writer, l *loss) {
	if l.total {
		w.RemoveAll(layout.Name)
		return
	}
	if l.touches(layout.Name) {
		x.LoseEntries(w.Batch)
	}
	if l.takesRecords() {
		x.LoseRecords(w.Batch) // Otherwise listings would show versions that the node no longer has.
	}
}

func (x *nameIndex) begin(w *writer, _ coord.ClusterVersion, noRecords bool) {
	x.Entries.Begin(w.Batch, noRecords)
	x.Heads.Begin(w.Batch, noRecords)
	w.whenDurable(x.publish)
}

func (x *nameIndex) next() []byte { return backfill.Lowest(x.Entries.Next(), x.Heads.Next()) }

func (x *nameIndex) advance(w *writer, next []byte) {
	x.Entries.Advance(w.Batch, next)
	x.Heads.Advance(w.Batch, next)
	w.whenDurable(x.publish)
}

func (x *nameIndex) publish() {
	x.Entries.Publish()
	x.Heads.Publish()
}

func (x *nameIndex) load(db *pebble.DB, _ *writer) error { return x.Load(db) }
func (x *nameIndex) save(w *writer)                      { x.Save(w.Batch) }
func (x *nameIndex) namespace() byte                     { return layout.Name }
func (x *nameIndex) harmless(value []byte) bool          { return !x.HasHead(value) }

// decode returns the record of an entry's head, without the value, once that record is durable.
func (x *nameIndex) decode(at *coord.Position, head []byte) (record, error) {
	records := x.records
	rec, _, err := decodeRecordHead(head, headcodec.Decoder{Intern: records.intern})
	if err == nil {
		err = records.awaitDurable(rec.stored) // Pebble shows entries that a crash could still take back.
	}
	if err != nil {
		return rec, readError(at.Token, at.Keyspace, err)
	}
	return rec, nil
}

// Sending a cached value is cheaper than a further call if the value has at most tinyValueBytes, or as long as the
// page has fewer than cheapPageBytes of values.
const (
	tinyValueBytes = 256
	cheapPageBytes = 16 << 10
)

// valueLimitOfScan returns the size up to which a listing by name wants the next value, after some bytes of values.
func valueLimitOfScan(req *coord.ListRequest, valueBytes int) int {
	switch {
	case req.ValueBytes == 0 || req.ValueFilter == coord.NoValues:
		return headOnly
	case req.ValueFilter == coord.CheapValues && valueBytes >= cheapPageBytes:
		return tinyValueBytes
	}
	return inlineBytes
}

// resolver finds the versions of the entries that one walk of the index visits.
type resolver struct {
	records *records
	heads   headcodec.Decoder
	buffer  []byte
}

func (x *nameIndex) newResolver() *resolver {
	return &resolver{records: x.records, heads: headcodec.Decoder{Intern: x.records.intern}}
}

// resolve fills in e with the durable version of e.key, given the head of the key's index entry. A value of up to
// valueLimit bytes is included if it needs no further read of the database. A lease always has its value.
func (r *resolver) resolve(e *entry, head []byte, valueLimit int) error {
	records := r.records
	isLease := coord.IsLeaseKey(e.key.Key)
	if isLease {
		valueLimit = inlineBytes // A scan reports the state of a lease, which is in the value.
	}
	if head == nil {
		return records.load(e, &r.buffer, valueLimit)
	}
	if valueLimit != headOnly {
		if _, cached := records.cache.getWith(r.heads, e, valueLimit); cached {
			return nil
		}
	}

	rec, _, err := decodeRecordHead(head, r.heads)
	if err != nil {
		return readError(e.key.Token, e.key.Keyspace, err)
	}
	// Pebble shows an entry before it is synced. The cache then has the previous version, which spares the wait.
	if !records.isDurable(rec.stored) || (isLease && !rec.loaded) {
		return records.load(e, &r.buffer, valueLimit)
	}
	*e = records.entryOf(e.key, &rec)
	return nil
}

// walk passes the records of a listing by name to a visitor, with the values that resolve finds, and skips gaps.
// A placeholder, and a record whose index entry is stale, have the zero head.
func (x *nameIndex) walk(ctx context.Context, req *coord.ListRequest, around gaps.List, each visitor) error {
	versions := x.newResolver()
	versions.heads.Brief = req.Brief

	// All keys share these variables, which saves allocations.
	var e entry
	var rec record

	visits := 0
	valueBytes := 0
	return x.WalkAround(x.records.db, req, around, func(at coord.Position, head []byte) (more bool, err error) {
		visits++
		if visits%checkEvery == 0 && ctx.Err() != nil {
			return false, ctx.Err()
		}

		e = entry{key: at}
		if err := versions.resolve(&e, head, valueLimitOfScan(req, valueBytes)); err != nil {
			return false, err
		}
		rec = record{e.storedVersion, coord.Moment{Incarnation: x.records.clock.incarnation, Clock: e.changedAt}}
		valueBytes += len(rec.value)

		// Tombstones are passed on, because they outvote stale values of other replicas. A placeholder hides no value.
		// It still counts as a visit, so that the work for a page stays limited.
		if coord.IsPlaceholder(at.Key, &rec.head) {
			rec = record{}
		}
		return each(at, &rec)
	})
}

// readValues concurrently reads the short values of the items with the given indexes.
func (x *nameIndex) readValues(ctx context.Context, items []coord.ScanItem, unread []int) error {
	lookups := make([]*lookup, len(unread))
	for i, at := range unread {
		lookups[i] = newLookup(keyOfItem(items[at].Position), inlineBytes)
	}
	x.records.loadAll(lookups, ctx.Err)

	for i, l := range lookups {
		if l.err != nil {
			return l.err
		}
		// The key may have changed since the walk, and the page must not pair a head with another version's value.
		item := &items[unread[i]]
		if l.loaded && !l.head.Stripped && l.head.Compare(&item.Head) == 0 {
			item.Value = l.value
			item.Valued = true
		}
	}
	return nil
}
