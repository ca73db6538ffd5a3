package watch

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
)

// Locks ends transactions whose coordinators have died.
type Locks interface {
	// Follow makes sure in the background that a lock goes away, and returns at once.
	Follow(tenant, key string, lock coord.TransactionID)
}

// Hub serves the watches of one coordinator. It is safe for concurrent use.
type Hub struct {
	cluster *cluster.Cluster
	kv      *kv.Executor
	locks   Locks

	open    atomic.Int64 // watches
	resyncs atomic.Uint64

	mu sync.Mutex
	of map[string]*feed // by keyspace

	life     context.Context // of all feeds
	stop     context.CancelFunc
	spawning sync.Mutex // orders spawn and the end of life
	tails    sync.WaitGroup
}

// New returns a Hub that reads changed keys through x.
func New(c *cluster.Cluster, x *kv.Executor, locks Locks) *Hub {
	h := &Hub{cluster: c, kv: x, locks: locks, of: map[string]*feed{}}
	h.life, h.stop = context.WithCancel(context.Background())
	return h
}

// Run waits until ctx ends, and then stops following the logs of storage nodes.
func (h *Hub) Run(ctx context.Context) {
	<-ctx.Done()
	h.spawning.Lock()
	h.stop()
	h.spawning.Unlock()
	h.tails.Wait()
}

// spawn starts a goroutine that Run waits for, unless Run has stopped the feeds.
func (h *Hub) spawn(f func()) {
	h.spawning.Lock()
	defer h.spawning.Unlock()
	if h.life.Err() == nil {
		h.tails.Go(f)
	}
}

// Stats contains the figures of a Hub.
type Stats struct {
	Open    int64  // watches
	Resyncs uint64 // since the start
}

// Stats returns the current figures.
func (h *Hub) Stats() Stats { return Stats{Open: h.open.Load(), Resyncs: h.resyncs.Load()} }

func (h *Hub) join(w *watch) *feed {
	h.open.Add(1)
	h.mu.Lock()
	defer h.mu.Unlock()
	f := h.of[w.keyspace]
	if f == nil {
		f = &feed{hub: h, tenant: w.req.Tenant, keyspace: w.keyspace, watches: map[*watch]struct{}{}, tails: map[uint64]*tail{}, reads: map[string]*keyRead{}}
		f.ctx, f.stop = context.WithCancel(h.life)
		h.of[w.keyspace] = f
	}
	f.mu.Lock()
	f.watches[w] = struct{}{}
	f.mu.Unlock()
	return f
}

func (h *Hub) leave(w *watch) {
	h.open.Add(-1)
	h.mu.Lock()
	defer h.mu.Unlock()
	f := w.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.watches, w)
	if len(f.watches) == 0 {
		f.stop()
		delete(h.of, f.keyspace)
	}
}
