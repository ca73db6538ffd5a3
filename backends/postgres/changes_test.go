package postgres

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// listen watches until the test ends and returns the changes after the initial Lost.
// Changes made shortly before the call may be among them.
func listen(t *testing.T, s *Store) <-chan coord.MetadataEvent {
	t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	changes := make(chan coord.MetadataEvent, 100)
	var group sync.WaitGroup
	group.Go(func() { s.Watch(ctx, func(c coord.MetadataEvent) { changes <- c }) })
	t.Cleanup(func() {
		stop()
		group.Wait()
	})
	if c := <-changes; !c.Lost {
		t.Errorf("the first change is %+v, want Lost", c)
	}
	return changes
}

func wantChange(t *testing.T, changes <-chan coord.MetadataEvent, want coord.MetadataEvent) {
	t.Helper()
	select {
	case c := <-changes:
		if c != want {
			t.Errorf("told of %+v, want %+v", c, want)
		}
	case <-time.After(10 * time.Second):
		t.Fatalf("not told of %+v", want)
	}
}
