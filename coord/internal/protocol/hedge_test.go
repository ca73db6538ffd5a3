package protocol

import "testing"

func TestHedgeBudget(t *testing.T) {
	var b hedgeBudget
	hedged := 0
	for range 10_000 {
		b.earn()
		if b.take() {
			hedged++
		}
	}
	if hedged != 10_000/hedgeCost {
		t.Errorf("%d of 10,000 operations were hedged, want one in %d", hedged, hedgeCost)
	}
}
