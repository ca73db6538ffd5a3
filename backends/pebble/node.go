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
	"github.com/pairdb/coordinator/backends/pebble/internal/erasure"
	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/backends/pebble/internal/hashtree"
	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
	"github.com/pairdb/coordinator/backends/pebble/internal/journal"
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
	opts  NodeOptions
	clock nodeClock

	// A call waits in the backlog for the committer or a reader.
	calls     backlog
	committer *committer
	jobs      *jobs.Set // jobs paces the background work, so that calls come first.

	// The records, and what is derived from them.
	records   records
	names     nameIndex
	keyspaces keyspaceIndexes
	garbage   garbageIndex
	indexer   indexer
	tree      *hashtree.Tree
	changes   *changelog.Log
	readers   chan struct{} // readers has an element for each running read of a change log.
	expiries  *expiry.Index
	reporter  expiry.Reporter

	// The background work on the hash tree.
	treeKeeper treeKeeper
	auditor    auditor

	// The data directory and its health.
	db       *database
	disk     *diskstate.Disk
	space    *space.Monitor
	scrubber *scrub.Scrubber
	scrubbed atomic.Int64 // scrubbed is the Unix time up to which the tables that were due have been checked.
	eraser   eraser

	writeStalls atomic.Uint64 // writeStalls counts how often Pebble has made commits wait for its background work.

	// The backups in progress, and the past ones.
	snapshots snapshot.Table
	history   snapshot.History
	pins      *snapshot.Pins
	journal   nodeJournal

	// What coordinators have told the node, and what the node has promised them.
	epoch         epochState
	catalog       catalog
	lowWaterMarks lowWaterMarks
	forgetter     forgetter
	promises      *acceptor.Promises
	claims        claims.Table

	// content is read-locked during reads of the database, and locked while whole ranges are deleted.
	content diskLock

	lifecycle
}

// lifecycle is the state by which a node ends, either through Close or through a failure.
type lifecycle struct {
	background context.Context // background ends when the node is closed.
	stop       context.CancelFunc
	running    sync.WaitGroup
	closed     atomic.Bool
	closeOnce  func() error

	failed      chan error  // failed receives the error that has stopped the node. The sender never waits.
	failureSent atomic.Bool // failureSent is set once that error has been sent.
}

var _ coord.Replica = (*Node)(nil)

// HasNode reports whether a directory has the database of a node. It changes nothing.
func HasNode(dir string) bool {
	found, err := pebble.Peek(dir, vfs.Default)
	return err == nil && found.Exists
}

// OpenNode opens or creates the storage node in opts.Dir. It fails with ErrInUse if the directory is open already.
func OpenNode(opts NodeOptions) (*Node, error) {
	opts = opts.withDefaults()
	n, err := openNode(opts)
	if space.IsFull(err) {
		disk := space.NewMonitor(opts.FS, opts.Dir, 0)
		_ = disk.Measure() // The free space only adds detail to the message.

		needed := min(opts.MemoryBytes, workingBytes) / 4 // Recovery may have to flush all memtables.
		err = fmt.Errorf("%d MiB are free, and up to %d MiB are needed to start: %w", disk.Free()>>20, needed>>20, err)
	}
	if errors.Is(err, coord.ErrCorrupt) {
		err = fmt.Errorf("%w (%s)", err, repairAdvice)
	}
	if err != nil {
		return nil, fmt.Errorf("open storage node %s in %s: %w", opts.ID, opts.Dir, err)
	}
	return n, nil
}

// openNode opens the database, loads the node's state from it, and starts the node's goroutines.
func openNode(opts NodeOptions) (*Node, error) {
	if err := opts.check(); err != nil {
		return nil, err
	}
	m := divideMemory(opts.MemoryBytes)
	n := newNode(opts, m)
	if err := n.openFiles(m); err != nil {
		return nil, err
	}

	ids := newInternTable()
	n.records = records{
		db: n.db, clock: &n.clock, ids: ids, committing: newDiskLock(), longReads: make(chan struct{}, maxLongReads),
		cache: &cache{Cache: resident.New(cmp.Or(opts.KeyCacheBytes, m.keyCache), rank), intern: ids.bytes},
	}

	err := n.loadState()
	if err == nil {
		err = n.space.Measure() // Until the first measurement, the disk counts as full.
	}
	// A failed write is hidden from Pebble, so any other error may be only its consequence.
	if err = cmp.Or(n.db.files.failure(), err); err != nil {
		_ = n.db.Close() // The error that made the opening fail is returned instead.
		return nil, err
	}

	n.journal = nodeJournal{Journal: journal.New(n.clock.incarnation, m.journal), records: &n.records}
	n.start(m)
	return n, nil
}

// newNode returns a node with the parts that need no database.
func newNode(opts NodeOptions, m memory) *Node {
	n := &Node{
		opts: opts,
		calls: backlog{
			writes: newQueue(opts.MaxQueuedCalls, m.writeQueue),
			reads:  newQueue(opts.MaxQueuedCalls, m.readQueue),
			scans:  scanslots.New(),
		},
		tree:      hashtree.New(m.treeLimits()),
		space:     space.NewMonitor(opts.FS, opts.Dir, opts.MinFreeBytes),
		content:   newDiskLock(),
		lifecycle: lifecycle{failed: make(chan error, 1)},
	}
	n.treeKeeper = treeKeeper{node: n, wake: make(chan struct{}, 1)}
	n.auditor = auditor{node: n, wake: make(chan struct{}, 1), requests: make(chan func())}
	n.names = nameIndex{node: n}
	n.keyspaces = keyspaceIndexes{node: n}
	n.indexer = newIndexer(n)
	n.jobs = jobs.NewSet(func() uint64 { return n.records.cache.hits.Load() + n.records.cache.misses.Load() })
	n.eraser = eraser{node: n, wake: make(chan struct{}, 1)}
	n.forgetter = forgetter{node: n, drops: make(chan coord.ForgetRequest, 1), oldest: map[string]string{}}
	return n
}

// openFiles opens the database, which reports a full disk to the space monitor, and damage to the scrubber.
func (n *Node) openFiles(m memory) (err error) {
	files := newFiles(n.opts.FS, n.opts.Dir, n.opts.Sync)
	log := newLogger(files, n.warn)
	files.onFull = func(err error) {
		_ = n.space.Measure() // The periodic measurement reports errors.
		log.background(err)
	}

	o := options(files, m, n.opts.MaxOpenFiles, log)
	n.scrubber = scrub.New(n.opts.Dir, o, n.opts.ScrubPeriod)
	o.EventListener.WriteStallBegin = func(pebble.WriteStallBeginInfo) { n.writeStalls.Add(1) }
	o.EventListener.DataCorruption = func(info pebble.DataCorruptionInfo) {
		n.scrubber.Suspect(info.Path)
		log.report(info.Details)
	}

	n.db, err = openDatabase(n.opts.Dir, files, o, log)
	return err
}

// loadState reads the state that the node keeps in memory, and gives this run of the node a new incarnation number.
func (n *Node) loadState() error {
	db := n.db.DB
	b := n.db.newBatch()
	defer b.Close()

	// Nothing else is read before the format and the owner are known to be right. The epoch includes the format.
	if err := n.epoch.load(db, n.opts.Supports); err != nil {
		return err
	}
	uuid, err := diskstate.Identify(db, n.opts.ID, b)
	if err != nil {
		return err
	}

	if err := n.loadNumbers(); err != nil {
		return err
	}
	incarnation := n.clock.incarnation
	n.pins = snapshot.NewPins(n.clock.ranBefore)
	n.tree.MoveCutoff(expiry.After(n.opts.Wall()), nil) // Values that have expired by now do not count as live.
	if err := cmp.Or(n.catalog.load(db), n.lowWaterMarks.load(db), n.history.Load(db), n.names.Load(db)); err != nil {
		return err
	}
	n.disk, err = diskstate.Load(db, n.opts.ID, uuid, incarnation)
	if err != nil {
		return err
	}
	n.readers = make(chan struct{}, maxLogReaders)
	n.changes, err = changelog.Open(db, incarnation, n.opts.MaxChangeBytes)
	if err != nil {
		return err
	}
	if err := n.garbage.Load(db, layout.GarbageKey); err != nil {
		return err
	}
	n.expiries, err = expiry.Open(db)
	if err != nil {
		return err
	}
	n.treeKeeper.load(b)
	unused := n.epoch.current.Load() == 0 && n.records.count.Load() == 0 && n.space.Deleted.Load() == 0
	n.eraser.ledger = erasure.Load(db, n.opts.Wall, unused)

	// The incarnation is stored before the node serves a call, so that the next start gets a higher one.
	b.PutNumber(layout.IncarnationKey, incarnation)
	return n.commitFormats(n.epoch.current.Load(), b) // An index may have lost its cursor with a damaged table.
}

// loadNumbers reads the node's clock, counters and promises. A number that was never stored is 0.
func (n *Node) loadNumbers() (err error) {
	number := func(key string) (value uint64) {
		if err == nil { // The first error is kept.
			value, err = layout.Number(n.db.DB, key)
		}
		return value
	}

	// The incarnation follows the wall clock, so a disk that was restored from a copy repeats no incarnation.
	incarnation := max(number(layout.IncarnationKey)+1, uint64(max(n.opts.Wall().UnixMilli(), 0)))
	ranBefore := time.Duration(number(layout.RunningKey))
	n.clock = nodeClock{incarnation: incarnation, ranBefore: ranBefore, sinceOpen: n.opts.Clock}

	n.records.count.Store(int64(number(layout.KeyCountKey)))
	n.auditor.load(number(layout.AuditedKey))
	n.keyspaces.load(number(layout.UnindexedKey))
	n.space.Deleted.Store(int64(number(layout.DeletedKey)))
	n.scrubbed.Store(int64(number(layout.ScrubbedKey)))
	n.forgetter.horizon.Store(int64(number(layout.HorizonKey)))
	promiseBound := int64(number(layout.PromiseKey))
	if err != nil {
		return err
	}

	// Only an upper bound of the Paxos promises is stored, so every key now counts as promised up to that bound.
	n.promises = acceptor.NewPromises(promiseBound, n.opts.Wall, n.opts.MaxClockOffset)
	n.epoch.promised.Store(promiseBound)
	return nil
}

// start starts the goroutines that serve calls, and those of the background work.
func (n *Node) start(m memory) {
	n.background, n.stop = context.WithCancel(context.Background())
	n.closeOnce = sync.OnceValue(n.close)

	n.calls.inFlight = append(n.calls.inFlight, &startReaders(n).inFlight)
	n.committer = newCommitter(n, int64(m.memTable/4))
	n.calls.inFlight = append(n.calls.inFlight, &n.committer.inFlight)
	n.running.Go(n.committer.run)

	n.running.Go(n.keepTime)
	n.running.Go(n.maintain)
	treeLoaded := n.tree.Totals().Counted
	n.running.Go(func() { keepCacheComplete(n, treeLoaded) })
	n.running.Go(n.auditor.run)
	n.running.Go(n.treeKeeper.run)
	n.running.Go(n.eraser.run)
	n.running.Go(n.scrub)
	n.running.Go(n.indexer.run)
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
	// A disk that is older than the caller expects lacks acknowledged writes, and must not count for a quorum.
	if err := cmp.Or(n.Unavailable(), n.disk.Check(call.Generation)); err != nil {
		call.Finish(err)
		return
	}

	switch call.Kind {
	case coord.CallApply, coord.CallDrop, coord.CallPrepare:
		// A write for which the disk is certainly too full takes no room in the queue.
		if err := n.space.Admit(call, nil); err != nil {
			call.Finish(err)
			return
		}
		n.calls.writes.submit(call)

	case coord.CallRelease:
		// Giving up a ballot changes only memory, so it need not wait for the committer.
		key := coord.Position{Token: call.Token, Keyspace: call.Keyspace, Key: call.Key}
		n.promises.Release(&key, call.Version.Ballot())
		call.Finish(nil)

	case coord.CallHead, coord.CallRead:
		switch {
		case call.Snapshot != 0:
			n.calls.reads.submit(call) // The cache may have versions that are newer than the snapshot.
		case n.epoch.behind(call.Epoch):
			// The committer stores the new epoch first, so that no write of an older epoch succeeds after this read.
			n.calls.writes.submit(call)
		default:
			n.read(call)
		}

	default:
		call.Finish(errUnknownCall)
	}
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
	return coord.Heartbeat{
		Incarnation: n.clock.incarnation, Clock: n.clock.now(), Wall: n.opts.Wall(), At: time.Now(),
		Synced:     n.disk.State().Synced,
		Degraded:   n.hasDamagedKeys() || n.committer.stalled() > 0 || n.space.Full(),
		SlowCommit: n.db.latency.Slow(),
	}
}

// hasDamagedKeys reports whether there is damage that only other replicas can repair.
func (n *Node) hasDamagedKeys() bool {
	tables, _ := n.scrubber.Stats()
	return tables > 0 && n.scrubber.DamagedSpans() != nil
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
	if !totals.Counted { // The totals of an unfinished tree are too low, or even negative.
		totals.Bytes = int64(n.Stats().FileBytes)
	}

	// Without the lock, a wipe could show the new UUID together with the old number of keys.
	n.content.RLock()
	defer n.content.RUnlock()
	disk := n.disk.State()
	return coord.NodeDescription{
		ID: n.opts.ID, UUID: disk.UUID, Version: n.opts.Version, Supports: n.opts.Supports,
		Keys: n.records.count.Load(), Bytes: totals.Bytes, DiskUsedFraction: n.space.UsedFraction(),
		Generation: disk.Generation, Epoch: n.epoch.current.Load(), Cluster: n.catalog.cluster(n.records.count.Load()),
		Damaged: n.scrubber.DamagedSpans(), Stalled: n.committer.stalled(),
		Space:          n.space.Space(),
		ErasedBefore:   n.eraser.ledger.ErasedBefore(),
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
	n.db.files.running.Store(false) // A flush that waited for space would keep the database from closing.

	// Everything that uses the database ends before the database does.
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
	if err == nil || n.failureSent.Load() { // The owner is not told the same failure twice.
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
		return coord.NodeStats{} // Pebble must not be used after Close, or after a fatal error.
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
		// Pebble's own total would include the write-ahead log.
		s.TableBytesWritten += level.TableBytesFlushed + level.TableBytesCompacted
	}

	s.KeyCache = n.records.cache.Stats()
	s.KeyCache.Hits = n.records.cache.hits.Load()
	s.KeyCache.Misses = n.records.cache.misses.Load()
	s.WriteStalls = n.writeStalls.Load()
	s.DiskStalled = n.committer.stalled()
	s.SlowCommit = n.db.latency.Slow()
	s.DamagedTables, s.CheckedTables = n.scrubber.Stats()
	s.IndexedByName = n.names.Complete()
	s.Jobs = n.jobs.Progress()
	s.Snapshots = n.snapshots.Stats()
	s.Snapshots.JournalMisses = n.journal.misses.Load()

	var readBytes, writeBytes int64
	s.QueuedReads, readBytes = n.calls.reads.length()
	s.QueuedWrites, writeBytes = n.calls.writes.length()
	s.QueuedBytes = readBytes + writeBytes
	s.QueuedScans = n.calls.scans.Waiting()
	return s
}
