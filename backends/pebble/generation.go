package pebble

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
)

// generation is the number by which coordinators recognise an older copy of the data
// directory (see coord.Replica.Advance). Only coordinators raise it, after they have
// compared it. If the node raised it, an older copy could catch up.
type generation struct {
	disk    atomic.Uint64 // durable
	changed atomic.Bool   // the database has changed, or may have, since it was raised
}

func (g *generation) load(n *Node) error {
	disk, err := n.number(generationKey)
	g.disk.Store(disk)
	g.changed.Store(true)
	return err
}

func (g *generation) check(known uint64) error { return coord.CheckGeneration(g.disk.Load(), known) }

// Advance implements coord.Replica.
func (n *Node) Advance(ctx context.Context, known, least uint64) (uint64, error) {
	err := n.run(ctx, 0, func() error { return n.advance(known, least) })
	if err != nil {
		return 0, fmt.Errorf("raise the generation: %w", err)
	}
	return n.generation.disk.Load(), nil
}

func (n *Node) advance(known, least uint64) error {
	g := &n.generation
	if err := g.check(known); err != nil {
		return err
	}
	if g.disk.Load() >= max(least, 1) && !g.changed.Load() {
		return nil
	}
	next := max(g.disk.Load()+1, least)
	b := n.newBatch()
	defer b.Close()
	b.sync = true
	b.setNumber(generationKey, next)
	if err := b.commit(); err != nil {
		return err
	}
	g.disk.Store(next)
	g.changed.Store(false)
	return nil
}

// Clear implements coord.Replica.
func (n *Node) Clear(ctx context.Context, below uint64, uuid string) (bool, error) {
	done := make(chan bool, 1)
	if err := n.run(ctx, 0, func() error {
		cleared, err := n.clear(below, uuid)
		done <- cleared
		return err
	}); err != nil {
		return false, fmt.Errorf("clear the data directory: %w", err)
	}
	return <-done, nil
}

// clear deletes everything except the epoch and the catalog. A cleared directory has
// generation 0, so connections that expect the one before are still rejected.
func (n *Node) clear(below uint64, uuid string) (bool, error) {
	n.content.Lock()
	defer n.content.Unlock()
	if n.uuid == uuid {
		return true, nil
	}
	if n.generation.disk.Load() >= below {
		return false, nil
	}
	b := n.newBatch()
	defer b.Close()
	b.sync = true
	for _, ns := range []byte{nsLowWater, nsExpiry, nsIndex, nsRecord, nsValue, nsChange, nsWatch} {
		b.keep(b.DeleteRange([]byte{ns}, []byte{ns + 1}, nil))
	}
	b.setIdentity(identity{Format: dataFormat, ID: n.opts.ID, UUID: uuid})
	b.setNumber(keyCountKey, 0)
	b.setNumber(generationKey, 0)
	if err := b.commit(); err != nil {
		return false, err
	}
	n.uuid = uuid
	n.generation.disk.Store(0)
	n.keys.Store(0)
	for at := range n.lowWaterMarks {
		n.lowWaterMarks[at].Store(0)
	}
	n.cache.clear()
	n.tree.empty()
	n.changes.clear()
	n.commits.deleted.Add(max(int64(n.db.Metrics().DiskSpaceUsage()), reclaimLeast)) // to be reclaimed
	return true, nil
}
