//go:build race

package virtualtime

import (
	"runtime"
	"testing"
)

func TestOneProcessorUntilTheLastBubbleEnds(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	expect := func(t *testing.T, when string, want int) {
		t.Helper()
		if got := runtime.GOMAXPROCS(0); got != want {
			t.Errorf("%s: GOMAXPROCS is %d, want %d", when, got, want)
		}
	}
	var endOther func()
	Test(t, func(t *testing.T) {
		expect(t, "in a bubble", 1)
		endOther = limitProcessors()
	})
	expect(t, "while another bubble exists", 1)
	endOther()
	expect(t, "after the last bubble", 2)
}
