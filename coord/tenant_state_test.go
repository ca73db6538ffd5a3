package coord_test

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

func TestUndonePeriodsAreKeptUntilTheyEnd(t *testing.T) {
	var state coord.TenantState
	now := time.Unix(0, 1000)
	for from := int64(100); from <= 600; from += 100 {
		period := &coord.UndonePeriod{From: from, To: from + 10, Until: 2000 + from}
		state = coord.StateChange{Undone: period}.Apply(state, now)
	}

	for from := int64(100); from <= 600; from += 100 {
		if !state.Undone.Covers(time.Unix(0, from+5), now) {
			t.Errorf("%+v has lost the period from %d", state, from)
		}
	}
	if state.Undone.Covers(time.Unix(0, 700), now) || state.Undone.Covers(time.Unix(0, 605), time.Unix(0, 2600)) {
		t.Errorf("%+v covers a later write, or a period that has ended", state)
	}
}
