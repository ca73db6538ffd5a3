package expiry

import (
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

const entryBytes = int64(len("k0000") + 1)

// filledIndex returns an index whose entries expire at the times 1, 2, 3 and so on.
func filledIndex(t *testing.T, entries int64) *Index {
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	x, err := Open(db)
	if err != nil || x.Last() != -1 {
		t.Fatalf("the empty index is %+v, error %v", x, err)
	}
	b := layout.NewBatch(db)
	for i := range entries {
		key := &coord.Position{Keyspace: "t", Key: fmt.Sprintf("k%04d", i)}
		replaced := &coord.Head{Timestamp: 1, Expires: 1}
		x.Update(b, key, &coord.Head{}, replaced, 100)
		x.Update(b, key, replaced, &coord.Head{Timestamp: 2, Expires: i + 1}, 1)
	}
	if err := b.Commit(nil); err != nil || x.Last() != entries {
		t.Fatalf("the last expiry is %d, error %v", x.Last(), err)
	}
	return x
}

func TestCutoffMovesBothWays(t *testing.T) {
	const entries = MovedAtOnce + 10
	x := filledIndex(t, entries)
	cutoff := Position{}
	live := int64(entries) * entryBytes
	for _, c := range []struct{ to, steps, live int64 }{{entries + 1, 2, 0}, {1, 2, entries}, {4, 1, entries - 3}} {
		steps := int64(0)
		for to := (Position{At: c.to}); cutoff != to; steps++ {
			reached, growth, err := x.Move(cutoff, to)
			if err != nil {
				t.Fatal(err)
			}
			cutoff = reached
			live = live + growth["t"].Live
		}
		if steps != c.steps || live != c.live*entryBytes {
			t.Errorf("at %d: %d live bytes after %d steps, want %d after %d",
				c.to, live, steps, c.live*entryBytes, c.steps)
		}
	}
}

func TestDrainVisitsEachEntryOnce(t *testing.T) {
	x := filledIndex(t, DrainedAtOnce+10)
	visited := int64(0)
	unreadable := errors.New("unreadable")
	drop := func(p Position) error {
		visited++
		if p.At != visited {
			t.Fatalf("got %+v as entry %d", p, visited)
		} else if visited == 2 {
			return unreadable
		}
		return nil
	}
	for i, want := range []struct {
		visited int64
		more    bool
		err     error
	}{{DrainedAtOnce, true, unreadable}, {DrainedAtOnce + 4, false, nil}, {DrainedAtOnce + 4, false, nil}} {
		more, err := x.Drain(Position{At: DrainedAtOnce + 5}, drop)
		if more != want.more || !errors.Is(err, want.err) || visited != want.visited {
			t.Errorf("call %d: %d entries, more %t, error %v, want %+v", i, visited, more, err, want)
		}
	}
}
