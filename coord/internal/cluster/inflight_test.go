package cluster

import (
	"errors"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func TestDrainWaitsForExtendedOperations(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		inFlight := InFlight{idle: make(chan struct{}, 1)}
		began := time.Now()
		if err := inFlight.Begin(); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(time.Second, func() {
			if err := inFlight.Begin(); !errors.Is(err, coord.ErrShuttingDown) {
				t.Errorf("Begin during the drain: %v", err)
			}
			inFlight.Extend()
			inFlight.End()
		})
		time.AfterFunc(2*time.Second, inFlight.End)
		if err := inFlight.Drain(t.Context()); err != nil || time.Since(began) != 2*time.Second {
			t.Errorf("Drain returns %v after %v, want nil after 2s", err, time.Since(began))
		}
	})
}
