package pebble

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/claims"
	"github.com/pairdb/coordinator/backends/pebble/internal/resident"
	"github.com/pairdb/coordinator/backends/pebble/internal/scrub"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/acceptor"
)

// ErrInUse is returned if another store has the data directory open.
var ErrInUse = errors.New("data directory is in use")

// Node is a storage node on a directory. It implements coord.Replica.
type Node struct {
	opts          NodeOptions
	incarnation   uint64 // rises with each opening
	files         *files
	db            *pebble.DB
	lock          *pebble.Lock
	space         *diskSpace
	cache         *cache
	ids           *internTable
	tree          *tree
	keys          atomic.Int64 // that have a record, tombstones included
	epoch         epochState
	catalog       catalog
	lowWaterMarks lowWaterMarks
	promises      *acceptor.Promises
	claims        claims.Table
	promised      atomic.Int64 // all ballots that were promised before the current epoch are below it
	generation    generation
	synced        syncedCommits
	changes       changeLog
	ranBefore     time.Duration // the running time of earlier incarnations, from which the clock continues
	expiries      expiryIndex
	committer     *committer
	scrubber      *scrub.Scrubber
	unindexed     atomic.Bool // the indexes lack entries
	indexed       []byte      // the record at which the committer continues to add them
	opened        time.Time
	lastProgress  atomic.Int64 // when the committer began its current commit or lookup, after opened; 0: it is idle

	// content is held to read from the database, and by clear. It protects uuid.
	content sync.RWMutex
	uuid    string

	committing sync.RWMutex // held while a commit is not durable yet
	committed  atomic.Int64 // clock of the last durable commit
	commits    commitStats

	writes, reads *queue
	inFlight      []*inFlight // of the committer and each reader
	scans         chan struct{}

	closed    atomic.Bool
	failed    chan error  // capacity 1
	reported  atomic.Bool // failed got the failure
	stop      chan struct{}
	running   sync.WaitGroup
	metrics   sync.RWMutex // held to read db's metrics, or to close it
	closeOnce sync.Once
	closeErr  error
}

var _ coord.Replica = (*Node)(nil)

// OpenNode opens the storage node in opts.Dir, or creates one. It fails with ErrInUse if
// the directory is open already.
func OpenNode(opts NodeOptions) (*Node, error) {
	opts = opts.withDefaults()
	n, err := openNode(opts)
	if isFull(err) {
		space := diskSpace{fs: opts.FS, dir: opts.Dir}
		_ = space.measure() // err is the reason
		err = fmt.Errorf("%d MiB are free, and up to %d MiB are needed to start: %w", space.free.Load()>>20, min(opts.MemoryBytes, workingBytes)>>22, err)
	}
	if errors.Is(err, coord.ErrCorrupt) {
		err = fmt.Errorf("%w (%s)", err, repairAdvice)
	}
	if err != nil {
		return nil, fmt.Errorf("open storage node %s in %s: %w", opts.ID, opts.Dir, err)
	}
	return n, nil
}

func openNode(opts NodeOptions) (*Node, error) {
	if err := opts.check(); err != nil {
		return nil, err
	}
	m := divideMemory(opts.MemoryBytes)
	if opts.KeyCacheBytes != 0 {
		m.keyCache = opts.KeyCacheBytes
	}
	n := &Node{
		opts:   opts,
		opened: time.Now(),
		files:  newFiles(opts.FS, opts.Dir, opts.Sync),
		ids:    newInternTable(),
		tree:   newTree(m.treeBits(), m.treeEntries),
		writes: newQueue(opts.MaxQueuedCalls, m.writeQueue),
		reads:  newQueue(opts.MaxQueuedCalls, m.readQueue),
		scans:  make(chan struct{}, maxScans),
		stop:   make(chan struct{}),
		failed: make(chan error, 1),
	}
	n.cache = &cache{Cache: resident.New(m.keyCache), intern: n.ids.bytes}
	n.space = &diskSpace{fs: opts.FS, dir: opts.Dir, minFree: opts.MinFreeBytes}
	log := logger{n.files, n.warn, new(backgroundErrors)}
	n.files.full = func(err error) {
		_ = n.space.measure() // the periodic measurement reports errors
		log.background(err)
	}
	o := options(n.files, m, opts.MaxOpenFiles, log)
	n.scrubber = scrub.New(opts.Dir, o, opts.ScrubPeriod)
	o.EventListener.DataCorruption = func(info pebble.DataCorruptionInfo) {
		n.scrubber.Suspect(info.Path)
		log.background(info.Details)
	}
	var err error
	if n.db, n.lock, err = openDatabase(opts.Dir, n.files, o, log); err != nil {
		return nil, err
	}
	if err = n.loadState(); err == nil {
		err = n.space.measure()
	}
	if failure := n.files.failure(); failure != nil {
		err = failure
	}
	if err != nil {
		_ = n.closeDatabase() // err is the reason
		return nil, err
	}
	n.start(m)
	return n, nil
}

// loadState reads the state that the node keeps in memory, and begins an incarnation.
func (n *Node) loadState() error {
	if err := n.epoch.load(n); err != nil { // first, because it decides the format of the rest
		return err
	}
	who, err := n.identify()
	if err != nil {
		return err
	}
	n.uuid = who.UUID
	keys, err := n.number(keyCountKey)
	if err != nil {
		return err
	}
	n.keys.Store(int64(keys))
	if err := n.catalog.load(n); err != nil {
		return err
	}
	if err := n.lowWaterMarks.load(n); err != nil {
		return err
	}
	promised, err := n.number(promiseKey)
	if err != nil {
		return err
	}
	n.promises = acceptor.NewPromises(int64(promised), n.opts.Wall, n.opts.MaxClockOffset)
	n.promised.Store(int64(promised))
	if err := n.generation.load(n); err != nil {
		return err
	}
	last, err := n.number(incarnationKey)
	if err != nil {
		return err
	}
	// A node that continues from an older copy of its directory must not have an
	// incarnation that it had before. That is why the incarnation follows the clock.
	n.incarnation = max(last+1, uint64(max(n.opts.Wall().UnixMilli(), 0)))
	if err := n.changes.load(n); err != nil {
		return err
	}
	if err := n.loadExpiries(); err != nil {
		return err
	}
	if err := n.synced.load(n); err != nil {
		return err
	}
	unindexed, err := n.number(unindexedKey)
	if err != nil {
		return err
	}
	n.unindexed.Store(unindexed != 0)
	if err := n.loadProgress(); err != nil {
		return err
	}
	b := n.newBatch()
	defer b.Close()
	b.setNumber(incarnationKey, n.incarnation)
	return b.commit()
}

func (n *Node) start(m memory) {
	for range readers {
		r := &reader{node: n}
		n.inFlight = append(n.inFlight, &r.inFlight)
		n.running.Go(r.run)
	}
	c := newCommitter(n, int64(m.memTable/4))
	n.inFlight = append(n.inFlight, &c.inFlight)
	n.committer = c
	n.running.Go(c.run)
	n.running.Go(n.keepTime)
	n.running.Go(n.maintain)
	n.running.Go(n.countTree)
	n.running.Go(n.reclaim)
	n.running.Go(n.scrub)
	n.files.running.Store(true)
}

var (
	errClosed      = fmt.Errorf("%w: storage node is closed", coord.ErrReplicaUnavailable)
	errQueueFull   = fmt.Errorf("%w: too many calls are waiting", coord.ErrReplicaRejected)
	errLate        = fmt.Errorf("%w: the deadline passed before the call began", coord.ErrReplicaRejected)
	errOverdue     = fmt.Errorf("%w: the deadline passed during the call", coord.ErrReplicaUnavailable)
	errUnknownCall = fmt.Errorf("%w: unknown kind of call", coord.ErrReplicaRejected)
)

// Do implements coord.Replica. Reads of cached keys complete before it returns.
func (n *Node) Do(call *coord.Call) {
	if err := n.Unavailable(); err != nil {
		call.Finish(err)
		return
	}
	if err := n.generation.check(call.Generation); err != nil {
		call.Finish(err)
		return
	}
	switch call.Kind {
	case coord.CallApply, coord.CallDrop, coord.CallPrepare:
		if err := n.space.admit(call); err != nil {
			call.Finish(err)
			return
		}
	case coord.CallRelease:
		n.promises.Release(&coord.Position{Token: call.Token, Keyspace: call.Keyspace, Key: call.Key}, call.Version.Ballot())
		call.Finish(nil)
		return
	case coord.CallHead, coord.CallRead:
		if !n.epoch.behind(call.Epoch) {
			n.read(call)
			return
		}
		// The committer adopts the epoch and then passes the call on.
	default:
		call.Finish(errUnknownCall)
		return
	}
	n.enqueue(n.writes, call)
}

func (n *Node) enqueue(q *queue, call *coord.Call) {
	switch q.push(call) {
	case queueFull:
		call.Finish(errQueueFull)
	case queueClosed:
		call.Finish(n.Unavailable())
	}
}

// Unavailable implements coord.Replica. A node with a full disk can still be read.
func (n *Node) Unavailable() error {
	if err := n.failure(); err != nil {
		return err
	}
	if n.closed.Load() {
		return errClosed
	}
	return nil
}

// failure returns an error once the node has failed.
func (n *Node) failure() error {
	if err := n.files.failure(); err != nil {
		return fmt.Errorf("%w: storage node has failed: %w", coord.ErrReplicaUnavailable, err)
	}
	return nil
}

// Failed returns a channel that gets at most one error: why the node stopped while it was
// running. The process should then close the node and end.
func (n *Node) Failed() <-chan error { return n.failed }

// Heartbeat implements coord.Replica.
func (n *Node) Heartbeat() coord.Heartbeat {
	damaged, _ := n.scrubber.Stats()
	return coord.Heartbeat{
		Incarnation: n.incarnation, Clock: n.clock(), Wall: n.opts.Wall(), At: time.Now(),
		Synced: n.synced.position.Load(), Degraded: damaged > 0 && n.damagedSpans() != nil || n.stalled() > 0,
	}
}

// Describe implements coord.Replica. The number of keys is exact. The number of bytes is
// the size of the files until the hash tree is complete.
func (n *Node) Describe(ctx context.Context) (coord.NodeDescription, error) {
	if err := ctx.Err(); err != nil {
		return coord.NodeDescription{}, fmt.Errorf("%w: describe node %s: %w", coord.ErrReplicaUnavailable, n.opts.ID, err)
	}
	if err := n.Unavailable(); err != nil {
		return coord.NodeDescription{}, err
	}
	size, known := n.tree.size()
	if !known {
		size = int64(n.Stats().FileBytes)
	}
	n.content.RLock()
	defer n.content.RUnlock()
	return coord.NodeDescription{
		ID: n.opts.ID, UUID: n.uuid, Version: n.opts.Version, Supports: n.opts.Supports,
		Keys: n.keys.Load(), Bytes: size, DiskUsedFraction: n.space.usedFraction(),
		Generation: n.generation.disk.Load(), Epoch: n.epoch.current.Load(), Cluster: n.cluster(),
		Damaged: n.damagedSpans(), Stalled: n.stalled(), LostGeneration: n.generation.forfeited.Load(),
	}, nil
}

// Sizes implements coord.Replica. The sizes are exact, except for values that have just expired.
func (n *Node) Sizes(ctx context.Context, keyspaces []string) ([]int64, error) {
	if err := cmp.Or(ctx.Err(), n.Unavailable()); err != nil {
		return nil, fmt.Errorf("%w: sizes of keyspaces on node %s: %w", coord.ErrReplicaUnavailable, n.opts.ID, err)
	}
	sizes, known := n.tree.sizesOf(keyspaces)
	if !known {
		return nil, fmt.Errorf("%w: node %s is still counting its keys", coord.ErrReplicaUnavailable, n.opts.ID)
	}
	return sizes, nil
}

// Close implements coord.Replica. It does not return an error that Failed has reported.
func (n *Node) Close() error {
	n.closeOnce.Do(func() {
		n.closed.Store(true)
		n.files.running.Store(false)
		n.finishQueued(errClosed)
		close(n.stop)
		n.running.Wait()
		for range maxScans { // those in progress end first
			n.scans <- struct{}{}
		}
		_ = n.saveProgress() // a failure is read below
		err := n.closeDatabase()
		if failure := n.files.failure(); failure != nil {
			err = failure
		}
		if isFull(err) {
			// What was acknowledged is on disk. The next start recovers it, as after a crash.
			n.warn(fmt.Errorf("the node was not closed cleanly: %w", err))
			err = nil
		}
		if err != nil && !n.reported.Load() {
			n.closeErr = fmt.Errorf("close storage node %s: %w", n.opts.ID, err)
		}
	})
	return n.closeErr
}

// finishQueued closes the queues and finishes the calls in them.
func (n *Node) finishQueued(err error) {
	for _, call := range append(n.writes.close(), n.reads.close()...) {
		call.Finish(err)
	}
}

func (n *Node) closeDatabase() error {
	n.metrics.Lock()
	defer n.metrics.Unlock()
	if n.files.inconsistent.Load() {
		return nil // the process frees what it holds
	}
	err := n.db.Close()
	return errors.Join(explain(err), n.lock.Close())
}

// get returns a copy of the value of a stored key, or nil if there is none.
func (n *Node) get(key []byte) ([]byte, error) { return getFrom(n.db, key) }

func getFrom(r pebble.Reader, key []byte) ([]byte, error) {
	b, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, explain(err)
	}
	defer closer.Close()
	return append([]byte{}, b...), nil
}

// number reads a number of the node's state; 0 if it was never written.
func (n *Node) number(key string) (uint64, error) {
	b, err := n.get([]byte(key))
	if err == nil && b != nil && len(b) != 8 {
		err = coord.ErrCorrupt
	}
	if err != nil {
		return 0, fmt.Errorf("read %q: %w", key, err)
	}
	if b == nil {
		return 0, nil
	}
	return binary.BigEndian.Uint64(b), nil
}

func (n *Node) warn(err error) {
	if err != nil {
		n.opts.Warn(err.Error())
	}
}
