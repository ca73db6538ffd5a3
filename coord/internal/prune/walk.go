package prune

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

const (
	// entriesPerSecond limits the index entries that a walk visits.
	entriesPerSecond = 200_000
	// recordCost is how many entries a scanned record counts as, because the node also reads its value.
	recordCost = 10
	// almostDone limits the progress of an unfinished walk, which is only an estimate.
	almostDone = 0.99
)

var errRestarted = errors.New("the node has restarted, and may have lost some removals")

// walk is one pass over one node.
type walk struct {
	job      *Job
	view     *cluster.View
	peer     *cluster.Peer
	owners   *ownership
	throttle *rate.Limiter

	only       string // only is the one keyspace to visit in the index, or empty for all.
	purged     string // purged is the only keyspace that a purge visits. It is empty in a cleanup.
	mostBytes  int64  // mostBytes is the highest size of that keyspace that the node has reported.
	scannedIn  uint64 // scannedIn is the node's incarnation during a walk of the records, or 0.
	cursor     cursor
	checkpoint *checkpoint   // checkpoint is nil in a purge.
	done       atomic.Uint64 // done has the bits of the progress, which other goroutines read.
}

func (w *walk) report(done float64) { w.done.Store(math.Float64bits(done)) }
func (w *walk) progress() float64   { return math.Float64frombits(w.done.Load()) }

// purge drops all keys of a deleted tenant.
func (w *walk) purge(ctx context.Context, keyspace string) error {
	if keyspace == "" {
		return fmt.Errorf("%w: no keyspace is given", coord.ErrInvalidRequest)
	}
	w.purged = keyspace
	w.only = keyspace
	w.cursor.Keyspace = keyspace
	return w.run(ctx)
}

// cleanUp drops the keys that the node does not own, from where an earlier attempt has stopped.
func (w *walk) cleanUp(ctx context.Context) (err error) {
	if m := w.view.Migration; m != nil { // The node may be receiving keys that it does not own yet.
		return fmt.Errorf("%w: migration %s is in progress", coord.ErrMigrationConflict, m.ID)
	}
	w.only = w.view.Topology.Node(w.peer.Node.ID).CleanupKeyspace
	w.checkpoint = newCheckpoint(w.job.checkpoints, w.view, w.peer)
	w.cursor, err = w.checkpoint.load(ctx)
	if err != nil {
		return err
	}
	w.cursor.Keyspace = cmp.Or(w.cursor.Keyspace, w.only)
	return w.run(ctx)
}

// run walks the node's index if it can, and otherwise the records.
func (w *walk) run(ctx context.Context) error {
	err := w.walkIndex(ctx)
	if errors.Is(err, coord.ErrIndexIncomplete) {
		w.cursor = cursor{}
		err = w.walkRecords(ctx)
	}
	if err == nil {
		w.report(1)
	}
	return err
}

// walkIndex makes the node prune one keyspace after another.
func (w *walk) walkIndex(ctx context.Context) error {
	for {
		began := time.Now()
		resp, err := w.step(ctx)
		if err != nil {
			return err
		}
		if w.cursor.outdatedBy(&resp) {
			w.cursor = cursor{Keyspace: w.only}
			continue
		}

		w.cursor.advance(&resp)
		if resp.Keyspace == "" || (w.only != "" && resp.Keyspace != w.only) {
			return nil
		}
		if w.checkpoint != nil {
			if err := w.checkpoint.saveIfDue(ctx, w.cursor); err != nil {
				return err
			}
		}

		w.report(min(w.estimate(&resp), almostDone))
		if err := w.rest(ctx, began, resp.Visited); err != nil {
			return err
		}
	}
}

// estimate returns which part of the walk is done after a step.
func (w *walk) estimate(resp *coord.PruneResponse) float64 {
	if w.purged == "" {
		return float64(w.cursor.Visited) / float64(max(w.cursor.Dropped+resp.NodeKeys, 1))
	}
	w.mostBytes = max(w.mostBytes, resp.KeyspaceBytes)
	return float64(w.mostBytes-resp.KeyspaceBytes) / float64(max(w.mostBytes, 1))
}

// step prunes the keys at the cursor.
func (w *walk) step(ctx context.Context) (coord.PruneResponse, error) {
	req, err := w.selection(ctx, w.cursor.Keyspace)
	if err == nil && req.Deleted && req.Keyspace != w.cursor.announced {
		err = w.announceDeletion(ctx, req.Keyspace)
		w.cursor.announced = req.Keyspace
	}
	if err != nil {
		return coord.PruneResponse{}, err
	}
	req.Start = string(w.cursor.Start)
	return w.send(ctx, req)
}

func (w *walk) send(ctx context.Context, req coord.PruneRequest) (coord.PruneResponse, error) {
	req.Topology = w.owners.topologyID
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	// AskEnough remembers a silent node as lagging, so that other background work does not wait for it.
	responses, errs := cluster.AskEnough(ctx, []*cluster.Peer{w.peer}, cluster.AtLeast(1),
		protocol.MaintenanceStragglerWait, func(ctx context.Context, p *cluster.Peer) (coord.PruneResponse, error) {
			return cluster.Ask(ctx, w.view, p, req)
		})
	return responses[0], errs[0]
}

// walkRecords scans the node's records, and drops the selected ones.
func (w *walk) walkRecords(ctx context.Context) error {
	scan := coord.ScanRequest{Span: ring.Everything(), Keyspace: w.purged, Limit: cluster.DropPage}
	for {
		began := time.Now()
		page, err := w.scan(ctx, scan)
		if err != nil {
			return err
		}

		var drops []coord.ScanItem
		for _, item := range page.Items {
			req, err := w.selection(ctx, item.Position.Keyspace)
			if err != nil {
				return err
			}
			if req.Selects(item.Position.Token) {
				drops = append(drops, item)
			}
		}
		if err := w.view.DropAll(ctx, w.peer, drops); err != nil || page.Next == nil {
			return err
		}

		scan.After = page.Next
		w.report(min(ring.Span{Last: page.Next.Token}.Share(), almostDone))
		if err := w.rest(ctx, began, recordCost*int64(len(page.Items))); err != nil {
			return err
		}
	}
}

// scan reads a page of records. It fails with errRestarted if the node has restarted since an earlier page.
func (w *walk) scan(ctx context.Context, req coord.ScanRequest) (coord.ScanPage, error) {
	responses, err := cluster.ScanAll(ctx, w.view, []*cluster.Peer{w.peer}, cluster.AtLeast(1), req)
	if err != nil {
		return coord.ScanPage{}, err
	}

	page := responses[0].Page
	if w.scannedIn != 0 && w.scannedIn != page.At.Incarnation {
		return coord.ScanPage{}, errRestarted
	}
	w.scannedIn = page.At.Incarnation
	return page, nil
}

// checkSameRun fails with errRestarted if the node has restarted since the walk scanned its records.
func (w *walk) checkSameRun(ctx context.Context) error {
	incarnations, errs := cluster.AskInBackground(ctx, []*cluster.Peer{w.peer}, cluster.AtLeast(1),
		func(ctx context.Context, p *cluster.Peer) (uint64, error) {
			return cluster.Ask(ctx, w.view, p, coord.IncarnationRequest{})
		})
	if errs[0] != nil {
		return fmt.Errorf("ask storage node %s whether it has restarted: %w", w.peer.Node.ID, errs[0])
	}
	if incarnations[0] != w.scannedIn {
		return errRestarted
	}
	return nil
}

// rest pauses after a step, for the clients and for the rate limit.
func (w *walk) rest(ctx context.Context, began time.Time, entries int64) error {
	w.job.cluster.InFlight.Yield(ctx, time.Since(began))
	return cluster.Spend(ctx, w.throttle, entries)
}

// confirm returns nil once the drops of a finished cleanup cannot be lost unnoticed.
func (w *walk) confirm(ctx context.Context) error {
	// A disk snapshot would still have the removed keys. Raising the disk's counter exposes a node started on one.
	if err := w.job.cluster.RaiseGenerations(ctx, []*cluster.Peer{w.peer}); err != nil {
		return err
	}

	// The counter proves nothing if the node went back in time just before it was raised.
	if w.scannedIn != 0 {
		if err := w.checkSameRun(ctx); err != nil {
			return err
		}
	}
	if w.cursor.Incarnation != 0 {
		resp, err := w.send(ctx, coord.PruneRequest{})
		if err != nil {
			return err
		}
		if w.cursor.outdatedBy(&resp) {
			return errRestarted
		}
	}
	return w.checkpoint.remove(ctx)
}
