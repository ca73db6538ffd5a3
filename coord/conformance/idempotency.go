package conformance

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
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
	// NoReservations is set if the store keeps no reservations, and if its TTL begins again when a record is completed.
	NoReservations bool
	// TTL is the argument of Open. The default is an hour.
	TTL time.Duration
	// Around runs each case, for example in virtual time. It may be nil.
	Around func(*testing.T, func(*testing.T))
}

// Idempotency checks everything that coord.Idempotency promises. Only the assignment is exclusive in every store.
func Idempotency(t *testing.T, suite IdempotencySuite) {
	type namedCase struct {
		name string
		run  func(*recordCase)
	}
	cases := []namedCase{
		{"reserving again under one attempt is the same record", reserveAgain},
		{"assignment decides the version", assignDecides},
		{"the same assignment again changes nothing", assignAgain},
		{"another version of the same attempt changes nothing", assignOtherVersion},
		{"an assigned record outlives its lease", assignedOutlivesLease},
		{"an assigned record ends with the TTL", assignedEnds},
		{"complete notes the level", completeNotes},
		{"complete only raises the level", completeRaises},
		{"complete of another version does nothing", completeOther},
		{"complete without an assigned record does nothing", completeUnassigned},
		{"release of an assigned record does nothing", releaseOfAssigned},
		{"retract removes an assigned record", retractRemoves},
		{"retract of another attempt or version does nothing", retractOfAnother},
		{"records of other tenants, keys and idempotency keys are apart", recordsApart},
		{"of 64 concurrent assignments one version holds", concurrentAssignments},
		{"a context that has ended is an error", contextEnded},
		{"ping responds", pingResponds},
		{"another coordinator sees the same records", peerSees},
		{"after reopening everything is there", reopenKeepsRecords},
		{"of two attempts only one assigns", oneAssigns},
		{"an assignment after a release or a retraction is exclusive, too", assignLate},
		{"the zero attempt only looks a record up", assignLooksUp},
	}
	if !suite.NoReservations {
		cases = append(cases, []namedCase{
			{"reserve makes a record and keeps its fingerprint", reserveMakes},
			{"reserve returns the record that stands, unchanged", reserveStands},
			{"a reservation ends with its lease", leaseEnds},
			{"a reservation is not prolonged by asking", leaseNotProlonged},
			{"assignment without a record makes none", assignWithoutRecord},
			{"assignment of another attempt changes nothing", assignOfAnother},
			{"an assignment after the lease fails", assignAfterLease},
			{"an assignment after another attempt took over fails", assignAfterTakeover},
			{"complete leaves the TTL as it is", completeKeepsTTL},
			{"release ends a reservation", releaseEnds},
			{"release of another attempt does nothing", releaseOfAnother},
			{"of 64 concurrent reserves one owns the record", concurrentReserves},
		}...)
	}
	if suite.Around == nil {
		suite.Around = func(t *testing.T, run func(*testing.T)) { run(t) }
	}
	ttl := cmp.Or(suite.TTL, time.Hour)
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			suite.Around(t, func(t *testing.T) {
				cc := &recordCase{t: t, suite: suite, ctx: t.Context(), ttl: ttl, lease: ttl / 60}
				cc.store, cc.advance = suite.Open(t, ttl)
				c.run(cc)
			})
		})
	}
}

// recordCase is one case of the suite.
type recordCase struct {
	t          *testing.T
	suite      IdempotencySuite
	ctx        context.Context
	store      coord.Idempotency
	advance    func(time.Duration)
	ttl, lease time.Duration
}

var recorded = coord.IdempotentRequest{Tenant: "t", Key: "k", IdempotencyKey: "i"}

func attemptID(n int) coord.AttemptID     { return coord.AttemptID{byte(n), byte(n >> 8), 0xa} }
func fingerprint(n int) coord.Fingerprint { return coord.Fingerprint{byte(n), byte(n >> 8), 0xf} }

// assigned returns a conditional version, whose completion every store must record.
func assigned(n int) coord.Head {
	v := version(1_700_000_000_000_000_000+int64(n), "c1", "")
	v.Clock = v.Clock.With("c2", 7, v.Timestamp-5)
	v.History = new(coord.Head).Changed(v.Ballot(), 0)
	return v.Head
}

func (c *recordCase) reserveKey(key coord.IdempotentRequest, attempt int) coord.IdempotencyRecord {
	c.t.Helper()
	record, err := c.store.Reserve(c.ctx, key, fingerprint(attempt), attemptID(attempt), c.lease)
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
	record, err := c.store.AssignVersion(c.ctx, recorded, fingerprint(attempt), attemptID(attempt), version,
		responseOf(&version))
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
		got.Level != want.Level || !sameHead(got.Version, want.Version) ||
		!bytes.Equal(got.Response, responseOf(&got.Version)) {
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
	if c.suite.NoReservations && want.State == coord.RecordReserved {
		want = reserved(999)
	}
	c.want(c.reserve(999), want)
}

// standsNot checks that there is no record. It creates one for attempt.
func (c *recordCase) standsNot(attempt int) {
	c.t.Helper()
	c.want(c.reserve(attempt), reserved(attempt))
}

func reserved(attempt int) coord.IdempotencyRecord {
	return coord.IdempotencyRecord{
		State: coord.RecordReserved, Fingerprint: fingerprint(attempt), Attempt: attemptID(attempt),
	}
}

func assignedRecord(attempt int, version coord.Head) coord.IdempotencyRecord {
	record := reserved(attempt)
	record.State = coord.RecordAssigned
	record.Version = version
	return record
}

func doneRecord(attempt int, version coord.Head, level coord.Level) coord.IdempotencyRecord {
	record := assignedRecord(attempt, version)
	record.State = coord.RecordDone
	record.Level = level
	return record
}
