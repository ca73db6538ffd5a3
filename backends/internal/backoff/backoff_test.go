package backoff

import (
	"context"
	"math"
	"testing"
	"time"
)

func TestDelay(t *testing.T) {
	for attempt, want := range map[int]time.Duration{0: 10, 1: 20, 2: 40, 3: 50, math.MaxInt: 50} {
		if got := Delay(attempt, 10, 50); got != want {
			t.Errorf("attempt %d: got %d, want %d", attempt, got, want)
		}
	}
}

func TestSleep(t *testing.T) {
	if !Sleep(t.Context(), time.Nanosecond) {
		t.Error("Sleep reports a cancellation that did not happen")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if Sleep(ctx, time.Hour) {
		t.Error("Sleep does not report the cancellation")
	}
}
