package pebble

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/pairdb/coordinator/backends/pebble/internal/garbage"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// Each case does what a bug would. The node has a tombstone of the key "secret".
func TestViolatedInvariantFailsTheRequest(t *testing.T) {
	key := coord.Position{Token: plainToken("t", "secret"), Keyspace: "t", Key: "secret"}
	tombstone := &entry{key: key, storedVersion: storedVersion{head: deletion(5).Head}}
	stage := func(n *Node, kind commitKind, ch change) error {
		return n.tasks.commit(t.Context(), kind, func(w *writer) error { return w.stage(ch) })
	}

	for want, violate := range map[string]func(*Node) error{
		"a commit without a number": func(n *Node) error {
			return stage(n, bookkeeping, change{before: tombstone, after: &entry{key: key}})
		},
		"would get a value of 0 bytes": func(n *Node) error {
			after := &entry{key: key, storedVersion: storedVersion{head: testVersion(6, nil).Head, size: 3}}
			return stage(n, writes, change{before: tombstone, after: after})
		},
		"but the record has": func(n *Node) error {
			n.records.cache.Reset(true)
			return apply(n, key.Key, testVersion(3, nil)).Err
		},
		"lacks the entry": func(n *Node) error {
			mustCommit(t, n, func(w *writer) { w.Remove(garbage.AppendEntry(nil, &key, &tombstone.head)) })
			return apply(n, key.Key, testVersion(6, nil)).Err
		},
	} {
		var warning atomic.Value
		n := openTestNode(t, NodeOptions{CheckInvariants: true, Warn: func(message string) { warning.Store(message) }})
		mustApply(t, n, key.Key, deletion(5))

		err := violate(n)
		if !errors.Is(err, coord.ErrInvariant) || !errors.Is(err, coord.ErrReplicaRejected) {
			t.Fatalf("%s: got error %v", want, err)
		}
		if text, _ := warning.Load().(string); !strings.Contains(text, want) || strings.Contains(text, key.Key) {
			t.Errorf("got the warning %q, want %q without the key", text, want)
		}
		if got := read(reopen(t, n), key.Key).Held; got.Timestamp != 5 {
			t.Errorf("%s: the node has stored %s", want, &got.Head)
		}
	}
}

func TestStampedKeyAboveTheHorizonStays(t *testing.T) {
	var warnings atomic.Int64
	n := openTestNode(t, NodeOptions{Warn: func(string) { warnings.Add(1) }})
	mustApply(t, n, stampedKey(0), testVersion(1, nil))

	n.forgetter.request(coord.ForgetRequest{Keyspaces: []string{"t"}, Drop: coord.StampOf(stampedKey(0)).End()})
	must.Eventually(t, "the node warns", func() bool { return warnings.Load() > 0 })
	if !read(n, stampedKey(0)).Held.Exists() {
		t.Error("the key is gone")
	}
}
