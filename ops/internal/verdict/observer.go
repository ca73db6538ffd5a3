package verdict

import (
	"context"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
)

// failureWindow is how long a failed request keeps appearing in the diagnosis of the cluster's health.
const failureWindow = 10 * time.Second

// Engine reports the state of a coordinator's engine without I/O.
type Engine interface {
	Status(context.Context) coord.Status
	Outages([]coord.NodeState) []coord.Outage
	ReplicationFactors() []int
	Postponed() []coord.MigrationState
}

// Observer collects this process's inputs for a diagnosis of the cluster's health, and is safe for concurrent use.
type Observer struct {
	Health   *health.Health
	Products map[string]string // Products names the product behind each dependency, such as Redis.
	Insecure bool              // Insecure is set if other machines may connect without TLS and tokens.
	Failed   func() uint64     // Failed returns how many requests have failed since the start.
	Files    func() Files      // Files may be nil.
	Prober   Prober
	Quotas   Quotas

	Overdue   func() map[string][]string // Overdue returns Facts.Overdue, and may be nil.
	Outsiders Outsiders
	zoneRisks riskFinder
	hostRisks riskFinder

	mu     sync.Mutex
	totals []total // totals holds the failure counts seen within failureWindow, oldest first, at most one per second.
}

type total struct {
	at     time.Time
	failed uint64
}

// Facts returns the current inputs of Judge, and blocks for a second if a dependency does not respond. The engine is
// nil before the start. A caller that has just asked the storage nodes passes their states in nodes,
// and other callers nil.
func (o *Observer) Facts(engine Engine, nodes []coord.NodeState) Facts {
	f := Facts{
		Dependencies: o.Health.Dependencies(), Products: o.Products, Insecure: o.Insecure, Failed: o.recentFailures(),
	}
	f.Ready, f.Reason = o.Health.Ready()
	f.Now = time.Now()
	if o.Files != nil {
		f.Files = o.Files()
	}
	if probes := o.Prober.last.Load(); probes != nil {
		f.Probes = *probes
	}
	if o.Overdue != nil {
		f.Overdue = o.Overdue()
	}
	f.FullQuotas = o.Quotas.list()
	if engine != nil {
		f.Factors = engine.ReplicationFactors()
		f.Running = true
		f.Status = engine.Status(context.Background())
		if nodes != nil {
			f.Status.Nodes = nodes
		}
		f.Outages = engine.Outages(f.Status.Nodes)
		f.Postponed = engine.Postponed()
		f.ZoneRisks = o.zoneRisks.zones(f.Status.Nodes, f.Factors)
		f.HostRisks = o.hostRisks.hosts(f.Status.Nodes, f.Factors)
		f.Outsiders = o.Outsiders.list(f.Status.Nodes)
	}
	return f
}

// recentFailures counts the requests that have failed since this method's oldest call within the last failureWindow.
// The console causes a call every second.
func (o *Observer) recentFailures() uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := total{time.Now(), o.Failed()}
	for len(o.totals) > 0 && now.at.Sub(o.totals[0].at) > failureWindow {
		o.totals = o.totals[1:]
	}
	if n := len(o.totals); n == 0 || now.at.Sub(o.totals[n-1].at) >= time.Second {
		o.totals = append(o.totals, now)
	}
	return now.failed - o.totals[0].failed
}
