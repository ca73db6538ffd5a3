package pebble

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
)

const (
	// forgetBatch is how many stamped keys one commit drops. Writes run between these commits.
	forgetBatch = 256
	// maxForgetKeyspaces limits coord.ForgetResponse.Keyspaces.
	maxForgetKeyspaces = 4096
)

// forgetter implements coord.Forgetter for a Node.
type forgetter struct {
	node    *Node
	horizon atomic.Int64 // horizon is already on disk.
	drops   chan coord.ForgetRequest

	mu sync.Mutex
	// oldest has, for each keyspace that may have stamped keys, a name below which there are none.
	// A drop starts there, and so does not step over Pebble's tombstones of all earlier drops.
	oldest map[string]string
}

// Forget implements coord.Replica.
func (n *Node) Forget(ctx context.Context, req coord.ForgetRequest) (coord.ForgetResponse, error) {
	f := &n.forgetter
	if err := f.raise(ctx, &req); err != nil {
		return coord.ForgetResponse{}, fmt.Errorf("forget stamped keys: %w", err)
	}
	if len(req.Keyspaces) > 0 {
		select {
		case f.drops <- req:
		default:
		}
	}
	resp := coord.ForgetResponse{Horizon: f.horizon.Load(), Keyspaces: f.keyspaces()}
	resp.Highest = max(resp.Horizon, n.promises.Stored())
	for at := range n.lowWaterMarks {
		resp.Highest = max(resp.Highest, n.lowWaterMarks[at].Load())
	}
	return resp, n.epoch.check(req.Epoch)
}

func (f *forgetter) raise(ctx context.Context, req *coord.ForgetRequest) error {
	n, to := f.node, max(req.Raise, req.Drop)
	if err := cmp.Or(n.Unavailable(), n.disk.Check(req.Generation)); err != nil {
		return err
	}
	if err := n.reach(ctx, req.Epoch); err != nil || to <= f.horizon.Load() {
		return err
	}
	if err := n.space.CheckSmall(); err != nil {
		return err
	}
	return n.calls.run(ctx, req.Epoch, func() error {
		to = max(to, f.horizon.Load())
		b := n.db.newBatch()
		defer b.Close()
		b.PutNumber(layout.HorizonKey, uint64(to))
		// The commit is numbered, so that a disk which loses the promise loses its vote.
		if err := n.committer.makeDurable(b); err != nil {
			return err
		}
		f.horizon.Store(to)
		return nil
	})
}

// admit rejects a prepare, or a version that may be uncommitted, whose ballot the horizon has promised to reject.
func (f *forgetter) admit(call *coord.Call) error {
	end := coord.StampOf(call.Key).End()
	exempt := end == 0 || call.Kind == coord.CallDrop || call.Intent == coord.IntentRepair
	if exempt || end > f.horizon.Load() || call.Version.Timestamp > end {
		return nil
	}
	return &coord.PreemptedError{Above: end}
}

// note learns of a stored key. A late unlock or a copy can bring back a stamped key that was dropped before.
func (f *forgetter) note(key *coord.Position) {
	if !coord.IsStampedKey(key.Key) {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if from, known := f.oldest[key.Keyspace]; !known || key.Key < from {
		f.oldest[strings.Clone(key.Keyspace)] = strings.Clone(min(from, key.Key))
	}
}

func (f *forgetter) keyspaces() (names []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for name := range f.oldest {
		if len(names) < maxForgetKeyspaces {
			names = append(names, name)
		}
	}
	return names
}

// run drops keys as Forget asks, until the node is closed. After a failure, the next call of Forget tries again.
func (f *forgetter) run() {
	n := f.node
	for {
		select {
		case <-n.background.Done():
			return
		case req := <-f.drops:
			left := req.Keyspaces
			step := func() error {
				left = f.dropBatch(left, req.Drop)
				return nil
			}
			for len(left) > 0 && n.space.CheckSmall() == nil {
				if n.calls.run(n.background, 0, step) != nil {
					break
				}
			}
		}
	}
}

// dropBatch drops some keys up to an end in one commit, and returns the keyspaces that may have more.
// dropBatch runs on the committer goroutine.
func (f *forgetter) dropBatch(keyspaces []string, end int64) []string {
	c := f.node.committer
	for len(keyspaces) > 0 {
		f.stage(keyspaces[0], end)
		if len(c.changes) == forgetBatch {
			break
		}
		keyspaces = keyspaces[1:]
	}
	c.tick()
	c.commit()
	return keyspaces
}

// stage adds drops to the committer's batch. They raise no low-water mark, which would affect the keys of users.
func (f *forgetter) stage(keyspace string, end int64) {
	n, c := f.node, f.node.committer
	f.mu.Lock()
	from, known := f.oldest[keyspace]
	f.mu.Unlock()
	if !known {
		return
	}
	kept := ""
	scan := coord.ScanRequest{Keyspace: keyspace, Order: coord.ByName, Prefix: coord.StampedPrefix, Start: from}
	err := n.names.Walk(n.db, &scan, func(at coord.Position) (bool, error) {
		if len(c.changes) == forgetBatch || coord.StampOf(at.Key).End() > end {
			kept = at.Key
			return false, nil
		}
		c.progress()
		// A key that cannot be read is skipped, because its damaged range is deleted as a whole.
		if held := (&entry{key: at}); n.records.load(held, &c.key, headOnly) == nil && held.head.Exists() {
			c.changes = append(c.changes, change{before: held, after: &entry{key: at}})
		}
		return true, nil
	})
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case err != nil: // The index is incomplete or damaged, which the node reports elsewhere.
	case kept == "":
		delete(f.oldest, keyspace)
	default:
		f.oldest[keyspace] = kept
	}
}
