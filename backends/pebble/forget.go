package pebble

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
)

const (
	// forgetBatch is how many stamped keys one commit drops. Writes run between these commits.
	forgetBatch = 256
	// minForgetStep limits the rate of those commits. A longer rest for the sake of writes would let them add stamped
	// keys faster than those are dropped.
	minForgetStep = 2 * time.Millisecond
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
		default: // The node is busy with earlier drops, and a later call asks for these keys again.
		}
	}

	resp := coord.ForgetResponse{Horizon: f.horizon.Load(), Keyspaces: f.keyspaces()}
	resp.Highest = max(resp.Horizon, n.promises.Stored())
	for at := range n.lowWaterMarks {
		resp.Highest = max(resp.Highest, n.lowWaterMarks[at].Load())
	}
	return resp, n.epoch.check(req.Epoch)
}

// raise durably raises the horizon, which is a Paxos promise for all stamped keys that end up to it.
// A stamped key is an idempotency record or receipt whose name tells when it ends.
func (f *forgetter) raise(ctx context.Context, req *coord.ForgetRequest) error {
	n := f.node
	// The horizon covers whatever is dropped. Otherwise a late retry would find no record, and repeat its write.
	to := max(req.Raise, req.Drop)

	// The promise counts for a majority only if the caller knows this disk and the current ring.
	if err := cmp.Or(n.Unavailable(), n.disk.Check(req.Generation)); err != nil {
		return err
	}
	if err := n.ensureEpoch(ctx, req.Epoch); err != nil {
		return err
	}
	if to <= f.horizon.Load() {
		return nil
	}
	// Forgetting frees space, and so is allowed on an almost full disk.
	if err := n.space.CheckSmall(); err != nil {
		return err
	}

	return n.calls.run(ctx, req.Epoch, func() error {
		to = max(to, f.horizon.Load()) // Another call may have raised the horizon further meanwhile.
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

// noteKeyspaces learns from a hash tree that was just loaded or counted which keyspaces have stamped keys.
func (f *forgetter) noteKeyspaces() {
	keyspaces, _ := f.node.tree.StampedKeyspaces()
	for _, keyspace := range keyspaces {
		f.note(&coord.Position{Keyspace: keyspace, Key: coord.StampedPrefix})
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
	for {
		select {
		case <-f.node.background.Done():
			return
		case req := <-f.drops:
			f.drop(req.Keyspaces, req.Drop)
		}
	}
}

// drop drops the keyspaces' stamped keys up to an end, in commits between which writes can run.
func (f *forgetter) drop(keyspaces []string, end int64) {
	n := f.node
	step := func() error {
		keyspaces = f.dropBatch(keyspaces, end)
		return nil
	}

	job := n.jobs.Begin("forget")
	total := len(keyspaces)
	for len(keyspaces) > 0 {
		began := time.Now()
		if err := n.space.CheckSmall(); err != nil {
			return
		}
		if err := n.calls.run(n.background, 0, step); err != nil {
			return
		}
		job.Report(1 - float64(len(keyspaces))/float64(total))
		if len(keyspaces) > 0 {
			backoff.Sleep(n.background, minForgetStep-time.Since(began))
		}
	}
}

// dropBatch drops some keys up to an end in one commit, and returns the keyspaces that may have more.
// dropBatch runs on the committer goroutine.
func (f *forgetter) dropBatch(keyspaces []string, end int64) []string {
	c := f.node.committer
	for len(keyspaces) > 0 {
		f.stage(keyspaces[0], end)
		if len(c.batch.changes) == forgetBatch {
			break
		}
		keyspaces = keyspaces[1:]
	}
	c.tick()
	c.commit()
	return keyspaces
}

// stage adds the drops of a keyspace's stamped keys up to an end to the committer's batch, as far as they fit.
// The drops raise no low-water mark, which would affect the keys of users.
func (f *forgetter) stage(keyspace string, end int64) {
	n := f.node
	c := n.committer
	f.mu.Lock()
	from, hasStampedKeys := f.oldest[keyspace]
	f.mu.Unlock()
	if !hasStampedKeys {
		return
	}

	firstKept := ""
	scan := coord.ListRequest{Keyspace: keyspace, Order: coord.ByName, Prefix: coord.StampedPrefix, Start: from}
	err := n.names.Walk(n.db, &scan, func(at coord.Position, head []byte) (bool, error) {
		// The order by name is the order by end, so no key after a key that is too young may be dropped.
		tooYoung := coord.StampOf(at.Key).End() > end
		if tooYoung || len(c.batch.changes) == forgetBatch {
			firstKept = at.Key
			return false, nil
		}

		c.progress()
		current := &entry{key: at}
		if err := n.names.resolve(current, head, &c.key, headOnly); err != nil {
			return true, nil // A key that cannot be read is skipped, because its damaged range is deleted as a whole.
		}
		if current.head.Exists() { // The index entry may be stale.
			c.batch.changes = append(c.batch.changes, change{before: current, after: &entry{key: at}})
		}
		return true, nil
	})
	if err != nil {
		return // The index is incomplete or damaged, which the node reports elsewhere.
	}

	// The next walk starts at the first kept key, and so does not step over Pebble's tombstones of these drops.
	f.mu.Lock()
	defer f.mu.Unlock()
	if firstKept == "" {
		delete(f.oldest, keyspace)
	} else {
		f.oldest[keyspace] = firstKept
	}
}
