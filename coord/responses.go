package coord

import "context"

// Responses keeps the finished responses of writes with an idempotency key, for a TTL. It may lose any of them, because
// the storage nodes decide each request. All methods are safe for concurrent use. Their errors wrap
// ErrIdempotencyUnavailable.
type Responses interface {
	// Get returns one value for each name, which is nil if the store has none.
	Get(ctx context.Context, names []string) ([][]byte, error)
	// Put stores values that are not empty, and does not wait for a disk. After an error, any of them may be stored.
	Put(ctx context.Context, entries []ResponseEntry) error
	// Ping checks whether the store responds.
	Ping(ctx context.Context) error
	Close() error
}

// ResponseEntry is a value in Responses.
type ResponseEntry struct {
	Name  string
	Value []byte
}

// UnnamedStore is the ID of the previous store if the cluster had not named its store before the nodes began to decide.
const UnnamedStore = "unnamed"

// NodesDecide reports whether the storage nodes have the deciding record of every request, whichever store is
// configured. Before that, the store that Topology.Idempotency names decides, and Responses is not used.
func (t *Topology) NodesDecide() bool { return t.ClusterVersion() >= ClusterVersion9 }
