package backoff

import (
	"context"
	"math"
	"testing"
	"time"
)

func TestCeiling(t *testing.T) {
	for failures, want := range map[int]time.Duration{0: 10, 1: 10, 2: 20, 3: 40, 4: 50, math.MaxInt: 50} {
		if got := Ceiling(failures, 10, 50); got != want {
			t.Errorf("%d failures: got %d, want %d", failures, got, want)
		}
	}
}

func TestDelaysGrowAndVary(t *testing.T) {
	b := Backoff{First: time.Second, Limit: 4 * time.Second}
	seen := map[time.Duration]bool{}
	for range 100 {
		for _, ceiling := range []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, 4 * time.Second} {
			d := b.Next()
			seen[d] = true
			if d < ceiling/2 || d > ceiling {
				t.Fatalf("got a delay of %v, want %v to %v", d, ceiling/2, ceiling)
			}
		}
		b.Reset()
	}
	if len(seen) < 100 {
		t.Errorf("400 delays have only %d different lengths", len(seen))
	}
	if d := Jitter(-time.Second); d != 0 {
		t.Errorf("a negative delay became %v", d)
	}
}

func TestWake(t *testing.T) {
	wake := make(chan struct{})
	close(wake)
	if !Wait(t.Context(), time.Hour, wake) {
		t.Error("Wait reports a cancellation that did not happen")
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
