package metrics

import (
	"sync/atomic"
	"time"

	"github.com/VictoriaMetrics/metrics"
	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// The following constants limit how many distinct values a label may take.
const (
	maxMethods    = 64
	maxNodes      = 1024
	maxBackground = 64
)

// Set contains the metrics of a coordinator, including the process metrics.
type Set struct {
	Page

	methods        *labelled[Method]
	replicas       *labelled[replica]
	cacheHits      metrics.Counter
	cacheMisses    metrics.Counter
	quorumFailures *labelled[metrics.Counter]
	background     *labelled[metrics.Counter]
	conflicts      metrics.Counter
	repairs        metrics.Counter
	waits          metrics.Counter
	tenants        *tenants
	status         atomic.Pointer[func() coord.Status]
}

// Method counts the requests of one RPC method.
type Method struct {
	codes [codeCount]metrics.Counter
	took  histogram
}

// codeCount is the number of gRPC status codes, including OK.
const codeCount = int(codes.Unauthenticated) + 1

// shownCodes are the documented status codes, whose counters are exported from the start. Any other code
// appears when first counted.
var shownCodes = [codeCount]bool{
	codes.OK: true, codes.InvalidArgument: true, codes.NotFound: true, codes.AlreadyExists: true,
	codes.FailedPrecondition: true, codes.Unavailable: true, codes.Unauthenticated: true,
	codes.PermissionDenied: true, codes.ResourceExhausted: true, codes.DeadlineExceeded: true, codes.Internal: true,
}

// replica counts the calls to one storage node.
type replica struct {
	calls  [len(callKinds)]histogram
	errors metrics.Counter
	hedges metrics.Counter
}

var callKinds = [...]coord.CallKind{coord.CallHead, coord.CallRead, coord.CallApply}

// New returns the metrics of a coordinator. Metrics whose labels are known beforehand are exported from
// the start, with the value 0, so that rates work.
func New(version, commit string) *Set {
	s := &Set{
		methods:        newLabelled[Method](maxMethods),
		replicas:       newLabelled[replica](maxNodes),
		quorumFailures: newLabelled[metrics.Counter](8, "delete", "read", "write"),
		background:     newLabelled[metrics.Counter](maxBackground),
		tenants:        newTenants(time.Now),
	}
	for _, m := range coordinatorpb.CoordinatorService_ServiceDesc.Methods {
		s.methods.add(m.MethodName)
	}
	s.Process(version, commit)
	s.Collect(s.write)
	return s
}

// tenantCache is the label of the only cache.
const tenantCache = `cache="tenant"`

func (s *Set) write(w *Writer) {
	w.Counter("coordinator_conflicts_detected_total",
		"Pairs of concurrent versions of a key. The later version wins.", s.conflicts.Get())
	w.Counter("coordinator_repairs_triggered_total", "Read repairs: versions sent to a replica that lacked them.",
		s.repairs.Get())
	w.Counter("coordinator_replica_waits_total",
		"Operations that waited for replicas to become reachable. Steady growth means that a quorum is missing.",
		s.waits.Get())
	w.Counter("coordinator_cache_hits_total",
		"Lookups that found a tenant's settings in the cache.", s.cacheHits.Get(),
		tenantCache)
	w.Counter("coordinator_cache_misses_total",
		"Lookups that did not find a tenant's settings in the cache.", s.cacheMisses.Get(), tenantCache)
	s.quorumFailures.each(func(operation string, c *metrics.Counter) {
		w.Counter("coordinator_quorum_failures_total", "Operations that failed because too few replicas responded.",
			c.Get(), label("operation", operation))
	})
	s.background.each(func(work string, c *metrics.Counter) {
		w.Counter("coordinator_background_errors_total",
			"Failures of background work. The work 'check an invariant' counts bugs that were noticed and logged "+
				"before they did harm. Please report those.", c.Get(), label("work", work))
	})
	s.methods.each(w.method)
	s.replicas.each(w.replica)
	s.writeTenants(w)
	s.writeStatus(w)
}

func (w *Writer) method(name string, m *Method) {
	method := label("method", name)
	for c := range m.codes {
		if n := m.codes[c].Get(); n > 0 || shownCodes[c] {
			w.Counter("coordinator_requests_total", "Finished requests by method and status code.", n, method,
				label("code", code.Code(c).String()))
		}
	}
	took := w.family("coordinator_request_duration_seconds", "histogram",
		"Time from the arrival of a request to its response, without the wait for a lease.")
	m.took.write(took, method)
}

func (w *Writer) replica(id string, r *replica) {
	node := label("node", id)
	took := w.family("coordinator_replica_call_duration_seconds", "histogram",
		"Duration of calls to a storage node, including failed ones. A head fetches only a version, a read the value, "+
			"and an apply writes a key, or a transaction in one round.")
	for i, kind := range callKinds {
		r.calls[i].write(took, node+","+label("kind", kind.String()))
	}
	w.Counter("coordinator_replica_errors_total", "Failed calls to a storage node.", r.errors.Get(), node)
	w.Counter("coordinator_hedged_requests_total",
		"Further calls to this storage node, because another replica was slow.", r.hedges.Get(), node)
}

func (s *Set) writeStatus(w *Writer) {
	var status coord.Status
	if read := s.status.Load(); read != nil {
		status = (*read)()
		const absent = " Absent until a ring is loaded."
		w.Gauge("coordinator_ring_epoch",
			"Epoch of the ring, on which all coordinators should agree. An upgrade raises it by a billion."+absent,
			float64(status.Epoch))
		w.Gauge("coordinator_cluster_version",
			"Version of the cluster, which selects the formats of data and messages."+absent,
			float64(coord.ClusterVersionOf(status.Epoch)))
		w.Gauge("coordinator_cluster_version_target",
			"Newest cluster version that this coordinator or a storage node supports."+absent,
			float64(status.TargetVersion))
	}
	w.Gauge("coordinator_in_flight_requests",
		"Operations in flight, including background work.", float64(status.InFlight))
	w.Gauge("coordinator_clock_correction_seconds",
		"What this coordinator adds to its wall clock, because it differs from the median clock of the storage nodes.",
		status.ClockCorrection.Seconds())
	for i := range status.Nodes {
		w.node(&status.Nodes[i])
	}
	w.maintenance(status.Maintenance)
}

func (w *Writer) node(n *coord.NodeState) {
	node := label("node", n.ID)
	w.Gauge("coordinator_replica_up", "1 if a storage node is available, else 0.", oneIf(n.Unavailable == nil), node)
	if n.ClockKnown {
		w.Gauge("coordinator_replica_clock_offset_seconds",
			"How far the wall clock of a storage node is ahead of the time that this coordinator uses.",
			n.ClockOffset.Seconds(), node)
	}
	w.Gauge("coordinator_hints_pending", "Hints for a storage node: versions that it missed and will be sent.",
		float64(n.Backlog.Hints), node)
	w.Gauge("coordinator_hints_pending_bytes", "Size of the hints for a storage node.", float64(n.Backlog.Bytes), node)
	oldest := 0.0
	if !n.Backlog.Oldest.IsZero() {
		oldest = max(time.Since(n.Backlog.Oldest).Seconds(), 0)
	}
	w.Gauge("coordinator_hints_oldest_seconds", "Age of the oldest hint for a storage node, or 0.", oldest, node)
	w.Gauge("coordinator_dirty_ranges",
		"Ranges in which a storage node has missed writes of any coordinator. Anti-entropy begins with them.",
		float64(n.Backlog.DirtyRanges), node)
	w.Gauge("coordinator_replica_keys", "Estimated number of keys on a storage node.", float64(n.Keys), node)
	w.Gauge("coordinator_replica_disk_used_ratio", "Used share of a storage node's disk, 0 to 1.", n.DiskUsedFraction,
		node)
	w.Gauge("coordinator_replica_slow_commit_seconds",
		"How long a commit typically takes while a storage node's disk is too slow, or 0.",
		n.SlowCommit.Seconds(), node)
	w.Gauge("coordinator_replica_damaged_ratio",
		"Share of the ring in which a storage node has corrupt data, 0 to 1.", n.DamagedShare, node)
	w.Gauge("coordinator_replica_rebuilding",
		"1 while the disk of a storage node, or a part of it, is being rebuilt, else 0.", oneIf(n.Rebuilding), node)
}

func (w *Writer) maintenance(c coord.MaintenanceStats) {
	w.Gauge("coordinator_maintenance_lease_held",
		"1 if this coordinator holds the maintenance lease, else 0. Only the holder reports anti-entropy, copied data "+
			"and the oldest dead record.", oneIf(c.LeaseHolder))
	w.Counter("coordinator_migration_keys_copied_total", "Keys copied by topology changes.", uint64(c.KeysCopied))
	w.Counter("coordinator_migration_bytes_copied_total", "Bytes of values copied by topology changes.",
		uint64(c.BytesCopied))
	w.Counter("coordinator_repair_rounds_total", "Finished rounds of anti-entropy repair.", uint64(c.Repairs.Rounds))
	w.Counter("coordinator_repair_spans_compared_total",
		"Ranges in which anti-entropy has compared the replicas.", uint64(c.Repairs.Compared))
	w.Counter("coordinator_repair_spans_differed_total", "Ranges in which replicas differed.",
		uint64(c.Repairs.Differed))
	w.Counter("coordinator_repair_spans_skipped_total",
		"Ranges that anti-entropy has skipped, because a replica did not respond. It should not grow while all nodes "+
			"are up.", uint64(c.Repairs.Skipped))
	w.Counter("coordinator_repair_keys_total", "Keys repaired by anti-entropy.", uint64(c.Repairs.Repaired))
	w.Counter("coordinator_tombstones_forgotten_total", "Tombstones and expired values removed from all replicas.",
		uint64(c.Collected))
	w.Gauge("coordinator_oldest_dead_record_age_seconds",
		"Age of the oldest tombstone, expired value or ended lease that the hourly garbage collection has left. It "+
			"should stay near tombstone_grace.", c.OldestDead.Seconds())
	w.jobs("coordinator_job_progress_ratio", c.Jobs)
}

// ReportStatus sets the source of the metrics for operations in flight, storage nodes and maintenance.
// The function read must be quick and safe for concurrent use.
func (s *Set) ReportStatus(read func() coord.Status) { s.status.Store(&read) }

// Request counts a finished request, given the name of its method without the service.
func (s *Set) Request(method string, c codes.Code, took time.Duration) {
	m := s.methods.get(method)
	if int(c) >= codeCount {
		c = codes.Unknown
	}
	m.codes[c].Inc()
	m.took.observe(took)
}

// Events returns callbacks that count the engine's events.
func (s *Set) Events() coord.Events {
	return coord.Events{
		Conflict:      func(_, _ string, _, _ coord.Head) { s.conflicts.Inc() },
		Repair:        func(_, _, _ string) { s.repairs.Inc() },
		QuorumFailure: func(operation string, _ *coord.QuorumError) { s.quorumFailures.get(operation).Inc() },
		TenantCache: func(found bool) {
			if found {
				s.cacheHits.Inc()
			} else {
				s.cacheMisses.Inc()
			}
		},
		ReplicaCall: func(node string, kind coord.CallKind, took time.Duration, err error) {
			r := s.replicas.get(node)
			if kind == coord.CallAcceptKeys || kind == coord.CallApplyKeys {
				kind = coord.CallApply // All store versions, so a slow disk shows whichever way the writes take.
			}
			if i := int(kind) - int(callKinds[0]); i >= 0 && i < len(callKinds) {
				r.calls[i].observe(took)
			}
			if err != nil {
				r.errors.Inc()
			}
		},
		Wait:       s.waits.Inc,
		Hedge:      func(node string) { s.replicas.get(node).hedges.Inc() },
		Background: func(what string, _ error) { s.background.get(what).Inc() },
	}
}
