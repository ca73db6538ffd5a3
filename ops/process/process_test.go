package process

import (
	"context"
	"errors"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

// A failure of the store ends the process. It is the only error that is
// returned; its consequences while closing are logged.
func TestFailureEndsTheProcess(t *testing.T) {
	var log strings.Builder
	p := newProcess(hclog.New(&hclog.LoggerOptions{Output: &log}))
	var closed []string
	p.onClose("disk", func() error { closed = append(closed, "disk"); return nil })
	p.onClose("store", func() error { closed = append(closed, "store"); return errors.New("not flushed") })
	failed := make(chan error, 1)
	p.watch(failed)
	broken := errors.New("disk is full")
	failed <- broken

	err := p.close(p.run(t.Context(), storageShutdownTimeout, func(context.Context) error {
		if ready, _ := p.health.Ready(); ready {
			t.Error("the process is ready while it ends")
		}
		return errors.New("requests were cut off")
	}))
	if err != broken {
		t.Errorf("run and close returned %v, want %v", err, broken)
	}
	for _, consequence := range []string{"requests were cut off", "not flushed"} {
		if !strings.Contains(log.String(), consequence) {
			t.Errorf("%q is not logged: %s", consequence, log.String())
		}
	}
	if want := []string{"store", "disk"}; !slices.Equal(closed, want) {
		t.Errorf("closed %v, want %v", closed, want)
	}
}

func TestRequestedEnd(t *testing.T) {
	p := newProcess(hclog.NewNullLogger())
	p.onClose("store", func() error { return errors.New("not flushed") })
	p.watch(make(chan error))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := p.close(p.run(ctx, storageShutdownTimeout, func(context.Context) error { return nil }))
	if err == nil || err.Error() != "close store: not flushed" {
		t.Errorf("a process that cannot close its store returned %v", err)
	}
}

// A process with both roles leaves room for the coordinator's values, and warns if the budget has none.
func TestBothRolesShareTheMemory(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	t.Setenv("GOGC", "100")
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	const mib, held = 1 << 20, 512
	for _, c := range []struct {
		budget, store int64
		warns         bool
	}{{8224, 4096, false}, {1056, 384, false}, {544, 128, true}} {
		var log strings.Builder
		total, store := budgetBothRoles(hclog.New(&hclog.LoggerOptions{Output: &log}), c.budget*mib, held*mib)
		if total != c.budget*mib || store != c.store*mib || debug.SetMemoryLimit(-1) != total-programBytes ||
			(log.Len() > 0) != c.warns {
			t.Errorf("%d MiB: the store gets %d of %d MiB; log: %s", c.budget, store/mib, total/mib, &log)
		}
	}
}
