package conformance

import (
	"context"
	"errors"
	"sync"

	"github.com/pairdb/coordinator/coord"
)

func reserveMakes(c *recordCase) {
	c.want(c.reserve(1), reserved(1))
	c.stands(reserved(1))
}

func reserveStands(c *recordCase) {
	c.reserve(1)
	c.want(c.reserve(2), reserved(1))
	c.want(c.reserve(3), reserved(1))
}

func reserveAgain(c *recordCase) {
	c.reserve(1)
	c.want(c.reserve(1), reserved(1))
}

func leaseEnds(c *recordCase) {
	c.reserve(1)
	c.advance(c.lease + c.lease/10)
	c.standsNot(2)
	c.stands(reserved(2))
}

func leaseNotProlonged(c *recordCase) {
	c.reserve(1)
	c.advance(c.lease * 6 / 10)
	c.reserve(1)
	c.reserve(2)
	c.advance(c.lease * 6 / 10)
	c.want(c.reserve(3), reserved(3))
}

func assignDecides(c *recordCase) {
	c.reserve(1)
	c.want(c.assign(1, assigned(1)), assignedRecord(1, assigned(1)))
	c.stands(assignedRecord(1, assigned(1)))
}

func assignWithoutRecord(c *recordCase) {
	c.want(c.assign(1, assigned(1)), coord.IdempotencyRecord{})
	c.standsNot(2)
}

func assignOfAnother(c *recordCase) {
	c.reserve(1)
	c.want(c.assign(2, assigned(2)), reserved(1))
	c.want(c.assign(1, assigned(1)), assignedRecord(1, assigned(1)))
	c.want(c.assign(2, assigned(2)), assignedRecord(1, assigned(1)))
}

func oneAssigns(c *recordCase) {
	c.reserve(1)
	c.reserve(2)
	c.want(c.assign(1, assigned(1)), assignedRecord(1, assigned(1)))
	c.want(c.assign(2, assigned(2)), assignedRecord(1, assigned(1)))
	c.stands(assignedRecord(1, assigned(1)))
}

// assignLate lets a store reject or accept a late assignment, if all attempts then agree with that decision.
func assignLate(c *recordCase) {
	late := func(attempt int) {
		c.t.Helper()
		want := c.assign(attempt, assigned(attempt))
		if want.State == 0 {
			want = assignedRecord(9, assigned(9))
		}
		c.reserve(9)
		c.want(c.assign(9, assigned(9)), want)
		c.want(c.assign(attempt, assigned(attempt)), want)
		c.retract(int(want.Attempt[0]), want.Version)
	}
	c.reserve(1)
	c.release(1)
	late(1)
	c.standsNot(2)
	c.assign(2, assigned(2))
	c.retract(2, assigned(2))
	late(2)
}

func assignLooksUp(c *recordCase) {
	lookUp := func() coord.IdempotencyRecord {
		record, err := c.store.AssignVersion(c.ctx, recorded, coord.Fingerprint{}, coord.AttemptID{}, assigned(3), nil)
		if err != nil {
			c.t.Fatal(err)
		}
		return record
	}
	c.want(lookUp(), coord.IdempotencyRecord{})
	c.standsNot(1)
	c.assign(1, assigned(1))
	c.want(lookUp(), assignedRecord(1, assigned(1)))
}

func assignAgain(c *recordCase) {
	c.reserve(1)
	c.assign(1, assigned(1))
	c.want(c.assign(1, assigned(1)), assignedRecord(1, assigned(1)))
	c.complete(assigned(1), coord.One)
	c.want(c.assign(1, assigned(1)), doneRecord(1, assigned(1), coord.One))
}

func assignOtherVersion(c *recordCase) {
	c.reserve(1)
	c.assign(1, assigned(1))
	c.want(c.assign(1, assigned(2)), assignedRecord(1, assigned(1)))
	c.stands(assignedRecord(1, assigned(1)))
}

func assignAfterLease(c *recordCase) {
	c.reserve(1)
	c.advance(c.lease + c.lease/10)
	c.want(c.assign(1, assigned(1)), coord.IdempotencyRecord{})
	c.standsNot(2)
}

func assignAfterTakeover(c *recordCase) {
	c.reserve(1)
	c.advance(c.lease + c.lease/10)
	c.standsNot(2)
	c.want(c.assign(1, assigned(1)), reserved(2))
	c.want(c.assign(2, assigned(2)), assignedRecord(2, assigned(2)))
	c.want(c.assign(1, assigned(1)), assignedRecord(2, assigned(2)))
}

func assignedOutlivesLease(c *recordCase) {
	c.reserve(1)
	c.assign(1, assigned(1))
	c.advance(c.lease * 2)
	c.stands(assignedRecord(1, assigned(1)))
	c.want(c.assign(1, assigned(1)), assignedRecord(1, assigned(1)))
}

func assignedEnds(c *recordCase) {
	c.reserve(1)
	c.assign(1, assigned(1))
	c.advance(c.ttl * 9 / 10)
	c.stands(assignedRecord(1, assigned(1)))
	c.advance(c.ttl * 2 / 10)
	c.standsNot(2)
	c.want(c.assign(2, assigned(2)), assignedRecord(2, assigned(2)))
}

func completeNotes(c *recordCase) {
	c.reserve(1)
	c.assign(1, assigned(1))
	c.complete(assigned(1), coord.Quorum)
	c.stands(doneRecord(1, assigned(1), coord.Quorum))
}

func completeRaises(c *recordCase) {
	c.reserve(1)
	c.assign(1, assigned(1))
	for _, step := range []struct{ level, want coord.Level }{
		{coord.One, coord.One}, {coord.Quorum, coord.Quorum}, {coord.One, coord.Quorum},
		{coord.Quorum, coord.Quorum}, {coord.All, coord.All}, {coord.Quorum, coord.All},
	} {
		c.complete(assigned(1), step.level)
		c.stands(doneRecord(1, assigned(1), step.want))
	}
}

func completeOther(c *recordCase) {
	c.reserve(1)
	c.assign(1, assigned(1))
	c.complete(assigned(2), coord.Quorum)
	writer := assigned(1)
	writer.Writer.Incarnation++
	c.complete(writer, coord.Quorum)
	c.stands(assignedRecord(1, assigned(1)))
}

func completeUnassigned(c *recordCase) {
	c.complete(assigned(1), coord.Quorum)
	c.standsNot(1)
	c.complete(assigned(1), coord.Quorum)
	c.stands(reserved(1))
}

func completeKeepsTTL(c *recordCase) {
	c.reserve(1)
	c.assign(1, assigned(1))
	c.advance(c.ttl * 6 / 10)
	c.complete(assigned(1), coord.One)
	c.stands(doneRecord(1, assigned(1), coord.One))
	c.advance(c.ttl * 6 / 10)
	c.complete(assigned(1), coord.All)
	c.standsNot(2)
}

func releaseEnds(c *recordCase) {
	c.release(1)
	c.reserve(1)
	c.release(1)
	c.want(c.assign(1, assigned(1)), coord.IdempotencyRecord{})
	c.standsNot(2)
}

func releaseOfAnother(c *recordCase) {
	c.reserve(1)
	c.release(2)
	c.stands(reserved(1))
}

func releaseOfAssigned(c *recordCase) {
	c.reserve(1)
	c.assign(1, assigned(1))
	c.release(1)
	c.stands(assignedRecord(1, assigned(1)))
	c.complete(assigned(1), coord.One)
	c.release(1)
	c.stands(doneRecord(1, assigned(1), coord.One))
}

func (c *recordCase) retract(attempt int, version coord.Head) {
	c.t.Helper()
	if err := c.store.Retract(c.ctx, recorded, attemptID(attempt), version); err != nil {
		c.t.Fatalf("retract: %v", err)
	}
}

func retractRemoves(c *recordCase) {
	c.retract(1, assigned(1))
	c.reserve(1)
	c.assign(1, assigned(1))
	c.retract(1, assigned(1))
	c.want(c.reserve(2), reserved(2))
}

func retractOfAnother(c *recordCase) {
	c.reserve(1)
	c.retract(1, assigned(1))
	c.stands(reserved(1))
	c.assign(1, assigned(1))
	c.retract(2, assigned(1))
	c.retract(1, assigned(2))
	c.stands(assignedRecord(1, assigned(1)))
	c.complete(assigned(1), coord.One)
	c.retract(1, assigned(1))
	c.stands(doneRecord(1, assigned(1), coord.One))
}

func recordsApart(c *recordCase) {
	keys := []coord.IdempotentRequest{
		{Tenant: "a", Key: "b", IdempotencyKey: "c"},
		{Tenant: "ab", Key: "", IdempotencyKey: "c"},
		{Tenant: "a", Key: "bc", IdempotencyKey: ""},
		{Tenant: "a", Key: "", IdempotencyKey: "bc"},
		{Tenant: "a", Key: "b:c", IdempotencyKey: "d"},
		{Tenant: "a", Key: "b", IdempotencyKey: "c:d"},
		{Tenant: "a:b", Key: "c", IdempotencyKey: "d"},
		{Tenant: "a", Key: "b/c", IdempotencyKey: "d"},
		{Tenant: "a", Key: "\x01b", IdempotencyKey: "{c}"},
		{Tenant: "a", Key: "%01b", IdempotencyKey: "{c}"},
	}
	for i, key := range keys {
		c.want(c.reserveKey(key, i+1), reserved(i+1))
		version := assigned(i)
		_, err := c.store.AssignVersion(c.ctx, key, fingerprint(i+1), attemptID(i+1), version, responseOf(&version))
		if err != nil {
			c.t.Fatal(err)
		}
	}
	for i, key := range keys {
		c.want(c.reserveKey(key, 500), assignedRecord(i+1, assigned(i)))
	}
}

// concurrently makes one call for each of n attempts at the same time, and
// returns their results.
func (c *recordCase) concurrently(
	n int, call func(attempt int) (coord.IdempotencyRecord, error),
) []coord.IdempotencyRecord {
	c.t.Helper()
	records := make([]coord.IdempotencyRecord, n)
	errs := make([]error, n)
	start := make(chan struct{})
	var group sync.WaitGroup
	for i := range n {
		group.Go(func() {
			<-start
			records[i], errs[i] = call(i + 1)
		})
	}
	close(start)
	group.Wait()
	if err := errors.Join(errs...); err != nil {
		c.t.Fatal(err)
	}
	return records
}

func concurrentReserves(c *recordCase) {
	records := c.concurrently(64, func(attempt int) (coord.IdempotencyRecord, error) {
		return c.store.Reserve(c.ctx, recorded, fingerprint(attempt), attemptID(attempt), c.lease)
	})
	owners := 0
	for i, record := range records {
		c.want(record, records[0])
		if record.Attempt == attemptID(i+1) {
			owners++
		}
	}
	if owners != 1 {
		c.t.Errorf("%d attempts own the record, want 1", owners)
	}
}

func concurrentAssignments(c *recordCase) {
	c.reserve(1)
	records := c.concurrently(64, func(n int) (coord.IdempotencyRecord, error) {
		attempt := 1
		if n%4 == 0 {
			attempt = n // this attempt has not reserved
		}
		version := assigned(n)
		return c.store.AssignVersion(c.ctx, recorded, fingerprint(attempt), attemptID(attempt), version,
			responseOf(&version))
	})
	final := c.reserve(999)
	if final.State != coord.RecordAssigned || (final.Attempt != attemptID(1) && !c.suite.NoReservations) {
		c.t.Fatalf("got record %s, want an assignment of an attempt that was allowed to assign", recordText(final))
	}
	for _, record := range records {
		if record.State == coord.RecordAssigned || c.suite.NoReservations {
			c.want(record, final)
		} else {
			c.want(record, reserved(1)) // the reservation of another attempt, before the assignment
		}
	}
}

func contextEnded(c *recordCase) {
	ctx, cancel := context.WithCancel(c.ctx)
	cancel()
	_, err := c.store.Reserve(ctx, recorded, fingerprint(1), attemptID(1), c.lease)
	if !errors.Is(err, coord.ErrIdempotencyUnavailable) {
		c.t.Errorf("reserve: got error %v, want ErrIdempotencyUnavailable", err)
	}
}

func pingResponds(c *recordCase) {
	if err := c.store.Ping(c.ctx); err != nil {
		c.t.Error(err)
	}
}

func peerSees(c *recordCase) {
	if c.suite.Peer == nil {
		return // only one coordinator uses the store
	}
	first := c.store
	peer := c.suite.Peer(c.t, first)
	c.reserve(1)
	c.store = peer
	c.stands(reserved(1))
	c.store = first
	c.assign(1, assigned(1))
	c.store = peer
	c.stands(assignedRecord(1, assigned(1)))
	c.complete(assigned(1), coord.Quorum)
	c.store = first
	c.stands(doneRecord(1, assigned(1), coord.Quorum))
}

func reopenKeepsRecords(c *recordCase) {
	if c.suite.Reopen == nil {
		return // the data does not survive
	}
	c.reserve(1)
	c.store = c.suite.Reopen(c.t, c.store)
	c.stands(reserved(1))
	c.assign(1, assigned(1))
	c.store = c.suite.Reopen(c.t, c.store)
	c.stands(assignedRecord(1, assigned(1)))
	c.complete(assigned(1), coord.Quorum)
	c.store = c.suite.Reopen(c.t, c.store)
	c.stands(doneRecord(1, assigned(1), coord.Quorum))
	c.advance(2 * c.ttl) // A crash may prolong a record.
	c.standsNot(2)
}
