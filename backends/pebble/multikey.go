package pebble

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/acceptor"
)

// multiKeyPromises are the node's promises for multi-key rounds. They are in memory, and each has one entry on disk.
//
// An entry is stored under a number, its slot. Slots are used again, so the promises of millions of transactions
// leave only a few Pebble keys, and a start steps over few of Pebble's tombstones.
type multiKeyPromises struct {
	*acceptor.MultiKeyPromises
	single   *promises
	lowWater *lowWaterMarks
	catalog  *catalog
	clock    *nodeClock

	// Each slot that has ever been used is in one of these three.
	slots map[*acceptor.MultiKeyPromise]uint32
	ended []uint32 // ended has the slots whose promise has ended, but whose entry is still on disk.
	free  []uint32

	disk    promiseDisk // disk is reused for each commit.
	encoded []byte      // encoded is a reusable buffer.
}

// load fails if an entry cannot be read. A node that voted without one of its promises could tear a transaction.
func (m *multiKeyPromises) load(db *pebble.DB, w *writer) error {
	var stored []*acceptor.MultiKeyPromise
	err := layout.Each(db, layout.Promise, func(slot, entry []byte) error {
		p, err := layout.DecodePromise(entry)
		stored = append(stored, p)
		w.Remove(append([]byte{layout.Promise}, slot...))
		return err
	})
	if err != nil {
		return fmt.Errorf("read multi-key promises: %w", err)
	}

	// The promises move to the first slots, so that all later slots are known to be free.
	m.slots = map[*acceptor.MultiKeyPromise]uint32{}
	for _, p := range stored {
		m.on(w).Keep(p)
	}
	m.MultiKeyPromises = acceptor.NewMultiKeyPromises(m.single.Promises, stored)
	m.followCatalog(w, true)
	return nil
}

func (m *multiKeyPromises) save(w *writer) {
	for p, slot := range m.slots {
		m.put(w, slot, p)
	}
}

// apply removes the entries of ended promises, before a restart could set them against newer versions.
func (m *multiKeyPromises) apply(w *writer, _ []change) { m.removeEnded(w) }

// lose keeps the promises after damage, because the node keeps its vote.
func (m *multiKeyPromises) lose(w *writer, l *loss) {
	if !l.total {
		return
	}
	w.RemoveAll(layout.Promise)
	w.whenDurable(func() { m.Void(func(*acceptor.MultiKeyPromise) bool { return true }, m.on(w)) })
}

// followCatalog ends the promises of deleted tenants, and after a new topology those from before its last migration.
func (m *multiKeyPromises) followCatalog(w *writer, newTopology bool) {
	if m.Len() == 0 {
		return
	}
	var topology coord.Topology
	if newTopology {
		topology, _ = coord.DecodeTopology(m.catalog.topology.Encoded) // Without a topology, the promises stay.
	}
	isVoid := func(p *acceptor.MultiKeyPromise) bool {
		return p.Epoch < topology.PromisesFrom || m.catalog.deleted(w, p.Keyspace)
	}
	m.Void(isVoid, m.on(w))
}

// removeEnded makes a commit remove the entries of the promises that have ended. That is worth no commit of its own:
// a promise that a crash brings back only causes a needless recovery.
func (m *multiKeyPromises) removeEnded(w *writer) {
	for _, slot := range m.ended {
		m.encoded = appendSlot(m.encoded[:0], slot)
		w.Remove(m.encoded)
	}
	m.free = append(m.free, m.ended...)
	m.ended = m.ended[:0]
}

func (m *multiKeyPromises) put(w *writer, slot uint32, p *acceptor.MultiKeyPromise) {
	m.encoded = appendSlot(m.encoded[:0], slot)
	keyBytes := len(m.encoded)
	m.encoded = layout.AppendPromise(m.encoded, p)
	w.Put(m.encoded[:keyBytes], m.encoded[keyBytes:])
}

func appendSlot(dst []byte, slot uint32) []byte {
	return binary.BigEndian.AppendUint32(append(dst, layout.Promise), slot)
}

// takeSlot returns a slot without a promise. It prefers one whose entry would otherwise have to be removed.
func (m *multiKeyPromises) takeSlot() uint32 {
	for _, unused := range [...]*[]uint32{&m.ended, &m.free} {
		if last := len(*unused) - 1; last >= 0 {
			slot := (*unused)[last]
			*unused = (*unused)[:last]
			return slot
		}
	}
	return uint32(len(m.slots))
}

// on returns a commit as the acceptor sees it. A commit that keeps a promise must call removeEnded afterwards, so
// that no two entries on disk share a key.
func (m *multiKeyPromises) on(w *writer) *promiseDisk {
	m.disk = promiseDisk{promises: m, w: w}
	return &m.disk
}

// promiseReport is what a read says about the promises for a key. The fields are those of coord.Call.
type promiseReport struct {
	state                             coord.PromiseState
	promised, lowWaterMark, undecided int64
}

// report returns the promiseReport of a key. The caller has looked up held before.
func (m *multiKeyPromises) report(key *coord.Position, held *coord.Head) promiseReport {
	state, promised, inRound := m.State(key, held, m.clock.now)
	lowWaterMark, undecided := m.single.Report(key, held, m.lowWater.of(key.Token))
	return promiseReport{state, promised, lowWaterMark, max(undecided, inRound)}
}

// promiseDisk implements acceptor.Disk for one commit.
type promiseDisk struct {
	promises *multiKeyPromises
	w        *writer
}

// Keep implements acceptor.Disk.
func (d *promiseDisk) Keep(p *acceptor.MultiKeyPromise) {
	m := d.promises
	slot := m.takeSlot()
	m.slots[p] = slot
	m.put(d.w, slot, p)
}

// Remove implements acceptor.Disk. It does not use the commit, which may have been written already.
func (d *promiseDisk) Remove(p *acceptor.MultiKeyPromise) {
	m := d.promises
	m.ended = append(m.ended, m.slots[p])
	delete(m.slots, p)
}

// Cover implements acceptor.Disk.
func (d *promiseDisk) Cover(key *coord.Position, cover acceptor.Cover) {
	if cover.Stored != 0 {
		d.promises.single.save(d.w)
	}
	if cover.LowWaterMark != 0 {
		d.promises.lowWater.store(d.w, coord.RangeOf(key.Token), cover.LowWaterMark)
	}
}

// openPromises serves a coord.PromisesRequest. It runs in the critical section, and writes nothing but a new epoch.
func (n *Node) openPromises(
	ctx context.Context, h coord.Header, req coord.PromisesRequest,
) (coord.OpenPromises, error) {
	// On a slow disk, the releases that arrive from now on wait behind this request for long. If that time counted,
	// finished rounds would look dead, and their recoveries would take the keys away from writers on all replicas.
	arrived := n.clock.now()

	var open coord.OpenPromises
	list := func(cs *criticalSection) error {
		if err := n.recheck(h); err != nil {
			return err
		}
		now := cs.tick().Clock
		n.multiKey.RefuseUntil(now + min(req.RefuseFor, coord.MaxHoldTime))
		open = n.multiKey.Open(arrived)
		return nil
	}
	if err := n.tasks.run(ctx, h.Epoch, list); err != nil {
		return coord.OpenPromises{}, fmt.Errorf("list promises: %w", err)
	}

	for i := range open.Overdue {
		open.Overdue[i].Keys = slices.Clone(open.Overdue[i].Keys) // The caller owns the result.
	}
	return open, nil
}
