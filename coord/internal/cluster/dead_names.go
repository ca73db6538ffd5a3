package cluster

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/panics"
)

const (
	// defaultGapRun is the number of dead names in a row that is worth a report.
	defaultGapRun = 8
	// maxReportBytes limits the names in one report. A later scan reports the others.
	maxReportBytes = 2 << 20
	// At most maxReports reports wait for one node, and at most maxTenantReports of them are for one tenant.
	maxReports       = 32
	maxTenantReports = 8
)

// DeadNames gathers the settled dead names that the scans of one request pass, and reports them to the nodes, which
// then skip them (see coord.HideRequest). Only speed depends on a report.
type DeadNames struct {
	cluster *Cluster
	minRun  int

	settled []coord.SettledVersion
	ready   int // ready is how many of settled are worth a report. The others begin the current run.
	run     int // run counts the dead names since the last other one.
}

// NewDeadNames returns an empty collection.
func (c *Cluster) NewDeadNames() DeadNames {
	return DeadNames{cluster: c, minRun: cmp.Or(c.options.GapRun, defaultGapRun)}
}

// ContinueRun says that the next names may be the end of a long run, which an earlier request has begun.
func (d *DeadNames) ContinueRun() { d.run = d.minRun }

// Add notes the next name of the scans. dead is set if the key's newest version is deleted or expired, and a majority
// or a quorum read has shown that no failure can take that back.
func (d *DeadNames) Add(key *FoundKey, dead bool) {
	if !dead || key.Newest.Lock != nil {
		d.settled = d.settled[:d.ready]
		d.run = 0
		return
	}

	d.run++
	checksum := coord.VersionChecksum(key.Key, &key.Newest)
	d.settled = append(d.settled, coord.SettledVersion{Key: key.Key, Checksum: checksum})
	// A name that only some nodes skip would cost every scan a read.
	if d.run >= d.minRun || key.partlyHidden {
		d.ready = len(d.settled)
	}
}

// MinRun returns the number of dead names in a row that is worth a report.
func (d *DeadNames) MinRun() int { return d.minRun }

// AddRuns notes settled names that a node has found in such runs.
func (d *DeadNames) AddRuns(settled []coord.SettledVersion) {
	d.settled = append(d.settled[:d.ready], settled...)
	d.ready = len(d.settled)
}

// Ready returns the number of names that are worth a report.
func (d *DeadNames) Ready() int { return d.ready }

// Report tells some nodes in the background. A node for which too many reports wait is left out.
func (d *DeadNames) Report(nodes []*Peer, keyspace string) {
	if d.ready == 0 {
		return
	}
	req := d.take(keyspace)
	reportPanic := d.cluster.ReportPanic
	for _, p := range nodes {
		if p.Unavailable() != nil || !p.reports.enter(keyspace) {
			continue
		}
		p.workers.Go(func() {
			defer panics.Handle(reportPanic)
			defer p.reports.leave(keyspace)
			ctx, cancel := context.WithTimeout(context.Background(), BackgroundTimeout)
			defer cancel()
			_, _ = AskAtAnyEpoch(ctx, p, req) // The next scan that meets the names reports them again.
		})
	}
}

// ReportAndWait is like Report, but returns when most nodes have responded, and the others are silent.
func (d *DeadNames) ReportAndWait(ctx context.Context, nodes []*Peer, keyspace string) {
	req := d.take(keyspace)
	hide := func(ctx context.Context, p *Peer) (coord.Done, error) { return AskAtAnyEpoch(ctx, p, req) }
	AskEnough(ctx, nodes, AtLeast(coord.Majority(len(nodes))), protocol.RequestStragglerWait, hide)
}

// take removes the names that are ready, and returns the report of the first ones.
func (d *DeadNames) take(keyspace string) coord.HideRequest {
	count := 0
	for bytes := 0; count < min(d.ready, coord.MaxScanPage) && bytes < maxReportBytes; count++ {
		bytes += len(d.settled[count].Key)
	}
	req := coord.HideRequest{Keyspace: keyspace, Settled: d.settled[:count]}
	slices.SortFunc(req.Settled, coord.SettledVersion.Compare)

	d.settled = d.settled[d.ready:]
	d.ready = 0
	return req
}

// pendingReports has the keyspace of each report that waits for a node. It is safe for concurrent use.
type pendingReports struct {
	mu        sync.Mutex
	keyspaces []string
}

// enter adds a report, unless too many wait.
func (r *pendingReports) enter(keyspace string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	own := 0
	for _, other := range r.keyspaces {
		if other == keyspace {
			own++
		}
	}
	if own == maxTenantReports || len(r.keyspaces) == maxReports {
		return false
	}
	r.keyspaces = append(r.keyspaces, keyspace)
	return true
}

func (r *pendingReports) leave(keyspace string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := slices.Index(r.keyspaces, keyspace)
	r.keyspaces = slices.Delete(r.keyspaces, at, at+1)
}
