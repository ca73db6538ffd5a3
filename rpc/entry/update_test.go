package entry

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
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

func TestConditions(t *testing.T) {
	absent, present := condition{kind: ConditionAbsent}, condition{kind: ConditionPresent}
	same, other := condition{kind: ConditionVersion, version: someID}, condition{kind: ConditionVersion, version: otherID}
	for _, c := range []struct {
		name  string
		need  condition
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
		{"none", condition{}, coord.State{}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, write := range []coord.WriteRequest{{Value: []byte("new"), TTL: time.Minute}, {Delete: true}} {
				next, _, kind := run(writeIf(c.need, &write, coord.TypeString, false, 0), c.found)
				want := coord.MutationSet
				if write.Delete {
					want = coord.MutationDelete
				}
				if !c.holds {
					want = coord.MutationNone
				}
				if next.Kind != want || (kind == nil) != c.holds || !c.holds && kind != errConditionNotMet {
					t.Errorf("delete %v: update %d, error %v, want update %d", write.Delete, next.Kind, kind, want)
				}
				if next.Kind == coord.MutationSet && (string(next.Value) != "new" || next.Expires != updateTime.Add(time.Minute).UnixNano()) {
					t.Errorf("stores %+v", next)
				}
			}
		})
	}
}

func TestKeepTTL(t *testing.T) {
	update := writeIf(condition{}, &coord.WriteRequest{Value: []byte("new")}, coord.TypeString, true, 0)
	if next, _, _ := run(update, value("old")); next.Expires != inAnHour {
		t.Errorf("the new value expires at %d, want %d", next.Expires, inAnHour)
	}
	if next, _, _ := run(update, coord.State{Expires: 1}); next.Expires != 0 {
		t.Errorf("the first value expires at %d, want never", next.Expires)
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
			next, response, kind := run(increment(c.by, minute), c.found)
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
				t.Errorf("answers %v and stores %q until %d, want %d until %d", response, next.Value, next.Expires, c.want, expires)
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
	for outcome, reason := range map[coord.Outcome]string{coord.NotApplied: "CONTENTION", coord.InDoubt: "QUORUM_NOT_REACHED"} {
		if f := Explain(&coord.WriteError{Outcome: outcome, Err: coord.ErrContention}, ""); f.Reason != reason {
			t.Errorf("%v: %s, want %s", outcome, f.Reason, reason)
		}
	}
}

func TestHeldLeaseNamesItsHolder(t *testing.T) {
	stored, _ := coord.AcquireLease("a", "", time.Minute)(coord.State{}, updateTime)
	_, response := leaseUpdate(coord.AcquireLease("b", "", time.Minute))(coord.State{Exists: true, Value: stored.Value, Age: time.Second}, updateTime)
	f := Explain(response.(error), "")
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
