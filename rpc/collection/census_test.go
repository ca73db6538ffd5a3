package collection

import (
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func TestCensusIsBoundedAndForgets(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var c Census
		warnings := 0
		write := func(tenant, key string, members int) {
			next := coord.Mutation{
				Kind: coord.MutationSet, Type: coord.TypeList, Value: Encode(coord.TypeList, make([]Member, members)),
			}
			if _, warn := c.Observe(tenant, key, new(coord.State), &next); warn {
				warnings++
			}
		}
		expect := func(entries, warned int) {
			t.Helper()
			if got := len(c.Large()); got != entries || warnings != warned {
				t.Fatalf("got %d entries and %d warnings, want %d and %d", got, warnings, entries, warned)
			}
		}
		write("a", "k", LargeMembers-1)
		expect(0, 0)
		write("a", "k", LargeMembers)
		write("a", "other", LargeMembers)
		expect(2, 1)
		time.Sleep(warnInterval)
		write("a", "k", LargeMembers)
		expect(2, 1)
		write("a", "other", LargeMembers)
		expect(2, 2)
		for i := range 20 {
			write("b", fmt.Sprint(i), LargeMembers+i)
		}
		expect(2+maxLargeOfTenant, 2)
		for i := range 100 {
			write(fmt.Sprint(i), "k", LargeMembers)
		}
		expect(maxLarge, 2)
		if first := c.Large()[0]; first.Key != "19" {
			t.Errorf("the first entry is %+v", first)
		}
		write("b", keyname.Stored(3, "19"), 2*LargeMembers)
		if first := c.Large()[0]; first.Database != 3 || first.Key != "19" {
			t.Errorf("a key of database 3 is listed as %+v", first)
		}
		time.Sleep(largeLifetime)
		expect(0, 2)
	})
}
