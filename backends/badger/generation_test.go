package badger

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/idempotency"
)

// checkpoints is a metadata store in memory.
type checkpoints struct{ saved sync.Map }

func (c *checkpoints) Checkpoint(_ context.Context, name string) ([]byte, error) {
	data, _ := c.saved.Load(name)
	b, _ := data.([]byte)
	return b, nil
}

func (c *checkpoints) SaveCheckpoint(_ context.Context, name string, data []byte) error {
	c.saved.Store(name, data)
	return nil
}

func TestOlderCopyIsRejected(t *testing.T) {
	clock := newWall()
	known := new(checkpoints)
	dir := t.TempDir()
	opts := IdempotencyOptions{Dir: filepath.Join(dir, "records"), TTL: time.Hour, Wall: clock.now, Checkpoints: known}
	open := func(opts IdempotencyOptions) *Idempotency { t.Helper(); return openTestIdempotency(t, opts) }
	closed := func(c *Idempotency) {
		t.Helper()
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
	}
	mustReserve := func(c *Idempotency) {
		t.Helper()
		if _, err := reserve(t, c, coord.AttemptID{1}); err != nil {
			t.Fatal(err)
		}
	}
	c := open(opts)
	mustReserve(c)
	closed(c)
	copied := filepath.Join(dir, "copy")
	if err := os.CopyFS(copied, os.DirFS(opts.Dir)); err != nil {
		t.Fatal(err)
	}
	c = open(opts)
	mustReserve(c)
	closed(c)

	accepting := opts
	accepting.Dir = filepath.Join(dir, "accepted")
	accepting.AcceptOlder = true
	accepting.Checkpoints = new(checkpoints)
	known.saved.Range(func(name, data any) bool {
		accepting.Checkpoints.(*checkpoints).saved.Store(name, data)
		return true
	})
	if err := os.CopyFS(accepting.Dir, os.DirFS(copied)); err != nil {
		t.Fatal(err)
	}
	mustReserve(open(accepting))

	opts.Dir = copied
	for range 2 { // another start changes nothing
		c = open(opts)
		_, err := reserve(t, c, coord.AttemptID{1})
		if !errors.Is(err, coord.ErrIdempotencyUnavailable) || !errors.Is(err, idempotency.ErrOlderCopy) {
			t.Fatalf("with an older copy: error %v", err)
		}
		if err := c.Ping(t.Context()); err == nil {
			t.Error("a store that refuses requests says that it works")
		}
		clock.advance(20 * time.Minute)
		closed(c)
	}
	c = open(opts)
	clock.advance(20 * time.Minute)
	mustReserve(c) // what is missing would have expired by now
}
