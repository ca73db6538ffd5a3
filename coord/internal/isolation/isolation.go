// Package isolation finds out whether a coordinator is cut off from storage nodes that other
// coordinators can reach. Its clients and the maintenance should then move to those.
//
// A coordinator that reaches no majority of the members writes a question into the metadata
// store. The others read that every second. They respond to a new one with a report if they reach
// a majority at that time. Questions and reports are random tokens, so no clocks are compared.
//
// The invariant: a coordinator is isolated only if a report was written after it had failed to reach
// a majority, and it has failed again after reading the report. So if the nodes or the store fail
// for all coordinators, none is isolated, and a load balancer does not remove them all.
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
	"github.com/pairdb/coordinator/coord/mutant"
)

// The names of checkpoints.
const (
	questionName = "isolation/question"
	reportName   = "isolation/report"
)

const (
	interval = time.Second
	// timeout limits each call on the store or a node.
	timeout = time.Second
	// heartbeatLifetime is how long a node's heartbeat saves a probe.
	heartbeatLifetime = 2 * time.Second
	// reportLifetime is how long a report counts.
	reportLifetime = 8 * time.Second
)

// Detector is one coordinator's part. Isolated is safe for concurrent use.
type Detector struct {
	cluster  *cluster.Cluster
	store    coord.Checkpoints
	changed  func(isolated bool)
	isolated atomic.Bool

	question []byte    // the last one that it has responded to
	asking   bool      // it has had no majority since it read report
	report   []byte    // the last one that it has read
	reported time.Time // when it last saw the report change
}

// New returns a Detector that calls changed, unless it is nil, when Isolated changes.
func New(c *cluster.Cluster, store coord.Checkpoints, changed func(isolated bool)) *Detector {
	return &Detector{cluster: c, store: store, changed: changed}
}

// Isolated reports whether the coordinator reaches no majority of the members, while another
// one has recently reported that it does.
func (d *Detector) Isolated() bool { return d.isolated.Load() }

// Run asks and reports until ctx ends.
func (d *Detector) Run(ctx context.Context) {
	d.cluster.Repeat(ctx, interval, "detect isolation", func(ctx context.Context) error {
		d.step(ctx)
		return nil // outages of the nodes and of the store are reported elsewhere
	})
}

func (d *Detector) step(ctx context.Context) {
	if d.asking {
		if report, ok := d.load(ctx, reportName); ok && report != nil && !bytes.Equal(report, d.report) {
			d.report, d.reported = report, time.Now()
		}
	}
	if d.heardMajority() || d.probeMajority(ctx) {
		d.asking, d.reported = false, time.Time{}
		d.set(false)
		d.respond(ctx)
		return
	}
	if ctx.Err() != nil {
		return
	}
	d.set(time.Since(d.reported) < reportLifetime && mutant.Planted != mutant.IsolationIgnored)
	if !d.asking {
		d.report, d.asking = d.load(ctx, reportName)
	}
	d.save(ctx, questionName)
}

// respond writes a report if there is a new question. It probes the nodes, because their
// heartbeats may be older than the question.
func (d *Detector) respond(ctx context.Context) {
	question, ok := d.load(ctx, questionName)
	if ok && !bytes.Equal(question, d.question) && !d.cluster.InFlight.Draining() && d.probeMajority(ctx) && d.save(ctx, reportName) {
		d.question = question
	}
}

func (d *Detector) set(isolated bool) {
	if d.isolated.Swap(isolated) != isolated && d.changed != nil {
		d.changed(isolated)
	}
}

// heardMajority reports whether a majority has recently sent heartbeats, or there are no members.
func (d *Detector) heardMajority() bool {
	members, heard := d.cluster.View().Members, 0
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
			if _, err := p.Replica.Describe(ctx); err == nil && responded.Add(1) == need {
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

// save writes a new token.
func (d *Detector) save(ctx context.Context, name string) (ok bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return d.store.SaveCheckpoint(ctx, name, []byte(rand.Text())) == nil
}
