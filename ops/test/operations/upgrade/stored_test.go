//go:build soak

package upgrade

import (
	"bytes"
	"flag"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

var storedKeys = flag.Int("upgrade.keys", 20_000,
	"the number of keys that the old program stores before the load begins")

func storedKey(i int) string   { return fmt.Sprintf("stored/%09d", i) }
func storedValue(i int) string { return fmt.Sprintf("%0100d", i) }

// store loads the keys that no worker changes.
func store(t *testing.T, through harness.Endpoint) {
	load(t, through, *storedKeys, storedKey, storedValue)
}

func load(t *testing.T, through harness.Endpoint, keys int, key, value func(int) string) {
	var lines bytes.Buffer
	for i := range keys {
		fmt.Fprintf(&lines, "{\"key\":%q,\"value\":%q}\n", key(i), value(i))
	}
	if _, stderr, code := through.Feed(&lines, "load", "-"); code != 0 {
		t.Fatalf("load: exit code %d: %s", code, stderr)
	}
}

// checkStored lists exactly the keys of store, in order and with their values.
func checkStored(t *testing.T, c *client.Client, reverse bool) {
	n := 0
	began := time.Now()
	for e, err := range c.List(t.Context(), client.ListRequest{
		Start: "stored/", End: "stored0", Reverse: reverse, Values: true,
	}) {
		must.Succeed(t, err)
		i := n
		if reverse {
			i = *storedKeys - 1 - n
		}
		if e.Key != storedKey(i) || string(e.Value) != storedValue(i) {
			t.Fatalf("with reverse %t, entry %d is %s=%s, want the key %s", reverse, n, e.Key, e.Value, storedKey(i))
		}
		n++
	}
	if n != *storedKeys {
		t.Fatalf("with reverse %t, the listing has %d of %d keys", reverse, n, *storedKeys)
	}
	t.Logf("listed %d keys with reverse %t in %v", n, reverse, time.Since(began).Round(time.Millisecond))
}

// checkBackup restores a backup that was made during transfers into a new cluster.
func checkBackup(t *testing.T, l *harness.Load, through *harness.Member) {
	file := filepath.Join(t.TempDir(), "backup")
	before := l.Done.Load()
	t.Log(through.Run("backup", "-out", file))
	t.Logf("%d operations ran during the backup", l.Done.Load()-before)
	l.Stop()

	dev := harness.StartDev(t, "-data", t.TempDir())
	t.Log(dev.Run("restore", file))
	checkRestored(t, dev)
	checkIndex(dev.Endpoint)
}

// checkRestored expects all stored keys, and no part of a transfer without the other.
func checkRestored(t *testing.T, dev *harness.Process) {
	checkStored(t, dev.Client(client.Options{}), false)
	if total := dev.Total(); total != 0 {
		t.Errorf("the accounts of the backup have the sum %d, want 0", total)
	}
}

// listing is keys that are written between restarts, by each mix of builds.
type listing struct {
	t      *testing.T
	client *client.Client
	live   []string
}

// add writes keys that the workers do not change, and deletes the oldest such key.
func (l *listing) add() {
	for range 10 {
		key := fmt.Sprint("listed/", rand.Uint64())
		must.Succeed(l.t, l.client.Put(l.t.Context(), key, []byte(key)))
		l.live = append(l.live, key)
	}
	must.Succeed(l.t, l.client.Delete(l.t.Context(), l.live[0]))
	l.live = l.live[1:]
}

// check lists the keys of add in both directions. A listing may fail while the nodes build their
// indexes, but must never be wrong.
func (l *listing) check() {
	want := slices.Sorted(slices.Values(l.live))
	for _, reverse := range []bool{false, true} {
		var got []string
		harness.Eventually(l.t, 5*time.Minute, func() error {
			got = nil
			for e, err := range l.client.List(l.t.Context(), client.ListRequest{
				Start: "listed/", End: "listed0", Reverse: reverse, Values: true,
			}) {
				if err != nil {
					return err
				}
				got = append(got, string(e.Value))
			}
			return nil
		})
		if !slices.Equal(got, want) {
			l.t.Fatalf("with reverse %t, the listing has %q, want %q", reverse, got, want)
		}
		slices.Reverse(want)
	}
}
