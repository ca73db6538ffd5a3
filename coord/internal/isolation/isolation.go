// Package isolation finds out whether a coordinator is cut off from storage nodes that other coordinators can
// reach. Clients and the maintenance lease should then move to the other coordinators.
//
// A coordinator that reaches no majority of the members writes a question into the metadata store. Every other
// coordinator looks for a new question once a second, and writes a report if a majority responds at that time.
// Questions and reports are random tokens, so no clocks are compared.
//
// The invariant: a coordinator is isolated only if it has failed to reach a majority both before a report was
// written and after reading the report. So if the nodes or the store fail for all coordinators, none is
// isolated, and a load balancer does not remove every coordinator.
//
// The command "make test PART=isolation" tests this package.
package isolation

import (
	"bytes"
	"context"
	"crypto/rand"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/witness"
)

// These entries of the metadata store hold the question "does any coordinator reach the nodes?" and its answer.
const (
	questionName = witness.QuestionName
	reportName   = witness.MajorityName
)

const (
	interval = time.Second
	// timeout limits each call on the store or a node.
	timeout = time.Second
	// heartbeatLifetime is how long after a heartbeat a node counts as reachable without a probe.
	// The polls of the catalog bring heartbeats from a majority more often, so a healthy coordinator sends no probe.
	heartbeatLifetime = 2 * time.Second
	// reportLifetime is how long this coordinator counts as isolated after another has reported reaching a majority.
	reportLifetime = 8 * time.Second
)

// Detector finds out whether this coordinator is cut off from storage nodes that other coordinators can reach.
// Detector also tells other coordinators, when they ask, that this coordinator reaches a majority.
type Detector struct {
	cluster  *cluster.Cluster
	store    coord.Checkpoints
	changed  func(isolated bool)
	isolated atomic.Bool

	question []byte    // question is the random id of the last query "who reaches the nodes?" that was answered.
	asking   bool      // asking is set while this coordinator reaches no majority and awaits the others' answers.
	report   []byte    // report is the random id of the last answer read, "I reach a majority of the nodes".
	reported time.Time // reported is when another coordinator's answer (d.report) last changed.
}

// New returns a Detector that calls changed, which may be nil, whenever the result of Isolated changes.
func New(c *cluster.Cluster, store coord.Checkpoints, changed func(isolated bool)) *Detector {
	return &Detector{cluster: c, store: store, changed: changed}
}

// Isolated reports whether this coordinator reaches no majority of the members, while another coordinator has
// recently reached a majority. Isolated is safe for concurrent use.
func (d *Detector) Isolated() bool { return d.isolated.Load() }

// Run checks once a second whether this coordinator is cut off, and answers other coordinators, until ctx ends.
func (d *Detector) Run(ctx context.Context) {
	for ticks := time.Tick(interval); cluster.AwaitTick(ctx, ticks); {
		d.step(ctx) // Outages of the nodes and of the store are reported elsewhere.
	}
}

func (d *Detector) step(ctx context.Context) {
	if d.asking {
		if report, ok := d.load(ctx, reportName); ok && report != nil && !bytes.Equal(report, d.report) {
			d.report = report
			d.reported = time.Now()
		}
	}
	if d.heardMajority() || d.probeMajority(ctx) {
		d.asking = false
		d.reported = time.Time{}
		d.set(false)
		d.respond(ctx)
		return
	}
	if ctx.Err() != nil {
		return
	}
	d.set(time.Since(d.reported) < reportLifetime)
	if !d.asking {
		d.report, d.asking = d.load(ctx, reportName)
	}
	d.save(ctx, questionName)
	d.testify(ctx)
}

// respond tells the other coordinators, if one has newly asked, that a majority of the nodes responds to a probe.
// Heartbeats are not enough, because a heartbeat may be older than the question.
func (d *Detector) respond(ctx context.Context) {
	question, ok := d.load(ctx, questionName)
	if !ok || bytes.Equal(question, d.question) {
		return
	}
	defer d.testify(ctx)
	if !d.cluster.InFlight.Draining() && d.probeMajority(ctx) && d.save(ctx, reportName) {
		d.question = question
	}
}

// testify reports which disks this coordinator hears, because the question may come from witness.Ask.
func (d *Detector) testify(ctx context.Context) {
	if d.cluster.Identity.Provisional() {
		return // Nobody looks for the report of a coordinator that is not announced.
	}
	heard := map[string]coord.Heartbeat{}
	for _, p := range d.cluster.View().Peers {
		if p.Replica.Unavailable() == nil {
			heard[p.Node.UUID] = p.Replica.Heartbeat()
		}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_ = witness.Report(ctx, d.store, d.cluster.Identity.Writer().ID, heard) // The asker repeats the question.
}

func (d *Detector) set(isolated bool) {
	if d.isolated.Swap(isolated) != isolated && d.changed != nil {
		d.changed(isolated)
	}
}

// heardMajority reports whether a majority has recently sent heartbeats, or there are no members.
func (d *Detector) heardMajority() bool {
	members := d.cluster.View().Members
	heard := 0
	for _, p := range members {
		if p.Replica.Unavailable() == nil && time.Since(p.Replica.Heartbeat().At) < heartbeatLifetime {
			heard++
		}
	}
	return heard >= coord.Majority(len(members)) || len(members) == 0
}

// probeMajority reports whether a majority responds now.
func (d *Detector) probeMajority(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	members := d.cluster.View().Members
	need := int64(coord.Majority(len(members)))
	var responded atomic.Int64
	var probes sync.WaitGroup
	for _, p := range members {
		probes.Go(func() {
			if p.Replica.Unavailable() != nil {
				return
			}
			if _, err := coord.Describe(ctx, p.Replica); err == nil && responded.Add(1) == need {
				cancel()
			}
		})
	}
	probes.Wait()
	return responded.Load() >= need
}

func (d *Detector) load(ctx context.Context, name string) (token []byte, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	token, err := d.store.Checkpoint(ctx, name)
	return token, err == nil
}

// save writes a new random token to the metadata store, under the given name.
func (d *Detector) save(ctx context.Context, name string) (ok bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return d.store.SaveCheckpoint(ctx, name, []byte(rand.Text())) == nil
}
