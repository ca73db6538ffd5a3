package watch

import (
	"context"
	"sort"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

const (
	// tailWait is how long a storage node may wait for a change before it responds.
	tailWait = coord.WatchLag / 2
	// maxTail limits the changes of a log that are kept in memory for its watches.
	maxTail = 4 * cluster.ChangesPage
	// maxReads and maxReadBytes limit the finished reads that are kept for other watches.
	maxReads     = 1024
	maxReadBytes = 4 << 20
	// readPause is the shortest pause before a read of a key.
	readPause = 2 * time.Millisecond
	// maxReading limits the reads in progress.
	maxReading = 256
)

// feed is what the watches of a keyspace share: the newest changes of each log, and reads
// of changed keys. So the work for a change does not grow with the number of watches.
type feed struct {
	hub      *Hub
	tenant   string
	keyspace string
	ctx      context.Context
	stop     context.CancelFunc

	mu       sync.Mutex
	version  uint64 // of the topology whose logs are followed
	watches  map[*watch]struct{}
	tails    map[uint64]*tail    // by diskKey
	reads    map[string]*keyRead // by key
	finished []*keyRead          // oldest first
	bytes    int                 // of their values
	reading  int
}

func (f *feed) wake() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.wakeAll()
}

// wakeAll tells all watches that there is something new. mu is held.
func (f *feed) wakeAll() {
	for w := range f.watches {
		select {
		case w.wake <- struct{}{}:
		default:
		}
	}
}

// follow makes the feed wait for changes of a view's nodes, and of no others.
func (f *feed) follow(v *cluster.View, peers map[uint64]*cluster.Peer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if v.Topology.Version < f.version {
		return // a slower watch must not bring an older view back
	}
	f.version = v.Topology.Version
	for id, t := range f.tails {
		if peers[id] != t.peer {
			t.stop()
			delete(f.tails, id)
		}
	}
	for id, p := range peers {
		if f.tails[id] == nil {
			t := &tail{feed: f, peer: p}
			ctx, stop := context.WithCancel(f.ctx)
			t.stop = stop
			f.tails[id] = t
			f.hub.spawn(func() { t.run(ctx) })
		}
	}
}

// read returns the changes of a log after a position. Next is 0 if there is nothing new. What is not in
// memory is read from the node. If the other logs suffice, it does not wait for a silent one.
func (f *feed) read(ctx context.Context, id, after uint64, othersSuffice bool) (coord.ChangesPage, error) {
	f.mu.Lock()
	t := f.tails[id]
	if t == nil || t.begin == 0 || after > t.end { // a watch that comes from elsewhere may be ahead
		f.mu.Unlock()
		return coord.ChangesPage{}, nil
	}
	if after >= t.begin {
		defer f.mu.Unlock()
		i := sort.Search(len(t.news), func(i int) bool { return t.news[i].At > after })
		return coord.ChangesPage{Changes: t.news[i:len(t.news):len(t.news)], Next: t.end, Epoch: t.epoch}, nil
	}
	f.mu.Unlock()
	enough := func([]*cluster.Peer) bool { return othersSuffice }
	pages, errs := cluster.AskEnough(ctx, []*cluster.Peer{t.peer}, enough, protocol.RequestStragglerWait, func(ctx context.Context, p *cluster.Peer) (coord.ChangesPage, error) {
		return p.Changes(ctx, f.keyspace, after, 0)
	})
	return pages[0], errs[0]
}

// current reports whether a follower has read everything that committed changes can have reported
// until a short while ago: any quorum includes a node whose log was read to its end.
func (f *feed) current(logs map[uint64]*followedLog, quorum int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	missing := 0
	for id, t := range f.tails {
		if l := logs[id]; l == nil || t.begin == 0 || l.at < t.end || time.Since(t.respondedAt) > coord.WatchLag {
			missing++
		}
	}
	return missing < quorum
}
