package cluster

import (
	"maps"
	"strings"
	"testing"
	"time"
)

func TestHarness_Linearizable(t *testing.T) {
	write := func(value string, o outcome) operation {
		return operation{attempt: attempt{outcome: o}, kind: opWrite, written: value}
	}
	read := func(value string) operation {
		return operation{attempt: attempt{outcome: succeeded}, kind: opRead, found: value}
	}
	swap := func(expected, value, found string, o outcome) operation {
		return operation{attempt{outcome: o}, opSwap, expected, value, found}
	}
	for name, tc := range map[string]struct {
		sequence []operation
		want     bool
	}{
		"stale read":            {[]operation{write("a", succeeded), write("b", succeeded), read("a")}, false},
		"not applied, but read": {[]operation{write("a", notApplied), read("a")}, false},
		"in doubt, applied late": {
			[]operation{write("a", inDoubt), write("b", succeeded), read("b"), read("a")}, true,
		},
		"in doubt, never applied": {[]operation{write("a", inDoubt), read("")}, true},
		"in doubt, applied twice": {
			[]operation{write("a", inDoubt), read("a"), write("b", succeeded), read("a")}, false,
		},
		"two swaps of one value":     {[]operation{swap("", "a", "", succeeded), swap("", "b", "", succeeded)}, false},
		"swap on a write in doubt":   {[]operation{write("a", inDoubt), swap("a", "b", "", inDoubt), read("b")}, true},
		"swap without its condition": {[]operation{swap("a", "b", "", inDoubt), read("b")}, false},
	} {
		for i := range tc.sequence {
			tc.sequence[i].called = time.Duration(2 * i)
			tc.sequence[i].returned = time.Duration(2*i + 1)
		}
		if got := linearizable(tc.sequence); got != tc.want {
			t.Errorf("%s: linearizable is %v, want %v", name, got, tc.want)
		}
	}
}

func TestHarness_CheckCounter(t *testing.T) {
	increments := []increment{
		{attempt{outcome: succeeded}, "a", "0"},
		{attempt{outcome: inDoubt}, "b", ""},
		{attempt{outcome: notApplied}, "c", ""},
	}
	for final, valid := range map[string]bool{
		"a": true, "a b": true, "": false, "b a": false, "a b b": false, "a c": false,
	} {
		if err := checkCounter(increments, strings.Fields(final)); (err == nil) != valid {
			t.Errorf("final value %q: got %v, want valid: %v", final, err, valid)
		}
	}
}

func TestHarness_CheckTenures(t *testing.T) {
	for second, valid := range map[tenure]bool{
		{"next", 6, 10, 20}: true, {"overlap", 6, 9, 20}: false, {"same token", 5, 10, 20}: false,
	} {
		if err := checkTenures([]tenure{second, {"first", 5, 0, 10}}); (err == nil) != valid {
			t.Errorf("%s: got %v, want valid: %v", second.holder, err, valid)
		}
	}
}

func TestHarness_FailedRunReportsSeedHistoryAndLog(t *testing.T) {
	err := Try(t, Config{Seed: 42}, func(c *Cluster) {
		c.Start(Registers(1, 1))
		c.Stop()
		c.Put(registerPrefix+"0", "not in the history")
		c.Node("n1").Crash()
		c.Verify()
	})
	for _, want := range []string{"seed 42", "not linearizable", `found="not in the history"`, "n1 crashes"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the report lacks %q: %v", want, err)
		}
	}
}

func TestHarness_Existence(t *testing.T) {
	write := func(value string, called, returned time.Duration, o outcome) operation {
		return operation{
			attempt: attempt{called: called, returned: returned, outcome: o}, kind: opWrite, written: value,
		}
	}
	created := write("a", 3, 5, succeeded)
	h := history{byKey: map[string][]operation{
		"created": {
			write("", 1, 2, succeeded), created, write("", 6, 7, notApplied), write("", 21, 22, succeeded),
		},
		"deleted":            {created, write("", 6, 7, succeeded)},
		"created later":      {write("a", 21, 22, succeeded)},
		"created meanwhile":  {write("a", 9, 11, succeeded)},
		"concurrent writes":  {write("", 1, 4, succeeded), created},
		"a deletion is open": {write("", 1, 2, inDoubt), created},
	}}
	want := map[string]bool{"known": true, "created": true, "deleted": false, "created later": false}
	if got := h.existence(map[string]bool{"known": true}, attempt{called: 10, returned: 20}); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
