//go:build soak

package faults

import (
	"fmt"
	"sync"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

// A cluster runs two hours ahead, and then twice with the right time.
func TestClocksAreSetBack(t *testing.T) {
	const clients, rounds = 8, 20
	dir := t.TempDir()
	for run, program := range []string{buildSkewed(t), harness.Program(), harness.Program()} {
		p := harness.StartDevProgram(t, program, "-data", dir)
		c := p.Client(client.Options{})
		var all sync.WaitGroup
		for w := range clients {
			all.Go(func() {
				for i := range rounds {
					_, err := c.Increment(t.Context(), client.IncrementRequest{Key: "counter", Delta: 1})
					if err != nil {
						t.Errorf("run %d: %v", run, err)
					}
					if err := c.Put(t.Context(), fmt.Sprint(run, w, i%5), nil); err != nil {
						t.Errorf("run %d: %v", run, err)
					}
				}
			})
		}
		all.Wait()
		want := fmt.Sprint((run + 1) * clients * rounds)
		if got, err := c.Get(t.Context(), "counter"); err != nil || string(got) != want {
			t.Fatalf("run %d: the counter is %q, %v; want %s", run, got, err, want)
		}
		must.Succeed(t, c.Close())
		p.Kill()
	}
}
