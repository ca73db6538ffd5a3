package entry

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/lease"
	"github.com/pairdb/coordinator/rpc/limit"
)

var (
	updateTime = time.Unix(1_800_000_000, 0)
	inAnHour   = updateTime.Add(time.Hour).UnixNano()
	someID     = coord.ChangeID{Timestamp: 5, Writer: 7}
	otherID    = coord.ChangeID{Timestamp: 6, Writer: 7}
)

// value returns the state of a key with a value, which expires in an hour.
func value(text string) coord.State {
	return coord.State{Exists: true, Value: []byte(text), Expires: inAnHour, Change: someID}
}

// deleted is the state of a key that was deleted.
var deleted = coord.State{Change: someID}

// run runs an UpdateFunc. Kind is that of its error, if it rejects.
func run(update coord.UpdateFunc, found coord.State) (next coord.Mutation, response any, kind error) {
	next, response = update(found, updateTime)
	if err, ok := response.(error); ok {
		return next, nil, errors.Unwrap(err)
	}
	return next, response, nil
}

func ifVersion(id coord.ChangeID) Condition {
	return ConditionOf(&pb.Condition{Test: &pb.Condition_Version{Version: id.String()}})
}

func TestConditions(t *testing.T) {
	absent := Condition{Kind: ConditionAbsent}
	present := Condition{Kind: ConditionPresent}
	same := ifVersion(someID)
	other := ifVersion(otherID)
	for _, c := range []struct {
		name  string
		need  Condition
		found coord.State
		holds bool
	}{
		{"absent", absent, coord.State{}, true},
		{"absent, deleted", absent, deleted, true},
		{"absent, exists", absent, value("old"), false},
		{"present", present, value("old"), true},
		{"present, empty value", present, value(""), true},
		{"present, deleted", present, deleted, false},
		{"version", same, value("old"), true},
		{"version, changed", other, value("old"), false},
		{"version, never written", same, coord.State{}, false},
		{"version, deleted", same, deleted, false},
		{"none", Condition{}, coord.State{}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, write := range []KeyRequest{{Value: []byte("new"), Expiry: AfterSeconds(60)}, {Delete: true}} {
				write.Condition = c.need
				next, _, kind := run(writeIf(&write, coord.TypeString), c.found)
				want := coord.MutationSet
				if write.Delete {
					want = coord.MutationDelete
				}
				if !c.holds {
					want = coord.MutationNone
				}
				if next.Kind != want || (kind == nil) != c.holds || (!c.holds && kind != errConditionNotMet) {
					t.Errorf("delete %v: update %d, error %v, want update %d", write.Delete, next.Kind, kind, want)
				}
				if next.Kind == coord.MutationSet &&
					(string(next.Value) != "new" || next.Expires != updateTime.Add(time.Minute).UnixNano()) {
					t.Errorf("stores %+v", next)
				}
			}
		})
	}
}

func TestKeepTTL(t *testing.T) {
	update := writeIf(&KeyRequest{Expiry: Expiry{Kind: ExpiryKeep}}, coord.TypeString)
	if next, _, _ := run(update, value("old")); next.Expires != inAnHour {
		t.Errorf("the new value expires at %d, want %d", next.Expires, inAnHour)
	}
	if next, _, _ := run(update, coord.State{Expires: 1}); next.Expires != 0 {
		t.Errorf("the first value expires at %d, want never", next.Expires)
	}
}

func TestExpiryOfAMessage(t *testing.T) {
	const invalid = -1
	for m, want := range map[*pb.Step]int64{
		{}:                              0,
		{TtlSeconds: 60}:                updateTime.Add(time.Minute).UnixNano(),
		{KeepTtl: true}:                 inAnHour,
		{ExpiresAtMs: 7}:                7e6,
		{ExpiresAtMs: MaxExpiresAt}:     MaxExpiresAt * 1e6,
		{ExpiresAtMs: MaxExpiresAt + 1}: invalid,
		{ExpiresAtMs: -1}:               invalid,
		{TtlSeconds: -1}:                invalid,
		{TtlSeconds: math.MaxInt64}:     invalid,
		{TtlSeconds: 1, KeepTtl: true}:  invalid,
		{TtlSeconds: 1, ExpiresAtMs: 1}: invalid,
		{KeepTtl: true, ExpiresAtMs: 1}: invalid,
	} {
		checker := Checker{opts: new(Options)}
		r := KeyRequest{Tenant: "t", Key: "k", Expiry: ExpiryOf(m)}
		got := r.Expiry.End(new(value("old")), updateTime)
		if _, err := checker.write(&r, updateTime); errors.Is(err, coord.ErrInvalidRequest) {
			got = invalid
		}
		if got != want {
			t.Errorf("{%v} ends at %d, want %d", m, got, want)
		}
		r.Delete = true
		if _, err := checker.write(&r, updateTime); (err == nil) != (want == 0) {
			t.Errorf("a delete with {%v}: %v", m, err)
		}
	}
}

// A retry may reach a coordinator of another release, which must compute the same fingerprint.
func TestFingerprintsAreThoseOfEarlierReleases(t *testing.T) {
	for want, r := range map[string]KeyRequest{
		"68b3ff3d2ec14b964bd776d78d1777cd": {Expiry: ExpiryOf(&pb.Step{KeepTtl: true})},
		"9c29925f9259a271fa6d8c9b34919ced": {Expiry: ExpiryOf(&pb.Step{ExpiresAtMs: 4e12})},
		"b214642327b40749f40c1e277a9f897b": {Expiry: AfterSeconds(60), Condition: Condition{Kind: ConditionAbsent}},
		"c5e8e51455ae87cd038deca5073df831": {
			Expiry: Expiry{Kind: ExpiryAfter, Time: time.Minute}, Condition: Condition{NoneOf: &Versions{All: true}},
		},
		"7e56a3256ebbdd2561b1890703d4f82c": {Condition: ifVersion(someID)},
		"4a585d602c3548ce96711bfe5d9a27e0": {Delete: true, Condition: Condition{Kind: ConditionPresent}},
		"5f438e8fe831b7a8bdcb76e92d1029de": {Expiry: AfterSeconds(60)},
	} {
		checker := Checker{opts: new(Options)}
		r.Tenant = "t"
		r.Key = "k"
		r.IdempotencyKey = "once"
		update, err := checker.conditional(&r, updateTime)
		if !r.conditional() {
			update, err = checker.increment(&r, &Increment{Delta: 1}, updateTime)
		}
		if got := hex.EncodeToString(update.Fingerprint[:]); err != nil || got != want {
			t.Errorf("%+v has the fingerprint %s, want %s: %v", r, got, want, err)
		}
	}
}

func TestIncrement(t *testing.T) {
	const minute = time.Minute
	for _, c := range []struct {
		name  string
		by    Increment
		found coord.State
		want  int64
		kind  error
	}{
		{"creates", Increment{Delta: 2}, coord.State{}, 2, nil},
		{"initial", Increment{Delta: -2, Initial: 10}, deleted, 8, nil},
		{"adds", Increment{Delta: 2, Initial: 10}, value("40"), 42, nil},
		{"below zero", Increment{Delta: -2}, value("1"), -1, nil},
		{"at the bounds", Increment{Delta: -1, Min: new(int64(0)), Max: new(int64(0))}, value("1"), 0, nil},
		{"below min", Increment{Delta: -2, Min: new(int64(0))}, value("1"), 0, errOutOfBounds},
		{"above max", Increment{Delta: 1, Max: new(int64(5))}, value("5"), 0, errOutOfBounds},
		{"initial above max", Increment{Delta: 0, Initial: 6, Max: new(int64(5))}, coord.State{}, 0, errOutOfBounds},
		{"largest", Increment{Delta: 1}, value("9223372036854775806"), math.MaxInt64, nil},
		{"overflow", Increment{Delta: 1}, value("9223372036854775807"), 0, errOutOfBounds},
		{"underflow", Increment{Delta: math.MinInt64}, value("-1"), 0, errOutOfBounds},
		{"text", Increment{Delta: 1}, value("one"), 0, errNotANumber},
		{"empty", Increment{Delta: 1}, value(""), 0, errNotANumber},
		{"newline", Increment{Delta: 1}, value("1\n"), 0, errNotANumber},
		{"leading zero", Increment{Delta: 1}, value("01"), 0, errNotANumber},
		{"too large", Increment{Delta: 1}, value("9223372036854775808"), 0, errNotANumber},
	} {
		t.Run(c.name, func(t *testing.T) {
			next, response, kind := run(increment(c.by, AfterSeconds(60)), c.found)
			if kind != c.kind {
				t.Fatalf("error %v, want %v", kind, c.kind)
			}
			if kind != nil {
				if next.Kind != coord.MutationNone {
					t.Errorf("changes the key: %+v", next)
				}
				return
			}
			expires := updateTime.Add(minute).UnixNano()
			if c.found.Exists {
				expires = c.found.Expires
			}
			if n, ok := ParseNumber(next.Value); !ok || n != c.want || response != c.want || next.Expires != expires {
				t.Errorf("answers %v and stores %q until %d, want %d until %d",
					response, next.Value, next.Expires, c.want, expires)
			}
		})
	}
}

func TestRejectionsContainTheValue(t *testing.T) {
	long := make([]byte, maxCurrent+1)
	for name, c := range map[string]struct {
		found coord.State
		want  Current
	}{
		"absent":      {deleted, Current{Absent: true}},
		"small":       {value("old"), Current{Value: []byte("old"), Version: someID.String()}},
		"empty":       {value(""), Current{Value: []byte{}, Version: someID.String()}},
		"too large":   {value(string(long)), Current{Omitted: true, Version: someID.String()}},
		"not fetched": {coord.State{Exists: true, Change: someID}, Current{Omitted: true, Version: someID.String()}},
	} {
		f := Explain(&rejectedError{kind: errConditionNotMet, current: currentOf(&c.found)}, "")
		if got := f.Current; got == nil || got.Absent != c.want.Absent || string(got.Value) != string(c.want.Value) ||
			got.Omitted != c.want.Omitted || got.Version != c.want.Version {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestContentionHasNoEffect(t *testing.T) {
	for outcome, reason := range map[coord.Outcome]string{
		coord.NotApplied: "CONTENTION", coord.InDoubt: "QUORUM_NOT_REACHED",
	} {
		if f := Explain(&coord.WriteError{Outcome: outcome, Err: coord.ErrContention}, ""); f.Reason != reason {
			t.Errorf("%v: %s, want %s", outcome, f.Reason, reason)
		}
	}
}

func TestHeldLeaseNamesItsHolder(t *testing.T) {
	f := Explain(&lease.HeldError{Holder: "a", Left: 59 * time.Second}, "")
	if f.Reason != "LEASE_HELD" || f.Code != FailedPrecondition || f.Holder != "a" || f.RetryAfter != 59*time.Second {
		t.Errorf("%+v", f)
	}
}

func TestOnlyTheValueOfALeaseMakesARenewalCostSpace(t *testing.T) {
	stored, _ := coord.AcquireLease("a", "abc", time.Minute)(coord.State{}, updateTime)
	found := coord.State{Exists: true, Value: stored.Value, Change: coord.ChangeID{Timestamp: 1 << 60}}
	for value, costs := range map[string]bool{"": false, "xyz": false, "abcd": true} {
		next, _ := coord.AcquireLease("a", value, time.Hour)(found, updateTime)
		if need := growth(coord.LeaseKey("n"), &found, &next); (need != limit.Need{}) != costs {
			t.Errorf("the value %q needs %v", value, need)
		}
	}
}

func TestBucketOfScriptsIsNeitherAValueNorACollection(t *testing.T) {
	warn := func(message string, _ ...any) { t.Error(message) }
	g, err := New(Options{Engine: &Engine{Tenants: new(instant)}, MaxValue: 1, Warn: warn})
	if err != nil {
		t.Fatal(err)
	}
	update := writeIf(&KeyRequest{Value: binary.AppendUvarint([]byte{10}, 1<<20)}, coord.ReceiptType)
	limited := coord.UpdateRequest{Update: update}
	g.Checker.applyLimits(&KeyRequest{Tenant: "t", Key: coord.ScriptsKey('a')}, &limited)
	_, _, err = run(limited.Update, deleted)
	if err != nil {
		t.Error(err)
	}
}
