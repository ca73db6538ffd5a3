package storage

import (
	"testing"

	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/conformance"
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
