package verdict

import (
	"context"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
)

// failureWindow is how long a failed request is reported.
const failureWindow = 10 * time.Second

// Engine reports the state of a coordinator's engine without I/O.
type Engine interface {
	Status(context.Context) coord.Status
	Outages([]coord.NodeState) []coord.Outage
}

// Observer collects the facts about this process, and is safe for concurrent use.
type Observer struct {
	Health   *health.Health
	Products map[string]string // Products is Facts.Products.
	Insecure bool              // Insecure is set if other machines may connect without TLS and tokens.
	Failed   func() uint64     // Failed returns how many requests have failed since the start.

	mu     sync.Mutex
	totals []total // totals covers the last failureWindow, oldest first, with at most one entry per second.
}

type total struct {
	at     time.Time
	failed uint64
}

// Facts returns the current facts, and blocks for a second if a dependency does not respond. The engine is nil
// before the start. A caller that has just asked the storage nodes passes the states in nodes, and other callers nil.
func (o *Observer) Facts(engine Engine, nodes []coord.NodeState) Facts {
	f := Facts{Dependencies: o.Health.Dependencies(), Products: o.Products, Insecure: o.Insecure, Failed: o.recentFailures()}
	f.Ready, f.Reason = o.Health.Ready()
	if engine != nil {
		if f.Running, f.Status = true, engine.Status(context.Background()); nodes != nil {
			f.Status.Nodes = nodes
		}
		f.Outages = engine.Outages(f.Status.Nodes)
	}
	return f
}

// recentFailures counts the failures since the oldest call within the window. The console calls every second.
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
