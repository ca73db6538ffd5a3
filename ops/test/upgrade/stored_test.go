//go:build soak

package upgrade

import (
	"bytes"
	"flag"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

var storedKeys = flag.Int("upgrade.keys", 20_000, "the number of keys that the old program stores before the load begins")

const accounts = 200

func storedKey(i int) string   { return fmt.Sprintf("stored/%09d", i) }
func storedValue(i int) string { return fmt.Sprintf("%0100d", i) }

// store loads the keys that no worker changes.
func store(t *testing.T, through *harness.Process) {
	var lines bytes.Buffer
	for i := range *storedKeys {
		fmt.Fprintf(&lines, "{\"key\":%q,\"value\":%q}\n", storedKey(i), storedValue(i))
	}
	if _, stderr, code := harness.RunCommand(t, &lines, "load", "-", "-addr", through.GRPC); code != 0 {
		t.Fatalf("load: exit code %d: %s", code, stderr)
	}
}

// checkStored lists exactly the keys of store, in order and with their values.
func checkStored(t *testing.T, c *client.Client, reverse bool) {
	n, began := 0, time.Now()
	for e, err := range c.List(t.Context(), client.ListRequest{Start: "stored/", End: "stored0", Reverse: reverse, Values: true}) {
		must(t, err)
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

// transfer moves an amount between two accounts, so that the sum of all accounts stays 0.
func (l *load) transfer() error {
	amount := 1 + rand.Int64N(1_000_000)
	_, err := l.client.Commit(l.t.Context(), client.TransactRequest{Then: []client.Step{
		{Kind: client.StepIncrement, Key: fmt.Sprint("account/", rand.IntN(accounts)), Delta: -amount},
		{Kind: client.StepIncrement, Key: fmt.Sprint("account/", rand.IntN(accounts)), Delta: amount},
	}})
	return err
}

// checkBackup restores a backup that was made during transfers into a new cluster. That cluster must have
// all stored keys, and no part of a transfer without the other.
func (l *load) checkBackup(through *harness.Process) {
	t, file := l.t, filepath.Join(l.t.TempDir(), "backup")
	run := func(p *harness.Process, args ...string) {
		stdout, stderr, code := p.Command(args...)
		if code != 0 {
			t.Fatalf("%s: exit code %d: %s", args[0], code, stderr)
		}
		t.Log(strings.TrimSpace(stdout + stderr))
	}
	before := l.done.Load()
	run(through, "backup", "-out", file)
	t.Logf("%d operations ran during the backup", l.done.Load()-before)
	l.stop()

	dev := harness.StartDev(t, "-data", t.TempDir())
	run(dev, "restore", file)
	restored, err := client.Dial(dev.GRPC, client.Options{})
	must(t, err)
	defer restored.Close()
	checkStored(t, restored, false)
	var found, sum int64
	for e, err := range restored.List(t.Context(), client.ListRequest{Prefix: "account/", Values: true}) {
		must(t, err)
		balance, err := strconv.ParseInt(string(e.Value), 10, 64)
		must(t, err)
		found, sum = found+1, sum+balance
	}
	if found == 0 || sum != 0 {
		t.Errorf("the backup has %d accounts with the sum %d, want the sum 0", found, sum)
	}
}
