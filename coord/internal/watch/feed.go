package watch

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/panics"
)

const (
	// tailWait is how long a storage node may hold a request for changes open while there are none.
	tailWait = coord.WatchLag / 2
	// tailGrid rounds the ends of those waits, so that the requests of quiet tenants share messages.
	tailGrid = tailWait / 20
	// shortestWait makes a node respond at once. Unlike no wait, it keeps the request on the stream of long polls.
	shortestWait = time.Nanosecond
	// maxTail limits how many of a node's newest changes are kept in memory for the watches of a keyspace.
	maxTail = 4 * cluster.ChangesPage
	// maxRestingTail replaces maxTail while all watches of the keyspace rest. They ask the node for older changes.
	maxRestingTail = 32
	// maxReads and maxReadBytes limit the results of key reads that are cached for other watches of the keyspace.
	maxReads     = 1024
	maxReadBytes = 4 << 20
	// maxRestingReadBytes replaces maxReadBytes while all watches of the keyspace rest.
	maxRestingReadBytes = 128 << 10
	// readPause is the shortest wait for the other replicas to store a reported version, before the key is read.
	readPause = 2 * time.Millisecond
	// maxReading limits how many changed keys the watches of a keyspace read at once.
	maxReading = 256
)

// feed is what the watches of a keyspace share: the newest entries of each node's change log, and reads of changed
// keys. So a change is fetched and read once, and costs nothing for the watches of other keys.
type feed struct {
	hub      *Hub
	tenant   string
	keyspace string
	ctx      context.Context
	stop     context.CancelFunc
	fault    atomic.Pointer[error] // fault is the panic that has ended the feed, or nil.

	mu        sync.Mutex
	version   uint64 // version identifies the topology whose nodes' change logs are read.
	quorum    int    // quorum is the least number of replicas that store a committed version.
	audiences audiences
	active    int                   // active counts the watches that do not rest.
	announced map[string]*announced // announced has the changed keys that the feed is about to read.
	// tails has each node's newest changes, by the hash of the node's disk UUID (diskKey).
	tails    map[uint64]*tail
	reads    map[string]*keyRead // reads has the running or cached read of each changed key.
	finished []*keyRead          // finished contains the cached reads of changed keys, oldest first.
	bytes    int                 // bytes is the total size of the values in the cached reads (f.finished).
	reading  int
	sizes    sizeEstimate
	queue    []*watch // queue contains the watches that wait for a free read (maxReading), oldest first.
}

func newFeed(h *Hub, tenant, keyspace string) *feed {
	f := &feed{
		hub: h, tenant: tenant, keyspace: keyspace,
		audiences: audiences{byPrefix: map[string]*audience{}, lengths: map[int]int{}},
		announced: map[string]*announced{}, tails: map[uint64]*tail{}, reads: map[string]*keyRead{},
	}
	// Keys are read by the tenant's id, which a later tenant may have by then.
	f.ctx, f.stop = context.WithCancel(guard.With(h.life, guard.Keyspace(keyspace)))
	return f
}

// fail ends all watches of the feed after a panic, because they would otherwise miss changes without knowing.
func (f *feed) fail(fault error) {
	f.fault.Store(&fault)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.audiences.wakeAll()
}

// setResting notes whether a watch is without a permit, or has ended. While all watches rest, the feed keeps few values
// and changes, because a coordinator may have such a feed for each of its tenants.
func (f *feed) setResting(w *watch, resting bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case w.resting == resting:
		return
	case resting:
		f.active--
	default:
		f.active++
	}
	w.resting = resting

	// A resting watch may not take a result for a long time, and forgetReads expects all results in the cache.
	for l := range w.ahead.reads {
		f.release(l)
	}
	w.ahead.reads = nil

	if f.active == 0 {
		f.evict()
		for _, t := range f.tails {
			t.trim()
		}
	}
}

// announceViews wakes all watches at each view after v, because a watch must follow a change of the ring even if none
// of its keys changes.
func (f *feed) announceViews(v *cluster.View) {
	defer panics.Handle(f.fail)
	for {
		select {
		case <-v.Superseded():
		case <-f.ctx.Done():
			return
		}
		v = f.hub.cluster.View()
		f.mu.Lock()
		f.audiences.wakeAll()
		f.mu.Unlock()
	}
}

// follow makes the feed fetch the changes of an audience from each of the peers (see tail).
func (f *feed) follow(v *cluster.View, tenant *coord.Tenant, a *audience, peers map[uint64]*cluster.Peer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if v.Topology.Version < f.version {
		return // The caller's topology is older than the one whose change logs are already being fetched.
	}
	if v.Topology.Version > f.version {
		f.adopt(v, tenant)
	}

	for id, p := range peers {
		switch t := f.tails[id]; {
		case t == nil:
			f.tails[id] = f.startTail(p)
		case t.newcomers[a] && t.interrupt != nil:
			t.interrupt()
		}
	}
}

// adopt stops the tails of the nodes that hold none of the tenant's keys in a new view. The caller holds mu.
func (f *feed) adopt(v *cluster.View, tenant *coord.Tenant) {
	ring, peers := logsOf(v, tenant, "")
	f.version = v.Topology.Version
	f.quorum = ring.quorum
	for id, t := range f.tails {
		if peers[id] != t.peer {
			t.stop()
			delete(f.tails, id)
			for _, a := range f.audiences.byPrefix {
				delete(a.windows, t)
			}
		}
	}
}

func (f *feed) startTail(p *cluster.Peer) *tail {
	ctx, stop := context.WithCancel(f.ctx)
	t := &tail{feed: f, peer: p, stop: stop, newcomers: map[*audience]bool{}}
	f.hub.spawn(func() {
		defer panics.Handle(f.fail)
		t.run(ctx)
	})
	return t
}

// read returns the entries of a node's change log after a position, from memory or else from the node. The page may
// omit keys that w does not watch. The page's Next is 0 if the log cannot be read that far yet.
// If the other logs suffice for w, read gives up on a node that does not respond.
func (f *feed) read(ctx context.Context, w *watch, id, after uint64) (coord.ChangesPage, error) {
	f.mu.Lock()
	t := f.tails[id]
	if t == nil || t.begin == 0 || after > t.end {
		// A watch may be ahead of the tail, which passes unwatched keys only when a request ends.
		f.mu.Unlock()
		return coord.ChangesPage{}, nil
	}
	if recent := t.windowOf(w.audience, after); recent != nil {
		defer f.mu.Unlock()
		return coord.ChangesPage{Changes: recent.after(after), Next: t.end, Epoch: t.epoch}, nil
	}
	f.mu.Unlock()

	othersSuffice := w.ring.coveredWithout(append([]uint64{id}, w.unread...))
	enough := func([]*cluster.Peer) bool { return othersSuffice }
	pages, errs := cluster.AskEnough(ctx, []*cluster.Peer{t.peer}, enough, protocol.RequestStragglerWait,
		func(ctx context.Context, p *cluster.Peer) (coord.ChangesPage, error) {
			return p.Changes(ctx, f.keyspace, filterOf(w.audience.prefix), after, 0)
		})
	return pages[0], errs[0]
}

// reachesLogUnknownTo reports whether a node has recently responded in whose log a watch has no position.
func (f *feed) reachesLogUnknownTo(w *watch) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id := range w.peers {
		if t := f.tails[id]; w.follower.logs[id] == nil && t != nil && time.Since(t.respondedAt) <= coord.WatchLag {
			return true
		}
	}
	return false
}

// missing returns the logs in which a watch may have yet to read a change from more than coord.WatchLag ago.
func (f *feed) missing(w *watch) (ids []uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id := range w.peers {
		if !f.caughtUp(w, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// caughtUp reports whether a watch has read all that a recent response of a node has reported. The caller holds mu.
func (f *feed) caughtUp(w *watch, id uint64) bool {
	l := w.follower.logs[id]
	t := f.tails[id]
	if l == nil || t == nil || t.begin == 0 || t.newcomers[w.audience] || time.Since(t.respondedAt) > coord.WatchLag {
		return false
	}
	own := w.audience.windows[t]
	return l.at >= own.begin && len(own.after(l.at)) == 0
}
