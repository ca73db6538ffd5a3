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

	"github.com/pairdb/coordinator/backends/pebble/internal/claims"
	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/backends/pebble/internal/scrub"
	"github.com/pairdb/coordinator/backends/pebble/internal/snapshot"
	"github.com/pairdb/coordinator/backends/pebble/internal/space"
	"github.com/pairdb/coordinator/coord"
)

// ErrInUse is returned if another store has the data directory open.
var ErrInUse = errors.New("data directory is in use")

// Node is a storage node on a directory. Node implements coord.Replica.
type Node struct {
	opts NodeOptions

	// The data directory.
	db       *database
	space    *space.Monitor
	scrubber *scrub.Scrubber
	// content is read-locked during reads of the database, and locked while whole ranges are deleted.
	content     diskLock
	writeStalls atomic.Uint64 // writeStalls counts how often Pebble has made commits wait for its background work.

	// The node's own state (see listParts).
	epoch    *epochState
	clock    *nodeClock
	disk     *diskState
	promises *promises
	horizon  *horizon
	catalog  *catalog

	ownership ownership // ownership caches what follows from the catalog's topology, and is not stored.

	// The records, and those of the derived structures that calls or jobs read (see listDerived).
	records       *records
	keyspaces     *keyspaceIndex
	names         *nameIndex
	gaps          *nameGaps
	expiries      *expiryIndex
	garbage       *keyIndex
	tree          *hashTree
	stamped       *stampedKeys
	lowWaterMarks *lowWaterMarks
	multiKey      *multiKeyPromises
	changes       *changeLog
	journal       *nodeJournal
	pins          *pins
	backups       *backups
	freed         *freedBytes
	ledger        *ledger
	secondary     *secondaryIndexes
	recent        *recentRows
	reports       *reportLog
	views         *views

	// The calls in progress, and what they leave behind in memory.
	calls       pendingCalls
	scatterings sync.Pool // scatterings holds *scattering values.
	tasks       tasks
	section     *criticalSection // section belongs to the committer while that runs, except for its statistics.
	committer   *committer
	readers     *readerPool
	snapshots   snapshot.Table
	claims      claims.Table

	// The background work (see listJobs).
	jobs        *jobs.Set
	indexer     *indexer
	builder     *builder
	auditor     *auditor
	healer      *healer
	eraser      *eraser
	expirer     *expirer
	forgetter   *forgetter
	cacheLoader *cacheLoader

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
	n := &Node{
		opts:      opts,
		space:     space.NewMonitor(opts.FS, opts.Dir, opts.MinFreeBytes),
		content:   newDiskLock(),
		lifecycle: lifecycle{failed: make(chan error, 1)},
	}
	if err := n.openFiles(m); err != nil {
		return nil, err
	}
	n.assemble(m)

	err := n.section.commit(fence, n.load)
	if err == nil {
		err = n.space.Measure() // Until the first measurement, the disk counts as full.
	}
	// A failed write is hidden from Pebble, so any other error may be only its consequence.
	if err = cmp.Or(n.db.files.failure(), err); err != nil {
		_ = n.db.Close() // The error that made the opening fail is returned instead.
		return nil, err
	}

	n.start()
	return n, nil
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

// load reads what the parts of the node keep in memory.
func (n *Node) load(w *writer) error {
	for _, part := range n.listParts() {
		if err := part.load(n.db.DB, w); err != nil {
			return err
		}
	}

	// A dormant node can still go back to its old release, which would not maintain what it does not know.
	switch epoch := n.epoch.current.Load(); {
	case n.epoch.dormant() == nil:
		n.indexer.begin(w, epoch) // The node may be new, or an index may have lost its cursor.
	case coord.ClusterVersionOf(epoch) < coord.ClusterVersion4:
		w.Remove([]byte(layout.ErasureKey))
	}
	return nil
}

// listJobs returns the node's background work.
func (n *Node) listJobs() []jobs.Job {
	return []jobs.Job{
		{Task: "build indexes", Work: n.indexer.work, Wake: n.indexer.wake, Delay: jobs.UntilWoken},
		{Task: "build secondary indexes", Work: n.builder.work, Wake: n.builder.unbuilt, Delay: jobs.UntilWoken},
		{Task: "audit", Work: n.auditor.work, Wake: n.tree.uncounted},
		{Task: "store the hash tree", Work: n.tree.checkpoint, Wake: n.tree.CheckpointSignal()},
		{Task: "divide the hash tree", Work: n.tree.divide, Wake: n.tree.SplitSignal(), Delay: jobs.UntilWoken},
		{Task: "load the key cache", Work: n.cacheLoader.work},
		{Task: "repair damaged tables", Work: n.healer.work, Wake: n.scrubber.Suspected(), Delay: n.healer.interval()},
		{Task: "erase dead values", Work: n.eraser.work, Wake: n.eraser.wake, Delay: eraseEvery},
		{Task: "forget stamped keys", Work: n.forgetter.work, Wake: n.forgetter.wake, Delay: jobs.UntilWoken},
		{Task: "count expired values", Work: n.expirer.work, Delay: countExpiredEvery},
		{Task: "store the running time", Work: n.keepProgress, Delay: saveEvery},
	}
}

// start starts the goroutines that serve calls, and those of the background work.
func (n *Node) start() {
	n.background, n.stop = context.WithCancel(context.Background())
	n.closeOnce = sync.OnceValue(n.close)
	n.cacheLoader.due = n.tree.Totals().Counted

	n.readers.start()
	n.running.Go(n.committer.run)
	for range parsers {
		n.running.Go(func() { n.secondary.runParser(n.calls.parses, n.calls.writes) })
	}
	n.running.Go(n.maintain)

	warn := func(err error) {
		if n.Unavailable() == nil { // The errors of a node that has stopped are only consequences.
			n.warn(err)
		}
	}
	for _, job := range n.listJobs() {
		n.running.Go(func() {
			select {
			case <-n.epoch.awake:
				job.Run(n.background, warn)
			case <-n.background.Done():
			}
		})
	}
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
	n.dispatch(call)
}

// dispatch serves a call at once, or passes it to the queue for its kind.
func (n *Node) dispatch(call *coord.Call) {
	switch call.Kind {
	case coord.CallApply, coord.CallDrop, coord.CallPrepare:
		// A write for which the disk is certainly too full takes no room in the queue.
		if err := n.space.Admit(call, nil); err != nil {
			call.Finish(err)
			return
		}
		if n.secondary.parsesAhead(call) {
			n.calls.parses.submit(call)
		} else {
			n.calls.writes.submit(call)
		}

	case coord.CallPrepareKeys, coord.CallAcceptKeys, coord.CallReleaseKeys:
		n.calls.writes.submit(call) // A release takes the queue too, so that it does not overtake its accept.

	case coord.CallHeadKeys, coord.CallApplyKeys:
		n.scatter(call)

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
			n.readers.read(call)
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
		Degraded:   n.hasDamagedKeys() || n.section.stall.stalled() > 0 || n.space.Full(),
		SlowCommit: n.db.latency.Slow(),
		CommitTime: n.db.latency.Expected(),
	}
}

// hasDamagedKeys reports whether there is damage that only other replicas can repair.
func (n *Node) hasDamagedKeys() bool {
	tables, _ := n.scrubber.Stats()
	return tables > 0 && n.scrubber.DamagedSpans() != nil
}

// Describe serves a coord.DescribeRequest. The number of keys is exact. The number of bytes comes from the hash tree,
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

	// Without the lock, Clear could show the new UUID together with the old number of keys.
	n.content.RLock()
	defer n.content.RUnlock()
	disk := n.disk.State()
	return coord.NodeDescription{
		ID: n.opts.ID, UUID: disk.UUID, Version: n.opts.Version, Supports: n.opts.Supports,
		Keys: n.records.count.Load(), Bytes: totals.Bytes, DiskUsedFraction: n.space.UsedFraction(),
		Generation: disk.Generation, Epoch: n.epoch.current.Load(), Cluster: n.catalog.cluster(n.records.count.Load()),
		Damaged: n.scrubber.DamagedSpans(), Stalled: n.section.stall.stalled(),
		Space:          n.space.Space(),
		ErasedBefore:   n.ledger.ErasedBefore(),
		Indexes:        n.secondary.Progress(),
		LostGeneration: disk.LostGeneration, DiskFull: n.space.Full(), InternalKeys: max(totals.Internal, 0),
	}, nil
}

// sizes serves a coord.SizesRequest. The sizes are exact, except for values that have just expired, and while the node
// holds keys of other replicas (see hashtree.Tree.SizesWithin).
func (n *Node) sizes(ctx context.Context, req coord.SizesRequest) ([]coord.Usage, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("%w: sizes of keyspaces on node %s: %w", coord.ErrReplicaUnavailable, n.opts.ID, err)
	}
	sizes, known := n.ownedSizes(req.Keyspaces)
	if !known {
		return nil, fmt.Errorf("%w: node %s is still counting its keys", coord.ErrReplicaUnavailable, n.opts.ID)
	}
	n.addEntrySizes(req.Keyspaces, sizes)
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
	n.auditor.close()
	n.calls.scans.Close()
	n.snapshots.EndAll()
	n.views.close()

	_ = n.saveProgress(n.section) // A failed write is not lost: n.db.files.failure returns the error afterwards.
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

		Commits: uint64(n.section.commits.Load()), CommitTime: time.Duration(n.section.commitNanos.Load()),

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
	s.DiskStalled = n.section.stall.stalled()
	s.SlowCommit = n.db.latency.Slow()
	s.DamagedTables, s.CheckedTables = n.scrubber.Stats()
	s.OpenPromises = n.multiKey.Len()
	s.Gaps = coord.GapStats{Bytes: n.gaps.Bytes(), SkippedNames: n.gaps.skipped.Load()}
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
