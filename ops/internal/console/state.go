package console

import (
	"context"
	"net/http"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/telemetry/metrics"
	"github.com/pairdb/coordinator/ops/internal/verdict"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry"
)

// state is the data that the page receives every second. Rates and latencies cover the last ten seconds.
type state struct {
	AtMillis      int64              `json:"at"`
	Findings      []verdict.Finding  `json:"findings"` // Findings is sorted with the most severe first.
	NodeID        string             `json:"node_id"`
	Version       string             `json:"version"`
	StartedMillis int64              `json:"started_at"`
	BackupMillis  int64              `json:"backup_at"` // BackupMillis is when the last verified backup began, or 0.
	InFlight      int                `json:"in_flight"`
	Redis         string             `json:"redis"`
	HTTP          string             `json:"http"`
	Stopped       map[string]bool    `json:"stopped,omitempty"` // Stopped is the result of Options.Stopped.
	Stores        []shownStore       `json:"stores"`
	Nodes         []shownNode        `json:"nodes"`
	Coordinators  []shownCoordinator `json:"coordinators"`
	Reads         latencies          `json:"reads"`
	Writes        latencies          `json:"writes"`
	Failed        float64            `json:"failed"`
	Tenants       []shownTenant      `json:"tenants"`
	Migration     *shownMigration    `json:"migration"`
	Repairs       shownRepairs       `json:"repairs"`
	Transactions  shownTransactions  `json:"transactions"`
	Rejections    []shownRejection   `json:"rejections"`
	Collections   []collection.Large `json:"collections"`
	// Points holds the chart points not yet sent to this browser, oldest first.
	Points []point `json:"points,omitempty"`
	// Events holds the cluster events not yet sent to this browser, oldest first.
	Events []event `json:"events,omitempty"`
	// Requests holds the recent slow and failed requests, or is empty if the browser already has them all.
	Requests []requestGroup `json:"requests,omitempty"`
}

type shownCoordinator struct {
	ID            string `json:"id"`
	Version       string `json:"version"`
	StartedMillis int64  `json:"started_at"`
	GRPC          string `json:"grpc"`
	Ops           string `json:"ops"`
}

type shownStore struct {
	Name       string  `json:"name"`
	Up         bool    `json:"up"`
	TookMillis float64 `json:"took_ms"`
}

type shownNode struct {
	ID      string `json:"id"`
	Address string `json:"address"`          // Address includes the node's zone and group, if any.
	State   string `json:"state"`            // State is "up", "down", "joining" or "leaving".
	Reason  string `json:"reason,omitempty"` // Reason says why the node is down.
	// ClockSeconds is how far the node's wall clock is ahead of this coordinator's.
	ClockSeconds  float64   `json:"clock_s"`
	Keys          int64     `json:"keys"`
	Disk          float64   `json:"disk"` // Disk is the used share of the disk, from 0 to 1.
	Hints         int64     `json:"hints"`
	OldestSeconds float64   `json:"oldest_s"` // OldestSeconds is the age of the oldest hint.
	DirtyRanges   int       `json:"dirty_ranges"`
	Calls         latencies `json:"calls"`
	Errors        float64   `json:"errors"`
}

// shownTenant is a row of the tenant table. The replication factor is 0 for a tenant known only from the metrics.
type shownTenant struct {
	ID     string `json:"id"`
	Factor int    `json:"replication_factor"`
	Rule   string `json:"partition_by"`
	Frozen bool   `json:"frozen"`
	Closed bool   `json:"closed"`
	Audit  bool   `json:"audit"`
	Stored int64  `json:"stored"` // Stored counts the bytes of keys and values, or is -1 if unknown.
	// Overhead counts the tenant's bytes on disk other than the keys and values in Stored.
	Overhead int64       `json:"overhead"`
	Limits   shownLimits `json:"limits"`
	tenantRate
}

type tenantRate struct {
	Reads    float64 `json:"reads"`
	Writes   float64 `json:"writes"`
	Failed   float64 `json:"failed"`
	Rejected float64 `json:"rejected"`
}

// shownLimits are a tenant's limits in force; 0 means unlimited.
type shownLimits struct {
	Operations  int64 `json:"operations"` // Operations is the tenant's limit of operations per second.
	Bytes       int64 `json:"bytes"`      // Bytes is the tenant's limit of bytes per second.
	Concurrency int64 `json:"concurrency"`
	Stored      int64 `json:"stored"` // Stored is the quota in bytes for the whole cluster.
}

type shownMigration struct {
	What string  `json:"what"`
	Keys int64   `json:"keys"` // Keys counts the keys that the migration has examined so far.
	Of   int64   `json:"of"`   // The field Of is the estimated number of keys that the migration must examine.
	Part float64 `json:"part"` // Part is the progress, from 0 to 1.
}

// shownRepairs counts repairs and hints since the start of the process.
type shownRepairs struct {
	Conflicts uint64 `json:"conflicts"`
	Repaired  uint64 `json:"repaired"`
	Delivered uint64 `json:"delivered"` // Delivered counts the hints that were replayed.
	Dropped   uint64 `json:"dropped"`   // Dropped counts the hints that were given up.
}

// shownTransactions counts transactions since the start of the process.
type shownTransactions struct {
	Succeeded uint64 `json:"succeeded"`
	Failed    uint64 `json:"failed"`
	Attempts  uint64 `json:"attempts"`
	Waits     uint64 `json:"waits"`
	Aborts    uint64 `json:"aborts"`
}

// received counts the chart points, events and slow or failed requests that one open page has received.
type received struct {
	console        *Console
	showsKeys      bool
	points, events int
	requests       uint64

	call    *entry.Call
	audited map[string]bool // audited has the tenants that the audit log names for this page.
}

// serveEvents sends a state immediately and then every second, until the browser
// disconnects or the console is closed.
func (c *Console) serveEvents(w http.ResponseWriter, r *http.Request) {
	c.stream(w, r, func(send func(string, any) error) {
		page := received{
			console: c, showsKeys: c.sessionOf(r).Replicas, call: entry.CallOf(r.Context()), audited: map[string]bool{},
		}
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for send("state", page.next(time.Now())) == nil {
			select {
			case <-tick.C:
			case <-r.Context().Done():
				return
			case <-c.open.Done():
				return
			}
		}
	})
}

// next returns the current state, with the chart points, events and requests that the page has not received yet.
func (s *received) next(now time.Time) state {
	c := s.console
	recent := c.watcher.look(now)
	e := describeState(recent, c.watcher.known(), &c.options)
	e.Redis = c.options.Redis
	e.HTTP = c.options.HTTP
	if c.options.Collections != nil && s.showsKeys {
		e.Collections = c.options.Collections.Large()
	}
	if c.options.Stopped != nil {
		e.Stopped = c.options.Stopped()
	}
	e.Points, s.points, e.Events, s.events = c.watcher.since(s.points, s.events)
	if c.options.Requests != nil {
		s.requests, e.Requests = c.options.Requests.since(s.requests)
	}

	// Without its entries in the audit log, the page still gets the state of the cluster.
	if !s.showsKeys || !s.confirmed() || s.auditKeys(&e) != nil {
		e.Collections = nil
		for i := range e.Requests {
			// The error may contain the key.
			e.Requests[i].Key = ""
			e.Requests[i].Error = ""
		}
	}
	return e
}

// confirmed reports whether the coordinator is sure that the page's token was not revoked. It waits only briefly,
// because the operator of a coordinator that is cut off needs its state.
func (s *received) confirmed() bool {
	confirm := s.console.options.ConfirmToken
	if confirm == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(s.console.open, interval/10)
	defer cancel()
	return confirm(ctx, s.call.Caller) == nil
}

// auditKeys records the tenants whose keys a state names.
func (s *received) auditKeys(e *state) error {
	for _, large := range e.Collections {
		if err := s.audit(large.Tenant); err != nil {
			return err
		}
	}
	for _, group := range e.Requests {
		if group.Key == "" && group.Error == "" {
			continue
		}
		if err := s.audit(group.Tenant); err != nil {
			return err
		}
	}
	return nil
}

// maxAudited limits the tenants that a page remembers as audited. Beyond it, the audit log names a tenant again.
const maxAudited = 1000

// audit records that the page is about to get the name of a tenant's key, once for each tenant.
func (s *received) audit(tenant string) error {
	if s.audited[tenant] {
		return nil
	}
	if err := s.call.AuditAccess(tenant); err != nil {
		return err
	}
	if len(s.audited) >= maxAudited {
		clear(s.audited)
	}
	s.audited[tenant] = true
	return nil
}

func describeState(s span, known catalogue, o *Options) state {
	to := s.to
	f := &to.facts
	e := state{
		AtMillis: to.at.UnixMilli(), Findings: to.findings, Version: o.Version,
		BackupMillis: 1000 * to.counters.LastBackup,
		Reads:        s.latencies(reads), Writes: s.latencies(writes),
		Failed: s.rate(s.from.counted.Failed, to.counted.Failed),
		Repairs: shownRepairs{
			to.counted.Conflicts, to.counted.Repairs, to.counters.HintsReplayed, to.counters.HintsGivenUp,
		},
	}
	t := &to.counters.Transactions
	e.Transactions = shownTransactions{
		t.Committed + t.Unchanged, t.NotApplied + t.InDoubt, t.Attempts, t.Waits, t.Aborts,
	}
	if o.Rejections != nil {
		e.Rejections = describeRejections(o.Rejections)
	}
	for _, d := range f.Dependencies {
		e.Stores = append(e.Stores, shownStore{f.Store(d), d.State == "up", d.LatencyMillis})
	}
	if !f.Running {
		return e
	}
	e.NodeID = f.Status.NodeID
	e.StartedMillis = f.Status.StartedAt.UnixMilli()
	e.InFlight = f.Status.InFlight
	for i := range f.Status.Nodes {
		e.Nodes = append(e.Nodes, s.node(&f.Status.Nodes[i]))
	}
	for _, r := range known.coordinators {
		e.Coordinators = append(e.Coordinators, shownCoordinator{
			r.Writer.ID, r.Version, r.StartedAt.UnixMilli(), r.GRPCAddress, r.OpsAddress,
		})
	}
	e.Tenants = s.tenants(&known, o.TenantLimits)
	if m := f.Status.Migration; m != nil {
		e.Migration = &shownMigration{verdict.Describe(&m.Migration), m.Keys, m.Total, m.Part}
	}
	return e
}

func (s span) node(n *coord.NodeState) shownNode {
	shown := shownNode{
		ID: n.ID, Address: n.Address(), State: "up", ClockSeconds: short(n.ClockOffset.Seconds()),
		Keys: n.Keys, Disk: short(n.DiskUsedFraction),
		Hints: n.Backlog.Hints, DirtyRanges: n.Backlog.DirtyRanges,
	}
	if n.Port == 0 {
		shown.Address = n.Host // An embedded node has no port.
	}
	if n.Zone != "" {
		shown.Address += ", zone " + n.Zone
	}
	if n.Group != "" {
		shown.Address += ", " + n.Group
	}
	switch {
	case n.Unavailable != nil:
		shown.State = "down"
		shown.Reason = cut(n.Unavailable.Error(), maxErrorBytes)
	case n.Status == coord.NodeInactive:
		shown.State = "joining"
	case n.Status == coord.NodeDraining:
		shown.State = "leaving"
	}
	if !n.Backlog.Oldest.IsZero() {
		shown.OldestSeconds = short(max(s.to.at.Sub(n.Backlog.Oldest).Seconds(), 0))
	}
	calls := func(m *metrics.Snapshot) metrics.ReplicaTotals {
		for _, r := range m.Replicas {
			if r.Node == n.ID {
				return r
			}
		}
		return metrics.ReplicaTotals{}
	}
	shown.Calls = s.latencies(func(m *metrics.Snapshot) []uint64 { return calls(m).Buckets })
	shown.Errors = s.rate(calls(&s.from.counted).Errors, calls(&s.to.counted).Errors)
	return shown
}

// tenants returns the tenants from the metadata store, and any further tenants that have their own request metrics.
func (s span) tenants(known *catalogue, fallback coord.TenantLimits) []shownTenant {
	rates := s.tenantRates()
	var all []shownTenant
	for i := range known.tenants {
		t := &known.tenants[i]
		stored := coord.Usage{Live: -1}
		if known.stored != nil {
			stored = known.stored[i]
		}
		l := t.Limits.Or(fallback)
		all = append(all, shownTenant{t.ID, t.ReplicationFactor, t.PartitionBy.String(), t.Frozen, t.Closed, t.Audit,
			stored.Live, stored.LeasesAndReceipts + stored.Tombstones + stored.Transient,
			shownLimits{
				max(l.OperationsPerSecond, 0), max(l.BytesPerSecond, 0), max(l.Concurrency, 0), max(l.StoredBytes, 0),
			}, rates[t.ID]})
		delete(rates, t.ID)
	}
	for id, rate := range rates {
		all = append(all, shownTenant{ID: id, Stored: -1, tenantRate: rate})
	}
	return all
}
