package storage

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/conformance"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// served is a client that closes the node behind it too.
type served struct {
	*Client
	node    *storageNode
	options pebble.NodeOptions
}

func (s *served) stop(t *testing.T) {
	t.Helper()
	if s.node == nil {
		return
	}
	if err := s.Close(); err != nil {
		t.Error(err)
	}
	s.node.kill()
	if err := s.node.replica.Close(); err != nil {
		t.Error(err)
	}
	s.node = nil
}

func servePebble(t *testing.T, options pebble.NodeOptions, client Options) *served {
	t.Helper()
	// The tests count epochs from 1.
	options.Supports = coord.ClusterVersions{Oldest: 1, Newest: coord.NewestClusterVersion}
	replica, err := pebble.OpenNode(options)
	if err != nil {
		t.Fatal(err)
	}
	node := startNode(t, replica)
	client.NodeID = options.ID
	s := &served{Client: node.connect(client), node: node, options: options}
	t.Cleanup(func() { s.stop(t) })
	return s
}

// TestStorageConformance runs the suite of coord.Replica against a storage
// node on disk behind a connection.
func TestStorageConformance(t *testing.T) {
	t.Parallel()
	options := func(t *testing.T) pebble.NodeOptions {
		return pebble.NodeOptions{ID: "storage-1", Dir: t.TempDir(), MinFreeBytes: 1}
	}
	conformance.Replica(t, conformance.ReplicaSuite{
		Open: func(t *testing.T) coord.Replica { return servePebble(t, options(t), Options{}) },
		OpenNarrow: func(t *testing.T) coord.Replica {
			return servePebble(t, options(t), Options{MaxCalls: 8})
		},
		Reopen: func(t *testing.T, r coord.Replica) coord.Replica {
			s := r.(*served)
			s.stop(t)
			return servePebble(t, s.options, Options{})
		},
	})
}

func TestNodeIsToldOfItsLastSyncedCommit(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]bool{"intact": false, "lost": true} {
		t.Run(name, func(t *testing.T) {
			options := pebble.NodeOptions{ID: "storage-1", Dir: t.TempDir(), MinFreeBytes: 1, Sync: true}
			s := servePebble(t, options, Options{})
			if _, err := coord.Ask(t.Context(), s, coord.Header{}, coord.RaiseGenerationRequest{}); err != nil {
				t.Fatal(err)
			}
			s.stop(t)
			before := t.TempDir()
			if err := os.CopyFS(before, os.DirFS(options.Dir)); err != nil {
				t.Fatal(err)
			}
			s = servePebble(t, options, Options{})
			who, err := coord.Describe(t.Context(), s)
			if err != nil {
				t.Fatal(err)
			}
			do := func(call coord.Call) error {
				done := make(ended, 1)
				call.Keyspace = "t"
				call.Key = "k"
				call.Generation = who.Generation
				call.Caller = done
				s.Do(&call)
				return done.wait(t).Err
			}
			written := coord.Version{Head: coord.Head{Timestamp: 1, Writer: coord.Writer{ID: "c"}}}
			if err := do(coord.Call{Kind: coord.CallApply, Intent: coord.IntentWrite, Version: written}); err != nil {
				t.Fatal(err)
			}
			s.stop(t)
			if lose {
				options.Dir = before
			}
			s = servePebble(t, options, Options{Synced: s.Heartbeat().Synced})
			if err := do(coord.Call{Kind: coord.CallRead}); (err != nil) != lose {
				t.Errorf("the first read: got error %v", err)
			}
		})
	}
}

func TestUnaryCallsReachOnlyTheExpectedDisk(t *testing.T) {
	t.Parallel()
	s := servePebble(t, pebble.NodeOptions{ID: "storage-1", Dir: t.TempDir(), MinFreeBytes: 1}, Options{})
	stranger, err := Dial(Options{Address: s.opts.Address, UUID: "another-disk"})
	if err != nil {
		t.Fatal(err)
	}
	defer stranger.Close()
	_, err = coord.Ask(t.Context(), stranger, coord.Header{}, coord.RaiseGenerationRequest{AtLeast: 100})
	if !strings.Contains(fmt.Sprint(err), "want another-disk") {
		t.Errorf("got %v, want a refusal", err)
	}
	if who, err := coord.Describe(t.Context(), s); err != nil || who.Generation >= 100 {
		t.Errorf("the disk has generation %d: %v", who.Generation, err)
	}
}

func TestSizesTellLeasesAndStampedKeysApart(t *testing.T) {
	t.Parallel()
	s := servePebble(t, pebble.NodeOptions{ID: "storage-1", Dir: t.TempDir(), MinFreeBytes: 1}, Options{})
	store := func(key string, tombstone bool) int64 {
		done := make(ended, 1)
		call := applyCall(key, version(1, nil), done)
		call.Keyspace = "t"
		call.Version.Tombstone = tombstone
		s.Do(call)
		if err := done.wait(t).Err; err != nil {
			t.Fatal(err)
		}
		return int64(coord.HeadBytes + len(key))
	}
	held := store(coord.LeaseKey("held"), false)
	released := store(coord.LeaseKey("released"), true)
	stamped := store(coord.Stamp(1).Key("a"), false) + store(coord.Stamp(1).Key("b"), true)
	want := coord.Usage{
		LeasesAndReceipts: held, Leases: held, Tombstones: released, EndedLeases: released,
		Transient: stamped, Stamped: stamped,
	}
	must.Eventually(t, fmt.Sprintf("the sizes are %+v", want), func() bool {
		sizes, err := coord.Ask(t.Context(), s, coord.Header{}, coord.SizesRequest{Keyspaces: []string{"t"}})
		return err == nil && sizes[0] == want
	})
}
