package jobs

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// stepsInAMinute counts the steps of a job in a minute of virtual time. Each step takes 100 ms.
func stepsInAMinute(t *testing.T, bytes int64, callsPerStep uint64) (steps int) {
	virtualtime.Test(t, func(t *testing.T) {
		var calls uint64
		job := NewSet(func() uint64 { return calls }).Begin("test")
		for began := time.Now(); time.Since(began) < time.Minute; steps++ {
			time.Sleep(100 * time.Millisecond)
			calls += callsPerStep
			must.Succeed(t, job.Rest(t.Context(), bytes))
		}
	})
	return steps
}

func TestJobKeepsItsRate(t *testing.T) {
	if steps := stepsInAMinute(t, BytesPerSecond/2, 0); steps != 120 {
		t.Errorf("%d steps, want 120", steps)
	}
}

func TestJobYieldsToClients(t *testing.T) {
	alone := stepsInAMinute(t, 1, 0)
	besideClients := stepsInAMinute(t, 1, 1)
	if alone != 600 || besideClients != 200 {
		t.Errorf("%d steps alone and %d beside clients, want 600 and 200", alone, besideClients)
	}
}
