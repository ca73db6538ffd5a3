package limit

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

func TestAFewBytesOfAWatchDoNotWaitForQueries(t *testing.T) {
	l := New(Options{Tenant: coord.TenantLimits{BytesPerSecond: 1000}})
	l.ChargeWatch("shop", 1)
	l.tenant("shop", l.now()).bytes.owe(queriesAndWatches, 1_000_000, time.Now())

	l.ChargeWatch("shop", 100)
	if _, inDebt := l.WatchRoom("shop"); inDebt {
		t.Error("the watch must pause after a tenth of a second's bytes")
	}
}

func TestAWatchReadsLessAheadWhenMemoryIsShort(t *testing.T) {
	l := New(Options{MaxBytes: 16 << 20})
	before, _ := l.WatchRoom("shop")
	l.Account("shop").Hold(4 << 20)
	after, _ := l.WatchRoom("shop")
	if before != 1<<20 || after != Large {
		t.Errorf("the watch may read %d bytes ahead, and %d once its tenant's share is used", before, after)
	}
}
