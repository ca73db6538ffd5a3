package scanslots

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// node runs scans that end only when the test says so.
type node struct {
	*Slots
	t *testing.T

	mu      sync.Mutex
	started []string // started has the owners of the scans that have got a slot, in order.
	failed  []error
}

func withNode(t *testing.T, test func(*node)) {
	virtualtime.Test(t, func(t *testing.T) { test(&node{Slots: New(), t: t}) })
}

// arrive lets scans arrive, and returns when each of them runs, waits or has failed.
func (n *node) arrive(ctx context.Context, owner string, scans int) {
	for range scans {
		go func() {
			err := n.Acquire(ctx, owner)
			n.mu.Lock()
			defer n.mu.Unlock()
			if err != nil {
				n.failed = append(n.failed, err)
				return
			}
			n.started = append(n.started, owner)
		}()
	}
	synctest.Wait()
}

// fill gives each slot to a scan of another tenant, and returns those tenants.
func (n *node) fill() (owners []string) {
	for i := range allSlots {
		owners = append(owners, fmt.Sprint("filler", i))
		n.arrive(n.t.Context(), owners[i], 1)
	}
	return owners
}

// expectNext ends a scan of the owner ended, and checks who gets its slot.
func (n *node) expectNext(ended, next string) {
	n.t.Helper()
	n.started = nil
	n.Release(ended)
	synctest.Wait()
	if !slices.Equal(n.started, []string{next}) {
		n.t.Fatalf("after a scan of %q, the slot goes to %q, want %q", ended, n.started, next)
	}
}

func (n *node) expectFailures(count int, want error) {
	n.t.Helper()
	synctest.Wait()
	if len(n.failed) != count || slices.ContainsFunc(n.failed, func(err error) bool { return !errors.Is(err, want) }) {
		n.t.Fatalf("the errors are %v, want %d times %q", n.failed, count, want)
	}
}

func TestOneBusyOwnerMakesNobodyWait(t *testing.T) {
	for _, busy := range []string{"busy", Background} {
		withNode(t, func(n *node) {
			n.arrive(n.t.Context(), busy, 100)
			n.arrive(n.t.Context(), "neighbour", 1)
			if want := append(slices.Repeat([]string{busy}, ownerSlots), "neighbour"); !slices.Equal(n.started, want) {
				n.t.Errorf("started %q, want %q", n.started, want)
			}
		})
	}
}

func TestTenantsGetSlotsInRotation(t *testing.T) {
	withNode(t, func(n *node) {
		last := n.fill()[0]
		n.arrive(n.t.Context(), "a", 50)
		n.arrive(n.t.Context(), "b", 2)
		n.arrive(n.t.Context(), "c", 1)
		for _, next := range []string{"a", "b", "c", "a", "b", "a", "a"} {
			n.expectNext(last, next)
			last = next
		}
	})
}

func TestLongScansWinNoLargerShare(t *testing.T) {
	withNode(t, func(n *node) {
		n.arrive(n.t.Context(), "long", 3)
		n.arrive(n.t.Context(), "short", 2)
		n.arrive(n.t.Context(), "long", 10)
		n.arrive(n.t.Context(), "short", 10)
		for range 5 {
			n.expectNext("short", "short")
		}
	})
}

func TestBackgroundWorkKeepsOneSlotAmongManyTenants(t *testing.T) {
	withNode(t, func(n *node) {
		fillers := n.fill()
		for i := range 100 {
			n.arrive(n.t.Context(), fmt.Sprint("tenant", i), 1)
		}
		n.arrive(n.t.Context(), Background, 10)

		n.expectNext(fillers[0], Background)
		n.expectNext(fillers[1], "tenant0")
		n.expectNext(Background, Background)
		n.expectNext(fillers[2], "tenant1")
	})
}

func TestFullQueueRejectsOnlyItsOwner(t *testing.T) {
	withNode(t, func(n *node) {
		n.fill()
		n.arrive(n.t.Context(), "busy", maxOwnerWaiting+3)
		n.arrive(n.t.Context(), "neighbour", 2)
		n.expectFailures(3, ErrFull)
	})
}

func TestFullNodeAcceptsOneScanOfEachOwner(t *testing.T) {
	withNode(t, func(n *node) {
		n.fill()
		for i := range maxWaiting / maxOwnerWaiting {
			n.arrive(n.t.Context(), fmt.Sprint("busy", i), maxOwnerWaiting)
		}
		n.arrive(n.t.Context(), "neighbour", 3)
		n.expectFailures(2, ErrFull)
	})
}

func TestCancelledScansLeaveNothingBehind(t *testing.T) {
	withNode(t, func(n *node) {
		fillers := n.fill()
		ctx, cancel := context.WithCancel(n.t.Context())
		n.arrive(ctx, "impatient", 3)
		n.arrive(n.t.Context(), "patient", 1)

		// The first of the cancelled scans gets a slot before it notices the cancellation.
		n.Slots.mu.Lock()
		cancel()
		n.finish(n.queues[fillers[0]])
		n.Slots.mu.Unlock()
		n.expectFailures(3, context.Canceled)

		for _, owner := range append(fillers[1:], "patient") {
			n.Release(owner)
		}
		if n.running != 0 || n.Waiting() != 0 || len(n.queues) != 0 || n.rotation.Len() != 0 {
			n.t.Errorf("%d scans run and %d wait, in %d queues", n.running, n.Waiting(), len(n.queues))
		}
	})
}

func TestCloseWaitsOnlyForRunningScans(t *testing.T) {
	withNode(t, func(n *node) {
		fillers := n.fill()
		n.arrive(n.t.Context(), "waiting", 1)
		closed := make(chan struct{}, 1)
		go func() {
			n.Close()
			closed <- struct{}{}
		}()
		n.expectFailures(1, ErrClosed)

		for _, owner := range fillers {
			synctest.Wait()
			if len(closed) > 0 {
				n.t.Fatal("Close has returned while a scan runs")
			}
			n.Release(owner)
		}
		<-closed
		n.arrive(n.t.Context(), "late", 1)
		n.expectFailures(2, ErrClosed)
	})
}
