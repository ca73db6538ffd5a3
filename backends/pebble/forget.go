package pebble

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/hashtree"
	"github.com/pairdb/coordinator/backends/pebble/internal/jobs"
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

// forget serves a coord.ForgetRequest.
func (n *Node) forget(ctx context.Context, h coord.Header, req coord.ForgetRequest) (coord.ForgetResponse, error) {
	if err := n.raiseHorizon(ctx, h, &req); err != nil {
		return coord.ForgetResponse{}, fmt.Errorf("forget stamped keys: %w", err)
	}
	if len(req.Keyspaces) > 0 {
		n.forgetter.request(req)
	}

	resp := coord.ForgetResponse{Horizon: n.horizon.current.Load(), Keyspaces: n.stamped.keyspaces()}
	resp.Highest = max(resp.Horizon, n.promises.Stored())
	for at := range n.lowWaterMarks.stored {
		resp.Highest = max(resp.Highest, n.lowWaterMarks.stored[at].Load())
	}
	return resp, n.epoch.check(h.Epoch)
}

// raiseHorizon returns when the horizon that a request needs is durable.
func (n *Node) raiseHorizon(ctx context.Context, h coord.Header, req *coord.ForgetRequest) error {
	// The horizon covers whatever is dropped. Otherwise a late retry would find no record, and repeat its write.
	to := max(req.Raise, req.Drop)
	if to <= n.horizon.current.Load() {
		return nil
	}
	return n.tasks.run(ctx, h.Epoch, func(cs *criticalSection) error { return n.horizon.raise(cs, to) })
}

// horizon is a Paxos promise for all stamped keys that end up to it.
// A stamped key is an idempotency record or receipt whose name tells when it ends.
type horizon struct {
	current atomic.Int64 // current is already on disk.
	// staged is the highest horizon that coverDrop has put into a commit. Only the committer uses it.
	staged int64
}

func (h *horizon) load(db *pebble.DB, _ *writer) error {
	stored, err := layout.Number(db, layout.HorizonKey)
	h.current.Store(int64(stored))
	return err
}

func (h *horizon) save(w *writer) { w.PutNumber(layout.HorizonKey, uint64(h.current.Load())) }

func (h *horizon) raise(cs *criticalSection, to int64) error {
	if to <= h.current.Load() {
		return nil // Another call has raised the horizon while this one waited in the queue.
	}
	return cs.commit(removal, func(w *writer) error {
		w.PutNumber(layout.HorizonKey, uint64(to))
		w.whenDurable(func() { h.current.Store(to) })
		return nil
	})
}

// coverDrop raises the horizon in a commit that collects a dead version, and raises a low-water mark to lowWater.
// The version may be the last trace of a put that has stored no receipt, whose retry would then pass for a new request.
// By a correct clock, all stamps up to that version have ended long ago.
func (h *horizon) coverDrop(w *writer, dropped *entry, lowWater int64) {
	// A younger version has only moved to other nodes, or its cluster serves no stamps.
	collected := lowWater != 0 && w.now.Clock-dropped.changedAt >= coord.StampLife
	to := lowWater + int64(coord.StampLife)
	if !collected || to <= max(h.staged, h.current.Load()) {
		return
	}
	h.staged = to
	w.PutNumber(layout.HorizonKey, uint64(to))
	w.whenDurable(func() { h.current.Store(max(to, h.current.Load())) })
}

// admit rejects a prepare, or a version that may be uncommitted, whose ballot the horizon has promised to reject.
func (h *horizon) admit(call *coord.Call) error {
	end, closed := h.excludes(call.Key, call.Version.Timestamp)
	if !closed || call.Kind == coord.CallDrop || call.Intent == coord.IntentRepair {
		return nil
	}
	return &coord.PreemptedError{Above: end}
}

// excludes returns the end of a key, and whether the horizon has promised to reject a timestamp for that key.
func (h *horizon) excludes(key string, timestamp int64) (end int64, closed bool) {
	end = coord.StampOf(key).End()
	return end, end != 0 && end <= max(h.staged, h.current.Load()) && timestamp <= end
}

// stampedKeys knows where the stamped keys of each keyspace begin. It is kept in memory.
type stampedKeys struct {
	tree *hashtree.Tree

	mu sync.Mutex
	// oldest has, for each keyspace that may have stamped keys, a name below which there are none.
	// A drop starts there, and so does not step over Pebble's tombstones of all earlier drops.
	oldest map[string]string
}

// apply looks at each new key, because a late unlock or a copy can bring back a stamped key that was dropped before.
func (s *stampedKeys) apply(_ *writer, changes []change) {
	for i := range changes {
		ch := &changes[i]
		if ch.exists() && !ch.existed() && coord.IsStampedKey(ch.after.key.Key) {
			s.note(ch.after.key.Keyspace, ch.after.key.Key)
		}
	}
}

func (s *stampedKeys) load(*pebble.DB, *writer) error {
	s.noteKeyspaces()
	return nil
}

func (s *stampedKeys) save(*writer)        {}
func (s *stampedKeys) lose(*writer, *loss) {} // A lower bound stays right.

func (s *stampedKeys) note(keyspace, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if from, known := s.oldest[keyspace]; !known || name < from {
		s.oldest[strings.Clone(keyspace)] = strings.Clone(min(from, name))
	}
}

// noteKeyspaces learns from a hash tree that was just loaded or counted which keyspaces have stamped keys.
func (s *stampedKeys) noteKeyspaces() {
	keyspaces, _ := s.tree.StampedKeyspaces()
	for _, keyspace := range keyspaces {
		s.note(keyspace, coord.StampedPrefix)
	}
}

func (s *stampedKeys) keyspaces() (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.oldest {
		if len(names) < maxForgetKeyspaces {
			names = append(names, name)
		}
	}
	return names
}

// from returns the name at which a keyspace's stamped keys begin at the earliest, or false if it has none.
func (s *stampedKeys) from(keyspace string) (name string, found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	name, found = s.oldest[keyspace]
	return name, found
}

// droppedBelow records that a commit leaves a keyspace no stamped key below a name, or none at all if name is empty.
func (s *stampedKeys) droppedBelow(_ *writer, keyspace, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if name == "" {
		delete(s.oldest, keyspace)
	} else {
		s.oldest[keyspace] = name
	}
}

// forgetter drops the stamped keys that Forget names.
type forgetter struct {
	stamped *stampedKeys
	names   *nameIndex
	db      *database
	checker *checker
	tasks   tasks
	jobs    *jobs.Set

	waiting atomic.Pointer[coord.ForgetRequest]
	wake    jobs.Signal
}

// request asks for drops. If earlier ones are still waiting, a later call of Forget asks for these keys again.
func (f *forgetter) request(req coord.ForgetRequest) {
	f.waiting.CompareAndSwap(nil, &req)
	f.wake.Notify()
}

// work makes the requested drops, in commits between which writes can run.
func (f *forgetter) work(ctx context.Context) (rest time.Duration, err error) {
	req := f.waiting.Swap(nil)
	if req == nil {
		return jobs.UntilWoken, nil
	}

	keyspaces := req.Keyspaces
	step := func(cs *criticalSection) error {
		return cs.commit(removal, func(w *writer) error {
			keyspaces = f.stageBatch(w, &cs.stall, keyspaces, req.Drop)
			return nil
		})
	}
	pass := f.jobs.Begin("forget")
	for len(keyspaces) > 0 {
		began := time.Now()
		if err := f.tasks.await(ctx, step); err != nil {
			return jobs.UntilWoken, unlessFull(err)
		}
		pass.Report(1 - float64(len(keyspaces))/float64(len(req.Keyspaces)))
		if len(keyspaces) > 0 {
			backoff.Sleep(ctx, minForgetStep-time.Since(began))
		}
	}
	return jobs.UntilWoken, nil
}

// stageBatch stages the drops of some keys up to an end, and returns the keyspaces that may have more.
func (f *forgetter) stageBatch(w *writer, stall *stallDetector, keyspaces []string, end int64) []string {
	for ; len(keyspaces) > 0; keyspaces = keyspaces[1:] {
		f.stage(w, stall, keyspaces[0], end)
		if len(w.changes) == forgetBatch {
			break
		}
	}
	return keyspaces
}

// stage stages the drops of a keyspace's stamped keys up to an end, as far as they fit.
// The drops raise no low-water mark, which would affect the keys of users.
func (f *forgetter) stage(w *writer, stall *stallDetector, keyspace string, end int64) {
	from, hasStampedKeys := f.stamped.from(keyspace)
	if !hasStampedKeys {
		return
	}

	firstKept := ""
	versions := f.names.newResolver()
	scan := coord.ListRequest{Keyspace: keyspace, Order: coord.ByName, Prefix: coord.StampedPrefix, Start: from}
	err := f.names.Walk(f.db, &scan, func(at coord.Position, head []byte) (bool, error) {
		// The order by name is the order by end, so no key after a key that is too young may be dropped.
		tooYoung := coord.StampOf(at.Key).End() > end
		if tooYoung || len(w.changes) == forgetBatch {
			firstKept = at.Key
			return false, nil
		}

		stall.progress()
		current := &entry{key: at}
		if err := versions.resolve(current, head, headOnly); err != nil {
			return true, nil // A key that cannot be read is skipped, because its damaged range is discarded as a whole.
		}
		if !current.head.Exists() {
			return true, nil // The entry has outlived its record.
		}
		if err := f.checker.checkForget(&at); err != nil {
			return false, err
		}
		return true, w.stage(change{before: current, after: &entry{key: at}})
	})
	if err != nil {
		return // The index is incomplete or damaged, or an invariant is violated. The node reports each elsewhere.
	}

	// The next walk starts at the first kept key, and so does not step over Pebble's tombstones of these drops.
	f.stamped.droppedBelow(w, keyspace, firstKept)
}
