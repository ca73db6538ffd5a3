package pebble

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/names"
	"github.com/pairdb/coordinator/coord"
)

// nameIndex connects the index by name to a Node.
type nameIndex struct {
	names.Index
	node *Node
	wake chan struct{} // wake is signalled when the index may need to be built.
}

func (x *nameIndex) signal() {
	select {
	case x.wake <- struct{}{}:
	default:
	}
}

// build adds the missing entries whenever the index is incomplete, until the node is closed.
func (x *nameIndex) build() {
	n := x.node
	for {
		began := time.Now()
		more := make(chan bool, 1)
		err := n.calls.run(n.background, 0, func() error {
			defer func() { more <- x.Building() }()
			return x.step()
		})

		var pause <-chan time.Time // It stays nil if the index is complete, or the node has stopped.
		if err == nil {
			incomplete := <-more
			if incomplete {
				pause = time.After(time.Since(began)) // Writes get at least half of the committer's time.
			}
		} else if n.Unavailable() == nil && n.background.Err() == nil {
			n.warn(fmt.Errorf("build the index by name: %w", err))
			pause = time.After(warnEvery) // The cause, such as a full disk, may pass.
		}

		select {
		case <-n.background.Done():
			return
		case <-x.wake:
		case <-pause:
		}
	}
}

// step commits the next part of the index. step runs on the committer goroutine.
func (x *nameIndex) step() error {
	if !x.Building() {
		return nil
	}
	n := x.node
	if err := n.space.Check(); err != nil {
		return err
	}
	b := n.db.newBatch()
	defer b.Close()
	if err := x.Build(n.db, b); err != nil {
		return err
	}
	n.space.Write(int64(b.Len()))
	if err := n.db.commit(b); err != nil {
		return err
	}
	x.Publish()
	return nil
}

// walk passes the records of a scan by name to a visitor, and takes the records from the cache where possible.
// A placeholder, and a record whose index entry is stale, have the zero head.
func (x *nameIndex) walk(ctx context.Context, req *coord.ScanRequest, each visitor) error {
	n := x.node
	// All keys share these variables, which saves allocations.
	var buffer []byte
	var e entry
	var rec record

	visits := 0
	return x.Walk(n.db, req, func(at coord.Position) (bool, error) {
		visits++
		if visits%checkEvery == 0 && ctx.Err() != nil {
			return false, ctx.Err()
		}

		// A scan reports the state of a lease, which is in the value, even if no values are asked for.
		valueLimit := headOnly
		if req.ValueBytes > 0 || coord.IsLeaseKey(at.Key) {
			valueLimit = inlineBytes
		}
		e = entry{key: at}
		if err := n.records.load(&e, &buffer, valueLimit); err != nil {
			return false, err
		}

		// Tombstones are passed on, because they outvote stale values of other replicas. A placeholder hides no value.
		// It still counts as a visit, so that the work for a page stays limited.
		rec = record{e.storedVersion, coord.Moment{Incarnation: n.clock.incarnation, Clock: e.changedAt}}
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
