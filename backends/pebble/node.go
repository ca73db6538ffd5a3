package pebble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/backends/pebble/internal/changelog"
	"github.com/pairdb/coordinator/backends/pebble/internal/claims"
	"github.com/pairdb/coordinator/backends/pebble/internal/diskstate"
	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/backends/pebble/internal/hashtree"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/resident"
	"github.com/pairdb/coordinator/backends/pebble/internal/scanslots"
	"github.com/pairdb/coordinator/backends/pebble/internal/scrub"
	"github.com/pairdb/coordinator/backends/pebble/internal/snapshot"
	"github.com/pairdb/coordinator/backends/pebble/internal/space"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/acceptor"
)

// ErrInUse is returned if another store has the data directory open.
var ErrInUse = errors.New("data directory is in use")

// Node is a storage node on a directory. Node implements coord.Replica.
type Node struct {
	opts      NodeOptions
	clock     nodeClock
	db        *database
	calls     backlog
	committer *committer
	records   records
	tree      *hashtree.Tree
	changes   *changelog.Log
	expiries  *expiry.Index
	reporter  expiry.Reporter
	disk      *diskstate.Disk
	space     *space.Monitor
	scrubber  *scrub.Scrubber
	names     nameIndex
	snapshots snapshot.Table
	history   snapshot.History

	epoch         epochState
	catalog       catalog
	lowWaterMarks lowWaterMarks
	forgetter     forgetter
	promises      *acceptor.Promises
	claims        claims.Table

	// content is read-locked during reads of the database, and locked while whole ranges are deleted.
	content sync.RWMutex

	background context.Context // background ends when the node is closed.
	stop       context.CancelFunc
	running    sync.WaitGroup
	closed     atomic.Bool
	closeOnce  func() error
	failed     chan error  // failed receives the error that has stopped the node, and is buffered so that the sender never waits.
	reported   atomic.Bool // reported is set once the node's fatal error has been sent on the channel failed.
}

var _ coord.Replica = (*Node)(nil)

// HasNode reports whether a directory has the database of a node. It changes nothing.
func HasNode(dir string) bool {
	found, err := pebble.Peek(dir, vfs.Default)
	return err == nil && found.Exists
}

// OpenNode opens or creates the storage node in opts.Dir. OpenNode fails with ErrInUse if the directory is open already.
func OpenNode(opts NodeOptions) (*Node, error) {
	opts = opts.withDefaults()
	n, err := openNode(opts)
	if space.IsFull(err) {
		disk := space.NewMonitor(opts.FS, opts.Dir, 0)
		_ = disk.Measure() // The free space only adds detail to the error message, so a failed measurement is ignored.
		err = fmt.Errorf("%d MiB are free, and up to %d MiB are needed to start: %w",
			disk.Free()>>20, min(opts.MemoryBytes, workingBytes)>>22, err)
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
	n := &Node{
		opts: opts,
		calls: backlog{
			writes: newQueue(opts.MaxQueuedCalls, m.writeQueue),
			reads:  newQueue(opts.MaxQueuedCalls, m.readQueue),
			scans:  scanslots.New(),
		},
		tree:   hashtree.New(m.treeBits(), m.treeEntries),
		space:  space.NewMonitor(opts.FS, opts.Dir, opts.MinFreeBytes),
		failed: make(chan error, 1),
	}
	n.names.node, n.names.wake = n, make(chan struct{}, 1)
	n.forgetter = forgetter{node: n, drops: make(chan coord.ForgetRequest, 1), oldest: map[string]string{}}
	files := newFiles(opts.FS, opts.Dir, opts.Sync)
	log := &logger{files: files, warn: n.warn}
	files.full = func(err error) {
		_ = n.space.Measure() // The periodic measurement reports errors.
		log.background(err)
	}
	o := options(files, m, opts.MaxOpenFiles, log)
	n.scrubber = scrub.New(opts.Dir, o, opts.ScrubPeriod)
	o.EventListener.DataCorruption = func(info pebble.DataCorruptionInfo) {
		n.scrubber.Suspect(info.Path)
		log.background(info.Details)
	}
	var err error
	if n.db, err = openDatabase(opts.Dir, files, o, log); err != nil {
		return nil, err
	}
	ids := newInternTable()
	n.records = records{
		db: n.db, clock: &n.clock, ids: ids,
		cache: &cache{Cache: resident.New(cmp.Or(opts.KeyCacheBytes, m.keyCache), rank), intern: ids.bytes},
	}
	if err = n.loadState(); err == nil {
		err = n.space.Measure()
	}
	if err = cmp.Or(files.failure(), err); err != nil {
		_ = n.db.Close() // The error that made the opening fail is returned instead.
		return nil, err
	}
	n.start(m)
	return n, nil
}

// loadState reads the state that the node keeps in memory, and gives this run of the node a new incarnation number.
func (n *Node) loadState() error {
	db, b := n.db.DB, n.db.newBatch()
	defer b.Close()
	if err := n.epoch.load(db, n.opts.Supports); err != nil { // The epoch includes the version of the data format, so it is checked first.
		return err
	}
	uuid, err := diskstate.Identify(db, n.opts.ID, b)
	number := func(key string) (value uint64) {
		if err == nil {
			value, err = layout.Number(db, key)
		}
		return value
	}
	// The number that identifies this start of the node follows the wall clock, so a restored disk repeats no number.
	incarnation := max(number(layout.IncarnationKey)+1, uint64(max(n.opts.Wall().UnixMilli(), 0)))
	n.clock = nodeClock{incarnation, time.Duration(number(layout.RunningKey)), n.opts.Clock}
	n.records.count.Store(int64(number(layout.KeyCountKey)))
	n.records.unindexed.Store(number(layout.UnindexedKey) != 0)
	n.space.Deleted.Store(int64(number(layout.DeletedKey)))
	n.forgetter.horizon.Store(int64(number(layout.HorizonKey)))
	promised := number(layout.PromiseKey)
	if err != nil {
		return err
	}
	n.promises = acceptor.NewPromises(int64(promised), n.opts.Wall, n.opts.MaxClockOffset)
	n.epoch.promised.Store(int64(promised))
	n.tree.MoveHorizon(expiry.After(n.opts.Wall()), nil)
	if err := cmp.Or(n.catalog.load(db), n.lowWaterMarks.load(db), n.history.Load(db), n.names.Load(db)); err != nil {
		return err
	}
	if n.disk, err = diskstate.Load(db, n.opts.ID, uuid, incarnation); err != nil {
		return err
	}
	if n.changes, err = changelog.Open(db, incarnation, n.opts.MaxChangeBytes); err != nil {
		return err
	}
	if n.expiries, err = expiry.Open(db); err != nil {
		return err
	}
	b.PutNumber(layout.IncarnationKey, incarnation)
	n.beginFormats(n.epoch.current.Load(), b) // The stored state of the index may have been lost with a damaged table.
	defer n.names.Publish()
	return n.db.commit(b)
}

func (n *Node) start(m memory) {
	n.background, n.stop = context.WithCancel(context.Background())
	n.closeOnce = sync.OnceValue(n.close)
	for range readers {
		r := &reader{node: n}
		n.calls.inFlight = append(n.calls.inFlight, &r.inFlight)
		n.running.Go(r.run)
	}
	n.committer = newCommitter(n, int64(m.memTable/4))
	n.calls.inFlight = append(n.calls.inFlight, &n.committer.inFlight)
	n.running.Go(n.committer.run)
	n.running.Go(n.keepTime)
	n.running.Go(n.maintain)
	n.running.Go(n.countTree)
	n.running.Go(func() { keepCacheComplete(n) })
	n.running.Go(n.reclaim)
	n.running.Go(n.scrub)
	n.running.Go(n.names.build)
	n.running.Go(n.forgetter.run)
	n.db.files.running.Store(true)
}

var (
	errClosed      = fmt.Errorf("%w: storage node is closed", coord.ErrReplicaUnavailable)
	errQueueFull   = fmt.Errorf("%w: too many calls are waiting", coord.ErrReplicaRejected)
	errLate        = fmt.Errorf("%w: the deadline passed before the call began", coord.ErrReplicaRejected)
	errOverdue     = fmt.Errorf("%w: the deadline passed during the call", coord.ErrReplicaUnavailable)
	errUnknownCall = fmt.Errorf("%w: unknown kind of call", coord.ErrReplicaRejected)
)

// Do implements coord.Replica. Reads of cached keys complete before Do returns.
func (n *Node) Do(call *coord.Call) {
	if err := cmp.Or(n.Unavailable(), n.disk.Check(call.Generation)); err != nil {
		call.Finish(err)
		return
	}
	switch call.Kind {
	case coord.CallApply, coord.CallDrop, coord.CallPrepare:
		if err := n.space.Admit(call, nil); err != nil {
			call.Finish(err)
			return
		}
	case coord.CallRelease:
		n.promises.Release(&coord.Position{
			Token: call.Token, Keyspace: call.Keyspace, Key: call.Key,
		}, call.Version.Ballot())
		call.Finish(nil)
		return
	case coord.CallHead, coord.CallRead:
		if call.Snapshot != 0 {
			n.calls.reads.submit(call)
			return
		}
		if !n.epoch.behind(call.Epoch) {
			n.read(call)
			return
		}
		// A read with a higher epoch than the node's joins the write queue, so that the epoch is stored before the read.
	default:
		call.Finish(errUnknownCall)
		return
	}
	n.calls.writes.submit(call)
}

// Unavailable implements coord.Replica. A node with a full disk can still be read.
func (n *Node) Unavailable() error {
	if err := n.db.failure(); err != nil {
		return err
	}
	if n.closed.Load() {
		return errClosed
	}
	return nil
}

// Failed returns a channel that receives at most one error: the reason why the running node stopped.
// The process should then close the node and exit.
func (n *Node) Failed() <-chan error { return n.failed }

// Heartbeat implements coord.Replica.
func (n *Node) Heartbeat() coord.Heartbeat {
	damaged, _ := n.scrubber.Stats()
	return coord.Heartbeat{
		Incarnation: n.clock.incarnation, Clock: n.clock.now(), Wall: n.opts.Wall(), At: time.Now(),
		Synced:   n.disk.State().Synced,
		Degraded: damaged > 0 && n.scrubber.DamagedSpans() != nil || n.committer.stalled() > 0 || n.space.Full(),
	}
}

// Describe implements coord.Replica. The number of keys is exact. The number of bytes comes from the hash tree,
// and is the size of the files while that tree is being built.
func (n *Node) Describe(ctx context.Context) (coord.NodeDescription, error) {
	if err := ctx.Err(); err != nil {
		return coord.NodeDescription{}, fmt.Errorf("%w: describe node %s: %w",
			coord.ErrReplicaUnavailable, n.opts.ID, err)
	}
	if err := n.Unavailable(); err != nil {
		return coord.NodeDescription{}, err
	}
	totals := n.tree.Totals()
	if !totals.Counted {
		totals.Bytes = int64(n.Stats().FileBytes)
	}
	n.content.RLock()
	defer n.content.RUnlock()
	disk := n.disk.State()
	return coord.NodeDescription{
		ID: n.opts.ID, UUID: disk.UUID, Version: n.opts.Version, Supports: n.opts.Supports,
		Keys: n.records.count.Load(), Bytes: totals.Bytes, DiskUsedFraction: n.space.UsedFraction(),
		Generation: disk.Generation, Epoch: n.epoch.current.Load(), Cluster: n.catalog.cluster(n.records.count.Load()),
		Damaged: n.scrubber.DamagedSpans(), Stalled: n.committer.stalled(),
		LostGeneration: disk.LostGeneration, DiskFull: n.space.Full(), InternalKeys: max(totals.Internal, 0),
	}, nil
}

// Sizes implements coord.Replica. The sizes are exact, except for values that have just expired.
func (n *Node) Sizes(ctx context.Context, keyspaces []string) ([]coord.Usage, error) {
	if err := cmp.Or(ctx.Err(), n.Unavailable()); err != nil {
		return nil, fmt.Errorf("%w: sizes of keyspaces on node %s: %w", coord.ErrReplicaUnavailable, n.opts.ID, err)
	}
	sizes, known := n.tree.Sizes(keyspaces)
	if !known {
		return nil, fmt.Errorf("%w: node %s is still counting its keys", coord.ErrReplicaUnavailable, n.opts.ID)
	}
	return sizes, nil
}

// Close implements coord.Replica. Close does not return an error that Failed has reported.
func (n *Node) Close() error { return n.closeOnce() }

func (n *Node) close() error {
	n.closed.Store(true)
	n.db.files.running.Store(false)
	n.calls.close(n.Unavailable())
	n.stop()
	n.running.Wait()
	n.calls.scans.Close()
	n.snapshots.EndAll()
	_ = n.saveProgress() // A failed write is not lost: n.db.files.failure returns the error afterwards.
	err := n.db.Close()
	err = cmp.Or(n.db.files.failure(), err)
	if space.IsFull(err) {
		// A full disk at closing is only a warning: the next start recovers all acknowledged writes, as after a crash.
		n.warn(fmt.Errorf("the node was not closed cleanly: %w", err))
		return nil
	}
	if err == nil || n.reported.Load() {
		return nil
	}
	return fmt.Errorf("close storage node %s: %w", n.opts.ID, err)
}

func (n *Node) warn(err error) {
	if err != nil {
		n.opts.Warn(err.Error())
	}
}

// Stats returns the node's figures for metrics. After Close, all figures are zero.
func (n *Node) Stats() coord.NodeStats {
	n.db.closing.RLock()
	defer n.db.closing.RUnlock()
	if n.closed.Load() || n.db.files.inconsistent.Load() {
		return coord.NodeStats{}
	}
	m := n.db.Metrics()
	s := coord.NodeStats{
		Keys: n.records.count.Load(), DiskUsedFraction: n.space.UsedFraction(),
		DiskFreeBytes: n.space.Free(), DiskFull: n.space.Check() != nil,

		Commits: uint64(n.committer.commits.Load()), CommitTime: time.Duration(n.committer.commitNanos.Load()),

		FileBytes: m.DiskSpaceUsage(), LogBytesWritten: m.WAL.BytesWritten,
		Flushes: uint64(m.Flush.Count), Compactions: uint64(m.Compact.Count),
		CompactionDebtBytes: m.Compact.EstimatedDebt,
		ReadAmplification:   m.ReadAmp(),

		MemTableBytes: m.MemTable.Size, BlockCacheBytes: m.BlockCache.Size,
		BlockCacheHits: uint64(m.BlockCache.Hits), BlockCacheMisses: uint64(m.BlockCache.Misses),
	}
	for _, level := range m.Levels {
		s.Tables = append(s.Tables, level.TablesCount)
		s.TableBytes += level.TablesSize
		s.TableBytesWritten += level.TableBytesFlushed + level.TableBytesCompacted // Pebble's total would include the write-ahead log.
	}
	s.KeyCache = n.records.cache.Stats()
	s.KeyCache.Hits = n.records.cache.hits.Load()
	s.KeyCache.Misses = n.records.cache.misses.Load()
	s.DiskStalled = n.committer.stalled()
	s.DamagedTables, s.CheckedTables = n.scrubber.Stats()
	s.IndexedByName = n.names.Complete()
	s.Snapshots = n.snapshots.Stats()
	var bytes int64
	s.QueuedReads, bytes = n.calls.reads.length()
	s.QueuedWrites, s.QueuedBytes = n.calls.writes.length()
	s.QueuedBytes += bytes
	s.QueuedScans = n.calls.scans.Waiting()
	return s
}
