package conformance

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

func acquire(t *testing.T, m *metadataTest, h coord.Metadata, id string) coord.Identity {
	t.Helper()
	identity, err := h.AcquireIdentity(m.ctx, id)
	if err != nil {
		t.Fatalf("acquire %q: %v", id, err)
	}
	if identity.Writer.ID != id {
		t.Errorf("acquired %q, got the writer %+v", id, identity.Writer)
	}
	return identity
}

func release(t *testing.T, identity coord.Identity) {
	t.Helper()
	if err := identity.Release(); err != nil {
		t.Errorf("release %+v: %v", identity.Writer, err)
	}
}

// WantTaken checks that a node id cannot be acquired because it is held, and returns the
// message of the error. A store that does not respond in time is given more.
func WantTaken(t *testing.T, h coord.Metadata, id string) string {
	t.Helper()
	for wait := 100 * time.Millisecond; ; wait *= 2 {
		ctx, cancel := context.WithTimeout(t.Context(), wait)
		got, err := h.AcquireIdentity(ctx, id)
		waited := ctx.Err() != nil
		cancel()
		if !waited || got.Release != nil || got.Writer != (coord.Writer{}) {
			t.Fatalf("acquire %q: got %+v, %v; want it to wait in vain", id, got.Writer, err)
		}
		if !errors.Is(err, coord.ErrMetadataUnavailable) {
			wantErr(t, "acquire "+id, err, coord.ErrNodeIDTaken, context.DeadlineExceeded)
			return fmt.Sprint(err)
		}
		if wait > timeout {
			t.Fatal(err)
		}
	}
}

func incarnations(t *testing.T, m *metadataTest) {
	handles := []coord.Metadata{m.open(t), m.open(t)}
	for _, id := range []string{"c1", "C1", "c1 ", "../c1", strings.Repeat("c", 256), "\u65e5\u672c"} {
		for want := uint64(1); want <= 4; want++ {
			identity := acquire(t, m, handles[want%2], id)
			if identity.Writer.Incarnation != want {
				t.Errorf("start %d of %q has incarnation %d", want, id, identity.Writer.Incarnation)
			}
			release(t, identity)
			release(t, identity) // no effect
		}
	}
}

func identityTaken(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	held := acquire(t, m, a, "c1")
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	for name, h := range map[string]coord.Metadata{"the same handle": a, "another handle": b} {
		rejection := WantTaken(t, h, "c1")
		for _, part := range []string{"c1", strconv.Itoa(os.Getpid()), host} {
			if !strings.Contains(rejection, part) {
				t.Errorf("second acquire by %s: %q does not name the holder: it lacks %q", name, rejection, part)
			}
		}
	}
	// Neither the failed attempts nor the second release of an old identity
	// release it.
	release(t, held)
	again := acquire(t, m, b, "c1")
	if again.Writer.Incarnation != held.Writer.Incarnation+1 {
		t.Errorf("after failed attempts the incarnation went from %d to %d, want one more",
			held.Writer.Incarnation, again.Writer.Incarnation)
	}
	release(t, held)
	WantTaken(t, a, "c1")
	release(t, again)
}

func identityWaits(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	held := acquire(t, m, a, "c1")
	other := acquire(t, m, b, "c2") // another id is free at once
	var released, acquired time.Time
	var group sync.WaitGroup
	group.Go(func() {
		identity, err := b.AcquireIdentity(m.ctx, "c1")
		acquired = time.Now()
		if err != nil {
			t.Errorf("acquire while held: %v", err)
			return
		}
		if identity.Writer.Incarnation != held.Writer.Incarnation+1 {
			t.Errorf("incarnation %d followed %d", identity.Writer.Incarnation, held.Writer.Incarnation)
		}
		release(t, identity)
	})
	time.Sleep(150 * time.Millisecond) // the other must not get the id, whether it waits yet or not
	released = time.Now()
	release(t, held)
	group.Wait()
	if acquired.Before(released) {
		t.Error("the id was acquired before it was released")
	}
	release(t, other)
}

func identityOneHolder(t *testing.T, m *metadataTest) {
	handles := []coord.Metadata{m.open(t), m.open(t)}
	const callers = 6
	var mu sync.Mutex
	holders := 0
	var seen []uint64
	for _, err := range concurrently(callers, func(i int) error {
		identity, err := handles[i%2].AcquireIdentity(m.ctx, "c1")
		if err != nil {
			return err
		}
		mu.Lock()
		holders++
		if holders != 1 {
			t.Errorf("%d hold the id at once", holders)
		}
		seen = append(seen, identity.Writer.Incarnation)
		mu.Unlock()
		time.Sleep(time.Millisecond) // long enough for the other to be noticed
		mu.Lock()
		holders--
		mu.Unlock()
		return identity.Release()
	}) {
		if err != nil {
			t.Fatal(err)
		}
	}
	for i, incarnation := range seen {
		if incarnation != uint64(i)+1 {
			t.Fatalf("incarnations in the order of holding: %d, want 1 to %d", seen, callers)
		}
	}
}

func concurrentIdentities(t *testing.T, m *metadataTest) {
	handles := []coord.Metadata{m.open(t), m.open(t)}
	const ids = 30
	held := make([]coord.Identity, ids)
	for i, err := range concurrently(ids, func(i int) (err error) {
		held[i], err = handles[i%2].AcquireIdentity(m.ctx, fmt.Sprintf("c%d", i))
		return err
	}) {
		if err != nil {
			t.Fatalf("acquire c%d: %v", i, err)
		}
	}
	for i, identity := range held {
		if want := (coord.Writer{ID: fmt.Sprintf("c%d", i), Incarnation: 1}); identity.Writer != want {
			t.Errorf("acquired %+v, want %+v", identity.Writer, want)
		}
		release(t, identity)
	}
}

func acquireAuto(t *testing.T, m *metadataTest, h coord.Metadata, want coord.Writer) coord.Identity {
	t.Helper()
	identity, err := h.AcquireIdentity(m.ctx, coord.AutoNodeID)
	if err != nil {
		t.Fatalf("acquire any id: %v", err)
	}
	if identity.Writer != want {
		t.Errorf("acquired %+v, want %+v", identity.Writer, want)
	}
	return identity
}

func autoIdentity(t *testing.T, m *metadataTest) {
	a := m.open(t)
	b := m.open(t)
	named := acquire(t, m, a, "coordinator-2")
	one := acquireAuto(t, m, a, coord.Writer{ID: "coordinator-1", Incarnation: 1})
	three := acquireAuto(t, m, a, coord.Writer{ID: "coordinator-3", Incarnation: 1})
	four := acquireAuto(t, m, b, coord.Writer{ID: "coordinator-4", Incarnation: 1})
	// The lowest free id is taken first, and its incarnation continues to
	// count.
	release(t, three)
	release(t, one)
	one = acquireAuto(t, m, b, coord.Writer{ID: "coordinator-1", Incarnation: 2})
	release(t, named)
	two := acquireAuto(t, m, b, coord.Writer{ID: "coordinator-2", Incarnation: 2})
	three = acquireAuto(t, m, a, coord.Writer{ID: "coordinator-3", Incarnation: 2})
	// An id that was taken automatically is held like any other.
	for _, h := range []coord.Metadata{a, b} {
		WantTaken(t, h, "coordinator-4")
	}
	for _, identity := range []coord.Identity{one, two, three, four} {
		release(t, identity)
	}
}

func concurrentAutoIdentities(t *testing.T, m *metadataTest) {
	handles := []coord.Metadata{m.open(t), m.open(t)}
	const ids = 30
	held := make([]coord.Identity, ids)
	for _, err := range concurrently(ids, func(i int) (err error) {
		held[i], err = handles[i%2].AcquireIdentity(m.ctx, coord.AutoNodeID)
		return err
	}) {
		if err != nil {
			t.Fatal(err)
		}
	}
	seen := map[string]bool{}
	for _, identity := range held {
		seen[identity.Writer.ID] = true
		if identity.Writer.Incarnation != 1 {
			t.Errorf("acquired %+v, want the first incarnation", identity.Writer)
		}
		release(t, identity)
	}
	for i := range ids {
		if id := fmt.Sprintf("coordinator-%d", i+1); !seen[id] {
			t.Errorf("of %d ids none is %s", ids, id)
		}
	}
}
