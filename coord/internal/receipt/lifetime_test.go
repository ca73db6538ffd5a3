package receipt

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// A receipt of cluster version 1 has an expiry time, which may be later than today's TTL allows.
func TestNoAgeEndsAReceiptWithAnExpiryTime(t *testing.T) {
	lifetime := Lifetime{TTL: time.Hour}
	now := time.Now()
	found := coord.State{Exists: true, Age: 2 * time.Hour, Expires: now.Add(time.Hour).UnixNano()}
	if !lifetime.Holds(&found) || lifetime.MayHaveEnded(&found, now) {
		t.Error("the receipt has ended")
	}
}
