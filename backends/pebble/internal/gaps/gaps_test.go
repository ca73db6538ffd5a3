package gaps

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

func between(low, high string) Interval { return Interval{[]byte(low), []byte(high)} }

func numbered(i int) Interval { return between(fmt.Sprintf("%04d/a", i), fmt.Sprintf("%04d/z", i)) }

func hides(s *Set, keyspace string, keys Interval) bool { return len(s.Of(keyspace).Within(keys)) > 0 }

func TestLimitsEvictTheSmallestGaps(t *testing.T) {
	s := NewSet(10_000, 2_000)
	s.Add("queue", numbered(0), 100, 1)
	for i := range 10_000 {
		keyspace := fmt.Sprint(i / 100)
		s.Add(keyspace, numbered(i), 8+i%50, 1)
		if s.Bytes() > 10_000 || s.Of(keyspace).size() > 2_000 || s.Bytes() != List(s.byWorth).size() {
			t.Fatalf("all gaps have %d bytes, and those of one keyspace %d", s.Bytes(), s.Of(keyspace).size())
		}
	}
	if !hides(s, "queue", numbered(0)) || len(s.byKeyspace) > len(s.byWorth) {
		t.Errorf("the largest gap is gone, or %d keyspaces are kept for %d gaps", len(s.byKeyspace), len(s.byWorth))
	}
}

func TestFullSetOfOldGapsAdmitsALongOne(t *testing.T) {
	s := NewSet(2_000, 2_000)
	for i := range 100 {
		s.Add("t", numbered(i), 1_000_000, 1)
	}
	s.Add("t", numbered(100), longGap, period)
	if !hides(s, "t", numbered(100)) {
		t.Error("the new gap was refused")
	}
}

func TestAppendsToOneQueueLeaveTheGapsOfItsNeighbours(t *testing.T) {
	s := NewSet(100_000, 100_000)
	s.Add("t", between("email/000000", "sms/999999"), 3_000_000, 1)
	for i := range 2_000 {
		s.Split("t", fmt.Append(nil, "email/", 500_000+i))
		s.Split("t", fmt.Append(nil, "export/", 500_000+i))
	}
	for _, queue := range []string{"email/", "export/", "sms/"} {
		if !hides(s, "t", between(queue+"1", queue+"2")) {
			t.Errorf("the gap of %s is gone", queue)
		}
	}
}

func TestRepeatedReportsLeaveAFullSetAsItIs(t *testing.T) {
	s := NewSet(2_000, 2_000)
	reportMissing := func(now time.Duration) List {
		for i := range 100 {
			if !hides(s, "t", numbered(i)) {
				s.Add("t", numbered(i), longGap, now)
			}
		}
		return s.Of("t")
	}
	if !slices.Equal(reportMissing(time.Second), reportMissing(2*time.Second)) {
		t.Error("the second reports have changed the gaps")
	}
}
