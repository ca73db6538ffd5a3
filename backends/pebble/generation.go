package pebble

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/mutant"
)

// generation is the number by which coordinators recognise an older copy of the data
// directory (see coord.Replica.RaiseGeneration). Only coordinators raise it, after they have
// compared it. If the node raised it, an older copy could catch up.
type generation struct {
	disk      atomic.Uint64 // durable
	forfeited atomic.Uint64 // durable; see coord.NodeDescription
	changed   atomic.Bool   // the database has changed, or may have, since it was raised
}

func (g *generation) load(n *Node) error {
	disk, err := n.number(generationKey)
	if err != nil {
		return err
	}
	forfeited, err := n.number(forfeitedKey)
	g.disk.Store(disk)
	g.forfeited.Store(forfeited)
	g.changed.Store(true)
	return err
}

func (g *generation) check(known uint64) error {
	return coord.CheckGeneration(g.disk.Load(), max(known, g.forfeited.Load()))
}

// syncedCommits numbers the synced commits, so that coordinators can tell the node of commits
// that it has lost with the end of its log (see coord.LostCommitChecker).
//
// Each incarnation begins far above the earlier ones, as in the change log. So new commits do
// not reuse the numbers of lost ones: those fall between resumed and first.
type syncedCommits struct {
	position atomic.Uint64 // of the newest one
	resumed  atomic.Uint64 // position at the start of the node
	first    uint64        // of this incarnation
	missed   atomic.Uint64 // a lost position that a coordinator knows
	key      []byte        // followed by room for the value
}

func (s *syncedCommits) load(n *Node) error {
	position, err := n.number(syncedKey)
	s.position.Store(position)
	s.resumed.Store(position)
	s.first = max(position+1, n.incarnation*changesPerMillisecond)
	s.key = append(make([]byte, 0, len(syncedKey)+8), syncedKey...)
	return err
}

// stage numbers a commit, and returns the position after it. A node that does not sync may
// lose its commits, so they get no number. Only the committer calls it.
func (s *syncedCommits) stage(b *batch) (position uint64) {
	if position = s.position.Load(); b.node.opts.Sync {
		position = max(position+1, s.first)
		b.set(s.key, binary.BigEndian.AppendUint64(s.key[len(s.key):], position))
	}
	return position
}

func (s *syncedCommits) lost(position uint64) bool {
	return position > s.resumed.Load() && (position < s.first || position > s.position.Load())
}

// CheckLostCommits implements coord.LostCommitChecker. Without a UUID, the caller has not registered the disk yet,
// and means whichever the node has.
func (n *Node) CheckLostCommits(uuid string, synced uint64) {
	n.content.RLock()
	uuid = cmp.Or(uuid, n.uuid)
	own := n.uuid == uuid
	n.content.RUnlock()
	if !own || !n.synced.lost(synced) || mutant.Planted == mutant.ShortLogVotes {
		return
	}
	n.synced.missed.Store(max(synced, n.synced.missed.Load()))
	former := n.generation.disk.Swap(0)
	if former != 0 {
		n.opts.Warn("the disk lacks writes that this node has acknowledged: it is an older copy, or has lost the end of its log; the node has no vote until it is rebuilt")
	}
	n.post(func() error {
		if n.uuid != uuid || !n.synced.lost(synced) {
			return nil // it was cleared or accepted meanwhile
		}
		g := &n.generation
		g.forfeited.Store(max(g.forfeited.Load(), former, g.disk.Swap(0))) // it may have been raised meanwhile
		b := n.newBatch()
		defer b.Close()
		b.sync = true
		b.setNumber(generationKey, 0)
		b.setNumber(forfeitedKey, g.forfeited.Load())
		return b.commit()
	})
}

// RaiseGeneration implements coord.Replica.
func (n *Node) RaiseGeneration(ctx context.Context, known, least uint64) (uint64, error) {
	err := n.run(ctx, 0, func() error { return n.advance(known, least) })
	if err != nil {
		return 0, fmt.Errorf("raise the generation: %w", err)
	}
	return n.generation.disk.Load(), nil
}

func (n *Node) advance(known, least uint64) error {
	g := &n.generation
	if least == 0 {
		known = max(known, g.forfeited.Load())
	}
	if err := coord.CheckGeneration(g.disk.Load(), known); err != nil {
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
	position := n.synced.position.Load()
	if least > 0 { // the disk is accepted, whatever it has lost
		position = max(position, n.synced.first, n.synced.missed.Load())
		b.setNumber(syncedKey, position)
		b.setNumber(forfeitedKey, 0)
	}
	if err := b.commit(); err != nil {
		return err
	}
	if least > 0 {
		n.synced.position.Store(position)
		n.synced.resumed.Store(position)
		g.forfeited.Store(0)
	}
	g.disk.Store(next)
	g.changed.Store(false)
	return nil
}

// Wipe implements coord.Replica.
func (n *Node) Wipe(ctx context.Context, below uint64, uuid string) (bool, error) {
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
	b.setNumber(forfeitedKey, 0)
	if err := b.commit(); err != nil {
		return false, err
	}
	n.uuid = uuid
	n.generation.disk.Store(0)
	n.generation.forfeited.Store(0)
	n.keys.Store(0)
	for at := range n.lowWaterMarks {
		n.lowWaterMarks[at].Store(0)
	}
	n.cache.Reset(true)
	n.tree.empty()
	n.changes.clear()
	n.commits.deleted.Add(max(int64(n.db.Metrics().DiskSpaceUsage()), reclaimLeast)) // to be reclaimed
	return true, nil
}
