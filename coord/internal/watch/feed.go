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
	// tailWait is how long a storage node may hold a request for changes open while there are none.
	tailWait = coord.WatchLag / 2
	// maxTail limits how many of a node's newest changes are kept in memory for the watches of a keyspace.
	maxTail = 4 * cluster.ChangesPage
	// maxReads and maxReadBytes limit the results of key reads that are cached for other watches of the keyspace.
	maxReads     = 1024
	maxReadBytes = 4 << 20
	// readPause is the shortest wait for the other replicas to store a reported version, before the key is read.
	readPause = 2 * time.Millisecond
	// maxReading limits how many changed keys the watches of a keyspace read at once.
	maxReading = 256
)

// feed is what the watches of a keyspace share: the newest entries of each node's change log, and reads of changed
// keys. So the work for a change does not grow with the number of watches.
type feed struct {
	hub      *Hub
	tenant   string
	keyspace string
	ctx      context.Context
	stop     context.CancelFunc

	mu       sync.Mutex
	version  uint64 // version identifies the topology whose nodes' change logs are read.
	watches  map[*watch]struct{}
	tails    map[uint64]*tail    // tails has each node's newest changes, by the hash of the node's disk UUID (diskKey).
	reads    map[string]*keyRead // reads has the running or cached read of each changed key.
	finished []*keyRead          // finished contains the cached reads of changed keys, oldest first.
	bytes    int                 // bytes is the total size of the values in the cached reads (f.finished).
	reading  int
}

func (f *feed) wake() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.wakeAll()
}

// wakeAll tells all watches that there is something new. The caller holds mu.
func (f *feed) wakeAll() {
	for w := range f.watches {
		select {
		case w.wake <- struct{}{}:
		default:
		}
	}
}

// follow starts to fetch the change log of each of the peers (see tail), and stops fetching all other logs.
func (f *feed) follow(v *cluster.View, peers map[uint64]*cluster.Peer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if v.Topology.Version < f.version {
		return // The caller's topology is older than the one whose change logs are already being fetched.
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

// read returns the entries of a node's change log after a position, from memory or else from the node. The page's Next
// is 0 if the log cannot be read that far yet. If othersSuffice is set, read gives up on a node that does not respond.
func (f *feed) read(ctx context.Context, id, after uint64, othersSuffice bool) (coord.ChangesPage, error) {
	f.mu.Lock()
	t := f.tails[id]
	if t == nil || t.begin == 0 || after > t.end { // A watch that resumes from another coordinator may be ahead of the cached log.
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

// current reports whether a watch, at the positions in logs, has read all changes that were committed more than
// coord.WatchLag ago. That is the case if every quorum includes a node whose change log was read to the end.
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
