package metrics

import (
	"strings"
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
	cacheHits      *labelled[metrics.Counter]
	cacheMisses    *labelled[metrics.Counter]
	quorumFailures *labelled[metrics.Counter]
	background     *labelled[metrics.Counter]
	conflicts      *metrics.Counter
	repairs        *metrics.Counter
	waits          *metrics.Counter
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
		cacheHits:      newLabelled[metrics.Counter](1, "tenant"),
		cacheMisses:    newLabelled[metrics.Counter](1, "tenant"),
		quorumFailures: newLabelled[metrics.Counter](8, "delete", "read", "write"),
		background:     newLabelled[metrics.Counter](maxBackground),
		tenants:        newTenants(time.Now),
	}
	for _, m := range coordinatorpb.CoordinatorService_ServiceDesc.Methods {
		s.methods.add(m.MethodName)
	}
	s.Process(version, commit)
	s.conflicts = s.counter("coordinator_conflicts_detected_total",
		"Pairs of concurrent versions of a key.")
	s.repairs = s.counter("coordinator_repairs_triggered_total",
		"Read repairs: versions sent to a replica that lacked them.")
	s.waits = s.counter("coordinator_replica_waits_total",
		"Operations that waited because too few replicas could be reached.")
	s.counters("coordinator_cache_hits_total", "Lookups that found their entry in a cache.", "cache", s.cacheHits)
	s.counters("coordinator_cache_misses_total", "Lookups that did not find their entry in a cache.",
		"cache", s.cacheMisses)
	s.counters("coordinator_quorum_failures_total", "Operations that failed because too few replicas responded.",
		"operation", s.quorumFailures)
	s.counters("coordinator_background_errors_total", "Failures of background work.", "work", s.background)
	s.addRequests()
	s.addReplicas()
	s.addStatus()
	s.addMaintenance()
	s.addTenants()
	return s
}

func (s *Set) addRequests() {
	s.add(family{"coordinator_requests_total", "counter",
		"Finished requests by method and status code.", func(w *writer) {
			s.methods.each(func(method string, m *Method) {
				for c := range m.codes {
					if n := m.codes[c].Get(); n > 0 || shownCodes[c] {
						w.count("coordinator_requests_total",
							label("method", method)+","+label("code", code.Code(c).String()), n)
					}
				}
			})
		}})
	const took = "coordinator_request_duration_seconds"
	s.add(family{took, "histogram", "Time from the arrival of a request to its response.", func(w *writer) {
		s.methods.each(func(method string, m *Method) { m.took.write(w, took, label("method", method)) })
	}})
}

func (s *Set) addReplicas() {
	const took = "coordinator_replica_call_duration_seconds"
	s.add(family{took, "histogram", "Duration of calls to a storage node, including failed ones.", func(w *writer) {
		s.replicas.each(func(node string, r *replica) {
			for i, kind := range callKinds {
				r.calls[i].write(w, took, label("node", node)+","+label("kind", kind.String()))
			}
		})
	}})
	perNode := func(name, help string, of func(*replica) *metrics.Counter) {
		s.add(family{name, "counter", help, func(w *writer) {
			s.replicas.each(func(node string, r *replica) { w.count(name, label("node", node), of(r).Get()) })
		}})
	}
	perNode("coordinator_replica_errors_total", "Failed calls to a storage node.",
		func(r *replica) *metrics.Counter { return &r.errors })
	perNode("coordinator_hedged_requests_total",
		"Reads that also asked this storage node because the first one was slow.",
		func(r *replica) *metrics.Counter { return &r.hedges })
}

// current returns the status from the function given to ReportStatus.
func (s *Set) current() coord.Status {
	if read := s.status.Load(); read != nil {
		return (*read)()
	}
	return coord.Status{}
}

func (s *Set) addStatus() {
	status := s.current
	s.Gauge("coordinator_in_flight_requests", "Requests in flight.", func() float64 {
		return float64(status().InFlight)
	})
	ofRing := func(name, help string, of func(coord.Status) float64) {
		s.add(family{name, "gauge", help + " Absent until a ring is loaded.", func(w *writer) {
			if s.status.Load() != nil {
				w.sample(name, "", of(status()))
			}
		}})
	}
	ofRing("coordinator_ring_epoch", "Epoch of the current ring.", func(s coord.Status) float64 {
		return float64(s.Epoch)
	})
	ofRing("coordinator_cluster_version", "Version of the cluster.", func(s coord.Status) float64 {
		return float64(coord.ClusterVersionOf(s.Epoch))
	})
	ofRing("coordinator_cluster_version_target",
		"Newest cluster version that this coordinator or a storage node supports.",
		func(s coord.Status) float64 { return float64(s.TargetVersion) })
	perNode := func(name, help string, of func(coord.NodeState) float64) {
		s.add(family{name, "gauge", help, func(w *writer) {
			for _, n := range status().Nodes {
				w.sample(name, label("node", n.ID), of(n))
			}
		}})
	}
	perNode("coordinator_replica_up", "1 if a storage node is available, else 0.", func(n coord.NodeState) float64 {
		return oneIf(n.Unavailable == nil)
	})
	const offset = "coordinator_replica_clock_offset_seconds"
	s.add(family{offset, "gauge",
		"How far the wall clock of a storage node is ahead of the time that this coordinator uses.", func(w *writer) {
			for _, n := range status().Nodes {
				if n.ClockKnown {
					w.sample(offset, label("node", n.ID), n.ClockOffset.Seconds())
				}
			}
		}})
	s.Gauge("coordinator_clock_correction_seconds",
		"What this coordinator adds to its wall clock, because it differs from the median clock of the storage nodes.",
		func() float64 { return status().ClockCorrection.Seconds() })
	perNode("coordinator_hints_pending", "Hints for a storage node: versions that it missed and will be sent.",
		func(n coord.NodeState) float64 { return float64(n.Backlog.Hints) })
	perNode("coordinator_hints_pending_bytes", "Size of the hints for a storage node.",
		func(n coord.NodeState) float64 { return float64(n.Backlog.Bytes) })
	perNode("coordinator_hints_oldest_seconds", "Age of the oldest hint for a storage node, or 0.",
		func(n coord.NodeState) float64 {
			if n.Backlog.Oldest.IsZero() {
				return 0
			}
			return max(time.Since(n.Backlog.Oldest).Seconds(), 0)
		})
	perNode("coordinator_dirty_ranges", "Dirty ranges of a storage node: it has missed writes there.",
		func(n coord.NodeState) float64 { return float64(n.Backlog.DirtyRanges) })
	perNode("coordinator_replica_keys", "Estimated number of keys on a storage node.", func(n coord.NodeState) float64 {
		return float64(n.Keys)
	})
	perNode("coordinator_replica_disk_used_ratio", "Used share of a storage node's disk, 0 to 1.",
		func(n coord.NodeState) float64 { return n.DiskUsedFraction })
	perNode("coordinator_replica_damaged_ratio",
		"Share of all tokens whose keys a storage node cannot all read, 0 to 1.",
		func(n coord.NodeState) float64 { return n.DamagedShare })
	perNode("coordinator_replica_rebuilding",
		"1 while the disk of a storage node, or a part of it, is being rebuilt, else 0.",
		func(n coord.NodeState) float64 { return oneIf(n.Rebuilding) })
}

func (s *Set) addMaintenance() {
	s.Gauge("coordinator_maintenance_lease_held",
		"1 if this coordinator holds the maintenance lease of the cluster, else 0.", func() float64 {
			return oneIf(s.current().Maintenance.LeaseHolder)
		})
	counter := func(name, help string, of func(coord.MaintenanceStats) int64) {
		s.Counter(name, help, func() uint64 { return uint64(of(s.current().Maintenance)) })
	}
	counter("coordinator_migration_keys_copied_total", "Keys copied by topology changes.",
		func(c coord.MaintenanceStats) int64 { return c.KeysCopied })
	counter("coordinator_migration_bytes_copied_total", "Bytes of values copied by topology changes.",
		func(c coord.MaintenanceStats) int64 { return c.BytesCopied })
	counter("coordinator_repair_rounds_total", "Finished rounds of anti-entropy repair.",
		func(c coord.MaintenanceStats) int64 { return c.Repairs.Rounds })
	counter("coordinator_repair_spans_compared_total", "Ranges in which replicas were compared.",
		func(c coord.MaintenanceStats) int64 { return c.Repairs.Compared })
	counter("coordinator_repair_spans_differed_total", "Ranges in which replicas differed.",
		func(c coord.MaintenanceStats) int64 { return c.Repairs.Differed })
	counter("coordinator_repair_spans_skipped_total",
		"Ranges that were not compared completely, because a replica did not respond.",
		func(c coord.MaintenanceStats) int64 { return c.Repairs.Skipped })
	counter("coordinator_repair_keys_total", "Keys repaired by anti-entropy.",
		func(c coord.MaintenanceStats) int64 { return c.Repairs.Repaired })
	counter("coordinator_tombstones_forgotten_total", "Tombstones and expired values removed from all replicas.",
		func(c coord.MaintenanceStats) int64 { return c.Collected })
	s.Gauge("coordinator_oldest_dead_record_age_seconds",
		"Age of the oldest tombstone, expired value or ended lease that the last collection has left.",
		func() float64 { return s.current().Maintenance.OldestDead.Seconds() })
}

// ReportStatus sets the source of the metrics for operations in flight, storage nodes and maintenance.
// The function read must be quick and safe for concurrent use.
func (s *Set) ReportStatus(read func() coord.Status) { s.status.Store(&read) }

// Method returns the counts of an RPC method, given the short name or the full name
// ("/package.Service/Name"). Methods of the same name are counted together.
func (s *Set) Method(name string) *Method {
	return s.methods.get(name[strings.LastIndexByte(name, '/')+1:])
}

// Done counts a finished request.
func (m *Method) Done(c codes.Code, took time.Duration) {
	if int(c) >= codeCount {
		c = codes.Unknown
	}
	m.codes[c].Inc()
	m.took.observe(took)
}

// Request counts a finished request.
func (s *Set) Request(method string, c codes.Code, took time.Duration) {
	s.Method(method).Done(c, took)
}

// Events returns callbacks that count the engine's events.
func (s *Set) Events() coord.Events {
	hit, miss := s.cacheHits.get("tenant"), s.cacheMisses.get("tenant")
	return coord.Events{
		Conflict:      func(_, _ string, _, _ coord.Head) { s.conflicts.Inc() },
		Repair:        func(_, _, _ string) { s.repairs.Inc() },
		QuorumFailure: func(operation string, _ *coord.QuorumError) { s.quorumFailures.get(operation).Inc() },
		TenantCache: func(found bool) {
			if found {
				hit.Inc()
			} else {
				miss.Inc()
			}
		},
		ReplicaCall: func(node string, kind coord.CallKind, took time.Duration, err error) {
			r := s.replicas.get(node)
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
