package conformance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// IdempotencySuite describes how to open idempotency stores of one kind.
type IdempotencySuite struct {
	// Open returns an empty store that keeps records for ttl, and closes it at
	// the end of the test. Advance lets time pass for the store: it moves the
	// store's clock, or the ends of its records.
	Open func(t *testing.T, ttl time.Duration) (store coord.Idempotency, advance func(time.Duration))
	// Peer opens the same store as another coordinator does, and closes it at
	// the end of the test. It is nil if only one process can use the store.
	Peer func(t *testing.T, store coord.Idempotency) coord.Idempotency
	// Reopen closes a store of Open and returns one with the same data and
	// clock. It is nil if the data does not survive.
	Reopen func(t *testing.T, store coord.Idempotency) coord.Idempotency
}

const (
	recordLease = time.Minute
	recordTTL   = time.Hour
)

// Idempotency checks everything that coord.Idempotency promises.
func Idempotency(t *testing.T, suite IdempotencySuite) {
	for _, c := range []struct {
		name string
		run  func(*recordCase)
	}{
		{"reserve makes a record and keeps its fingerprint", reserveMakes},
		{"reserve returns the record that stands, unchanged", reserveStands},
		{"reserving again under one attempt is the same record", reserveAgain},
		{"a reservation ends with its lease", leaseEnds},
		{"a reservation is not prolonged by asking", leaseNotProlonged},
		{"assignment decides the version", assignDecides},
		{"assignment without a record makes none", assignWithoutRecord},
		{"assignment of another attempt changes nothing", assignOfAnother},
		{"the same assignment again changes nothing", assignAgain},
		{"another version of the same attempt changes nothing", assignOtherVersion},
		{"an assignment after the lease fails", assignAfterLease},
		{"an assignment after another attempt took over fails", assignAfterTakeover},
		{"an assigned record outlives its lease", assignedOutlivesLease},
		{"an assigned record ends with the TTL", assignedEnds},
		{"complete notes the level", completeNotes},
		{"complete only raises the level", completeRaises},
		{"complete of another version does nothing", completeOther},
		{"complete without an assigned record does nothing", completeUnassigned},
		{"complete leaves the TTL as it is", completeKeepsTTL},
		{"release ends a reservation", releaseEnds},
		{"release of another attempt does nothing", releaseOfAnother},
		{"release of an assigned record does nothing", releaseOfAssigned},
		{"retract removes an assigned record", retractRemoves},
		{"retract of another attempt or version does nothing", retractOfAnother},
		{"records of other tenants, keys and idempotency keys are apart", recordsApart},
		{"of 64 concurrent reserves one owns the record", concurrentReserves},
		{"of 64 concurrent assignments one version holds", concurrentAssignments},
		{"a context that has ended is an error", contextEnded},
		{"ping responds", pingResponds},
		{"another coordinator sees the same records", peerSees},
		{"after reopening everything is there", reopenKeepsRecords},
	} {
		t.Run(c.name, func(t *testing.T) {
			cc := &recordCase{t: t, suite: suite, ctx: t.Context()}
			cc.store, cc.advance = suite.Open(t, recordTTL)
			c.run(cc)
		})
	}
}

// recordCase is one case of the suite.
type recordCase struct {
	t       *testing.T
	suite   IdempotencySuite
	ctx     context.Context
	store   coord.Idempotency
	advance func(time.Duration)
}

var recorded = coord.IdempotentRequest{Tenant: "t", Key: "k", IdempotencyKey: "i"}

func attemptID(n int) coord.AttemptID     { return coord.AttemptID{byte(n), byte(n >> 8), 0xa} }
func fingerprint(n int) coord.Fingerprint { return coord.Fingerprint{byte(n), byte(n >> 8), 0xf} }

func assigned(n int) coord.Head {
	v := version(1_700_000_000_000_000_000+int64(n), "c1", "")
	v.Clock = v.Clock.With("c2", 7, v.Timestamp-5)
	return v.Head
}

func (c *recordCase) reserveKey(key coord.IdempotentRequest, attempt int) coord.IdempotencyRecord {
	c.t.Helper()
	record, err := c.store.Reserve(c.ctx, key, fingerprint(attempt), attemptID(attempt), recordLease)
	if err != nil {
		c.t.Fatalf("reserve: %v", err)
	}
	return record
}

func (c *recordCase) reserve(attempt int) coord.IdempotencyRecord {
	c.t.Helper()
	return c.reserveKey(recorded, attempt)
}

func (c *recordCase) assign(attempt int, version coord.Head) coord.IdempotencyRecord {
	c.t.Helper()
	record, err := c.store.AssignVersion(c.ctx, recorded, attemptID(attempt), version, responseOf(&version))
	if err != nil {
		c.t.Fatalf("assignment: %v", err)
	}
	return record
}

// responseOf returns the response that is assigned with a version: none, a short or a long one.
func responseOf(version *coord.Head) []byte {
	if !version.Exists() {
		return nil
	}
	return bytes.Repeat([]byte{0, 0xff, 'a'}, []int{0, 1, coord.MaxResponseBytes / 3}[version.Timestamp%3])
}

func (c *recordCase) complete(version coord.Head, level coord.Level) {
	c.t.Helper()
	if err := c.store.Complete(c.ctx, recorded, version, level); err != nil {
		c.t.Fatalf("complete: %v", err)
	}
}

func (c *recordCase) release(attempt int) {
	c.t.Helper()
	if err := c.store.Release(c.ctx, recorded, attemptID(attempt)); err != nil {
		c.t.Fatalf("release: %v", err)
	}
}

func (c *recordCase) want(got, want coord.IdempotencyRecord) {
	c.t.Helper()
	if got.State != want.State || got.Fingerprint != want.Fingerprint || got.Attempt != want.Attempt ||
		got.Level != want.Level || !sameHead(got.Version, want.Version) || !bytes.Equal(got.Response, responseOf(&got.Version)) {
		c.t.Errorf("got record %s, want %s", recordText(got), recordText(want))
	}
}

func recordText(c coord.IdempotencyRecord) string {
	return fmt.Sprintf("{state %d, fingerprint %x, attempt %x, level %s, assigned %s}",
		c.State, c.Fingerprint[:3], c.Attempt[:3], c.Level, &c.Version)
}

// stands checks the current idempotency record by making another attempt.
// There must be a record, because otherwise this would create one.
func (c *recordCase) stands(want coord.IdempotencyRecord) {
	c.t.Helper()
	c.want(c.reserve(999), want)
}

// standsNot checks that there is no record. It creates one for attempt.
func (c *recordCase) standsNot(attempt int) {
	c.t.Helper()
	c.want(c.reserve(attempt), reserved(attempt))
}

func reserved(attempt int) coord.IdempotencyRecord {
	return coord.IdempotencyRecord{State: coord.RecordReserved, Fingerprint: fingerprint(attempt), Attempt: attemptID(attempt)}
}

func reservedRecord(attempt int) coord.IdempotencyRecord {
	return coord.IdempotencyRecord{State: coord.RecordReserved, Fingerprint: fingerprint(attempt), Attempt: attemptID(attempt)}
}

func assignedRecord(attempt int, version coord.Head) coord.IdempotencyRecord {
	record := reserved(attempt)
	record.State, record.Version = coord.RecordAssigned, version
	return record
}

func doneRecord(attempt int, version coord.Head, level coord.Level) coord.IdempotencyRecord {
	record := assignedRecord(attempt, version)
	record.State, record.Level = coord.RecordDone, level
	return record
}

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
	c.advance(recordLease + recordLease/10)
	c.standsNot(2)
	c.stands(reserved(2))
}

func leaseNotProlonged(c *recordCase) {
	c.reserve(1)
	c.advance(recordLease * 6 / 10)
	c.reserve(1)
	c.reserve(2)
	c.advance(recordLease * 6 / 10)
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
	c.advance(recordLease + recordLease/10)
	c.want(c.assign(1, assigned(1)), coord.IdempotencyRecord{})
	c.standsNot(2)
}

func assignAfterTakeover(c *recordCase) {
	c.reserve(1)
	c.advance(recordLease + recordLease/10)
	c.standsNot(2)
	c.want(c.assign(1, assigned(1)), reserved(2))
	c.want(c.assign(2, assigned(2)), assignedRecord(2, assigned(2)))
	c.want(c.assign(1, assigned(1)), assignedRecord(2, assigned(2)))
}

func assignedOutlivesLease(c *recordCase) {
	c.reserve(1)
	c.assign(1, assigned(1))
	c.advance(recordLease * 2)
	c.stands(assignedRecord(1, assigned(1)))
	c.want(c.assign(1, assigned(1)), assignedRecord(1, assigned(1)))
}

func assignedEnds(c *recordCase) {
	c.reserve(1)
	c.assign(1, assigned(1))
	c.advance(recordTTL + recordTTL/10)
	c.want(c.assign(1, assigned(1)), coord.IdempotencyRecord{})
	c.standsNot(2)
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
	c.advance(recordTTL * 6 / 10)
	c.complete(assigned(1), coord.One)
	c.stands(doneRecord(1, assigned(1), coord.One))
	c.advance(recordTTL * 6 / 10)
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
	c.want(c.reserve(2), reservedRecord(2))
}

func retractOfAnother(c *recordCase) {
	c.reserve(1)
	c.retract(1, assigned(1))
	c.want(c.reserve(2), reservedRecord(1))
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
		{Tenant: "", Key: "ab", IdempotencyKey: "c"},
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
	}
	for i, key := range keys {
		c.want(c.reserveKey(key, 500), reserved(i+1))
	}
}

// concurrently makes one call for each of n attempts at the same time, and
// returns their results.
func (c *recordCase) concurrently(n int, call func(attempt int) (coord.IdempotencyRecord, error)) []coord.IdempotencyRecord {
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
		return c.store.Reserve(c.ctx, recorded, fingerprint(attempt), attemptID(attempt), recordLease)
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
		return c.store.AssignVersion(c.ctx, recorded, attemptID(attempt), version, responseOf(&version))
	})
	final := c.reserve(999)
	if final.State != coord.RecordAssigned || final.Attempt != attemptID(1) {
		c.t.Fatalf("got record %s, want one that attempt 1 has assigned", recordText(final))
	}
	for _, record := range records {
		if record.State == coord.RecordAssigned {
			c.want(record, final)
		} else {
			c.want(record, reserved(1)) // the reservation of another attempt, before the assignment
		}
	}
}

func contextEnded(c *recordCase) {
	ctx, cancel := context.WithCancel(c.ctx)
	cancel()
	_, err := c.store.Reserve(ctx, recorded, fingerprint(1), attemptID(1), recordLease)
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
	c.advance(recordTTL + recordTTL/10)
	c.standsNot(2)
}
