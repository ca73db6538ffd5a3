package pebble

import (
	"context"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/names"
	"github.com/pairdb/coordinator/coord"
)

// nameIndex connects the index by name to a Node.
type nameIndex struct {
	names.Index
	node *Node
	head []byte // head is a reusable buffer of the committer.
}

// add sets the entry of a record in a batch. add runs on the committer goroutine.
func (x *nameIndex) add(b *layout.Batch, at *coord.Position, rec *record) {
	x.head = x.head[:0]
	if rec.head.Exists() { // If the record cannot be decoded, neither can its head, and a listing fails as a read does.
		x.head = appendRecordHead(x.head, &rec.storedVersion, rec.stored)
	}
	x.Put(b, at, x.head)
}

// decode returns the record of an entry's head, without the value, once that record is durable.
func (x *nameIndex) decode(at *coord.Position, head []byte) (record, error) {
	records := &x.node.records
	rec, _, err := decodeRecordHead(head, records.ids.bytes)
	if err == nil {
		err = records.awaitDurable(rec.stored) // Pebble shows entries that a crash could still take back.
	}
	if err != nil {
		return rec, readError(at.Token, at.Keyspace, err)
	}
	return rec, nil
}

// walk passes the records of a scan by name to a visitor. It looks a key up only for a value, or for a missing head.
// A placeholder, and a record whose index entry is stale, have the zero head.
func (x *nameIndex) walk(ctx context.Context, req *coord.ScanRequest, each visitor) error {
	n := x.node
	// All keys share these variables, which saves allocations.
	var buffer []byte
	var e entry
	var rec record

	visits := 0
	return x.Walk(n.db, req, func(at coord.Position, head []byte) (more bool, err error) {
		visits++
		if visits%checkEvery == 0 && ctx.Err() != nil {
			return false, ctx.Err()
		}

		// A scan reports the state of a lease, which is in the value, even if no values are asked for.
		valueLimit := headOnly
		if req.ValueBytes > 0 || coord.IsLeaseKey(at.Key) {
			valueLimit = inlineBytes
		}
		if head != nil {
			rec, err = x.decode(&at, head)
			if err != nil {
				return false, err
			}
		}
		if head == nil || (rec.size > 0 && rec.size <= valueLimit) {
			e = entry{key: at}
			if err := n.records.load(&e, &buffer, valueLimit); err != nil {
				return false, err
			}
			rec = record{e.storedVersion, coord.Moment{Incarnation: n.clock.incarnation, Clock: e.changedAt}}
		}

		// Tombstones are passed on, because they outvote stale values of other replicas. A placeholder hides no value.
		// It still counts as a visit, so that the work for a page stays limited.
		if coord.IsPlaceholder(at.Key, &rec.head) {
			rec = record{}
		}
		return each(at, &rec)
	})
}

// finishPage does for a page what Node.finishRead does for a key: it consults the promises, and records the claim.
func (x *nameIndex) finishPage(req *coord.ScanRequest, page *coord.ScanPage) {
	n := x.node
	for i := range page.Items {
		if item := &page.Items[i]; item.Head.Expires != 0 {
			_, undecided := n.promises.Report(&item.Position, &item.Head, n.lowWaterMarks.of(item.Position.Token))
			item.Decided = undecided == 0
		}
	}

	if req.Claim == 0 {
		return
	}
	walked := coord.IntervalOf(req.Prefix, req.Start, req.End)
	if page.Next != nil {
		walked = walked.Through(page.Next.Key, req.Order == coord.ByNameReversed)
	}
	n.claims.ClaimInterval(req.Keyspace, walked, req.Claim, req.ClaimFor)
}
