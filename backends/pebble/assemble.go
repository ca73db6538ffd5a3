package pebble

import (
	"cmp"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/gaps"
	"github.com/pairdb/coordinator/backends/pebble/internal/hashtree"
	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
	"github.com/pairdb/coordinator/backends/pebble/internal/recent"
	"github.com/pairdb/coordinator/backends/pebble/internal/reporting"
	"github.com/pairdb/coordinator/backends/pebble/internal/resident"
	"github.com/pairdb/coordinator/backends/pebble/internal/scanslots"
	"github.com/pairdb/coordinator/backends/pebble/internal/secondary"
	"github.com/pairdb/coordinator/coord"
)

// assemble creates the parts of a node whose database is open, and gives each part those that it needs.
// It reads nothing, and starts nothing.
func (n *Node) assemble(m memory) {
	n.calls = pendingCalls{
		writes: newQueue(n.opts.MaxQueuedCalls, m.writeQueue),
		reads:  newQueue(n.opts.MaxQueuedCalls, m.readQueue),
		parses: newQueue(n.opts.MaxQueuedCalls, m.writeQueue),
		scans:  scanslots.New(),
	}
	n.tasks = tasks{n.calls.writes}
	n.jobs = jobs.NewSet(func() uint64 { return n.records.cache.hits.Load() + n.records.cache.misses.Load() })

	n.assembleState()
	n.assembleDerived(m)
	n.assembleSection()
	n.assembleJobs()
	n.assembleCalls(m)
}

func (n *Node) assembleState() {
	o := &n.opts
	n.clock = &nodeClock{sinceOpen: o.Clock, wall: o.Wall}
	n.disk = &diskState{nodeID: o.ID, clock: n.clock}
	n.promises = &promises{wall: o.Wall, maxClockOffset: o.MaxClockOffset}
	n.epoch = &epochState{supports: o.Supports, promises: n.promises, awake: make(chan struct{})}
	n.horizon = new(horizon)
	n.catalog = new(catalog)
}

func (n *Node) assembleDerived(m memory) {
	o := &n.opts
	ids := newInternTable()
	n.records = &records{
		db: n.db, clock: n.clock, ids: ids, intern: ids.bytes,
		committing: newDiskLock(), longReads: make(chan struct{}, maxLongReads),
		cache: &cache{Cache: resident.New(cmp.Or(o.KeyCacheBytes, m.keyCache), rank), intern: ids.bytes},
	}

	cursor := &sharedCursor{records: n.records, content: n.content}
	n.keyspaces = &keyspaceIndex{sharedCursor: cursor}
	n.expiries = &expiryIndex{sharedCursor: cursor}
	n.names = &nameIndex{records: n.records}
	n.garbage = newGarbageIndex()

	n.tree = &hashTree{
		Tree: hashtree.New(m.treeLimits()), records: n.records, expiries: n.expiries, catalog: n.catalog,
		tasks: n.tasks, jobs: n.jobs, wall: o.Wall, warn: n.warn, uncounted: jobs.NewSignal(),
	}
	n.expiries.recount = n.tree.countAgain
	n.stamped = &stampedKeys{tree: n.tree.Tree, oldest: map[string]string{}}

	n.gaps = &nameGaps{Set: gaps.NewSet(int(m.gaps), maxKeyspaceGapBytes)}
	n.lowWaterMarks = new(lowWaterMarks)
	n.multiKey = &multiKeyPromises{single: n.promises, lowWater: n.lowWaterMarks, catalog: n.catalog, clock: n.clock}
	n.changes = &changeLog{clock: n.clock, maxBytes: o.MaxChangeBytes, readers: make(chan struct{}, maxLogReaders)}
	n.epoch.changes = n.changes
	n.journal = &nodeJournal{records: n.records, maxBytes: m.journal}
	n.pins = &pins{clock: n.clock}
	n.backups = &backups{snapshots: &n.snapshots, records: n.records, catalog: n.catalog}
	n.freed = &freedBytes{space: n.space, db: n.db}
	n.ledger = &ledger{wall: o.Wall, unused: func() bool {
		return n.epoch.current.Load() == 0 && n.records.count.Load() == 0 && n.space.Deleted.Load() == 0
	}}
	n.secondary = &secondaryIndexes{
		Set: secondary.NewSet(int(m.gaps)), records: n.records, catalog: n.catalog, ledger: n.ledger, space: n.space,
		warn: n.warn, unbuilt: jobs.NewSignal(),
	}
	n.recent = &recentRows{Log: recent.New(int(m.recent)), records: n.records}
	n.reports = &reportLog{Log: reporting.New(int(m.recent), o.Wall), secondary: n.secondary}
	n.views = newViews(n.records)
}

func (n *Node) assembleSection() {
	derived := n.listDerived()
	n.section = &criticalSection{
		db: n.db, records: n.records, derived: derived, space: n.space, disk: n.disk, sync: n.opts.Sync,
		reindex: jobs.NewSignal(), stall: stallDetector{commits: n.db.latency, opened: time.Now()},
	}
	n.secondary.stall = &n.section.stall
	n.section.checker = &checker{
		horizon: n.horizon, warn: n.warn,
		thorough: n.opts.CheckInvariants, records: n.records, indexes: indexesOf(derived), draft: n.section.draft,
	}
}

func (n *Node) assembleJobs() {
	o := &n.opts
	n.indexer = &indexer{
		indexes: indexesOf(n.section.derived), records: n.records, tasks: n.tasks, jobs: n.jobs,
		wake:      n.section.reindex,
		stepBytes: min(indexStepBytes, o.MemoryBytes/indexStepShare),
	}
	n.epoch.indexer = n.indexer
	n.epoch.ledger = n.ledger
	n.builder = &builder{
		secondaryIndexes: n.secondary, names: n.names, content: n.content, tasks: n.tasks, jobs: n.jobs,
		stepBytes: int(n.indexer.stepBytes),
	}
	n.cacheLoader = &cacheLoader{records: n.records, names: n.names, tree: n.tree.Tree, tasks: n.tasks, jobs: n.jobs}
	n.auditor = &auditor{
		records: n.records, tree: n.tree, expiries: n.expiries, stamped: n.stamped, tasks: n.tasks, jobs: n.jobs,
		nodeID: o.ID, period: o.ScrubPeriod, wall: o.Wall, busy: make(chan struct{}, 1),
	}

	n.expirer = &expirer{
		records: n.records, expiries: n.expiries, tree: n.tree, changes: n.changes, tasks: n.tasks, wall: o.Wall,
	}
	n.forgetter = &forgetter{
		stamped: n.stamped, names: n.names, db: n.db, checker: n.section.checker, tasks: n.tasks, jobs: n.jobs,
		wake: jobs.NewSignal(),
	}
	n.eraser = &eraser{
		ledger: n.ledger, expiries: n.expiries, freed: n.freed, db: n.db, dir: o.Dir, space: n.space,
		tasks: n.tasks, jobs: n.jobs, wake: jobs.NewSignal(), pause: eraseEvery,
	}

	n.healer = &healer{
		scrubber: n.scrubber, db: n.db, space: n.space, content: n.content, tasks: n.tasks, jobs: n.jobs,
		period: o.ScrubPeriod, wall: o.Wall, warn: o.Warn,
	}
	n.healer.parts = n.listParts()
}

func (n *Node) assembleCalls(m memory) {
	n.readers = &readerPool{
		records: n.records, snapshots: &n.snapshots, content: n.content,
		epoch: n.epoch, promises: n.multiKey, claims: &n.claims,
		queue: n.calls.reads, running: &n.running,
	}
	batch := &batch{
		records: n.records, epoch: n.epoch, catalog: n.catalog, horizon: n.horizon, promises: n.promises,
		lowWaterMarks: n.lowWaterMarks, pins: n.pins, claims: &n.claims, space: n.space, checker: n.section.checker,
		read: n.readers.read, wall: n.opts.Wall, maxClockOffset: n.opts.MaxClockOffset,
		multiKey: n.multiKey, reports: n.reports, byKey: map[coord.Position]int{},
	}
	n.committer = &committer{
		queue: n.calls.writes, maxBytes: int64(m.memTable / 4), section: n.section, batch: batch, epoch: n.epoch,
		secondary: n.secondary,
	}
	n.calls.inFlight = []*inFlight{&n.readers.inFlight, &batch.inFlight}
}
