package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/rebalance"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// simDisk is a copy of a node's disk.
type simDisk struct {
	data       []simHeld
	floors     rebalance.MarkTable
	epoch      uint64
	told       *coord.Topology
	generation uint64
	logs       map[string]*simLog
}

// restoreCopy copies the disk of a node, or brings an earlier copy back. It does
// so only if coordinators have learned of a higher generation since: nobody
// restores a disk within the seconds that this takes.
func (s *sim) restoreCopy(n *simReplica) bool {
	t := &s.metadata.topology
	if !n.up || !s.isMember(n) {
		return false
	}
	if n.copy == nil {
		n.copy = &simDisk{slices.Clone(n.data), n.floors, n.epoch, n.told, n.generation, copyLogs(n.logs)}
		return false
	}
	older := n.copy
	unfinished := 0
	for i := range t.Migrations {
		if t.Migrations[i].EndedAt.IsZero() {
			unfinished++
		}
	}
	unknown := slices.ContainsFunc(s.coordinators, func(c *simCoordinator) bool {
		return c.up && c.peers[n.index].Disk.Known.Load() <= older.generation
	})
	if t.Node(n.id).Generation <= older.generation || unknown || !s.mayLose(t, unfinished) || s.full() {
		return false
	}
	n.crash()
	for i := range n.data {
		n.dropped[i] = max(n.dropped[i], n.data[i].version.Timestamp)
	}
	n.data, n.floors, n.epoch, n.told, n.generation, n.logs, n.copy = older.data, older.floors, older.epoch, older.told, older.generation, older.logs, nil
	s.noteNode(n, "%s gets an older copy of its disk, of generation %d", n.uuid, n.generation)
	s.at(s.until(time.Millisecond, 100*time.Millisecond), func() {
		if !n.up && !n.dead {
			n.start()
		}
	})
	return true
}

// hasOlder reports whether a node has an older copy of its disk.
func (s *sim) hasOlder(n *simReplica) bool {
	m := s.metadata.topology.Node(n.id)
	return m != nil && m.UUID == n.uuid && n.generation < m.Generation
}

// hasOlderDisk reports whether any member has an older copy of its disk.
func (s *sim) hasOlderDisk() bool { return slices.ContainsFunc(s.nodes, s.hasOlder) }

// full reports whether no other data directory can be created. One is reserved
// for an older disk that will be cleared.
func (s *sim) full() bool {
	reserved := 0
	if s.hasOlderDisk() {
		reserved = 1
	}
	return len(s.nodes)+reserved >= maxSimNodes
}

// simDiskLook is the longest time between two looks at the disks.
const simDiskLook = 20 * time.Millisecond

// lookAfterDisks makes coordinators look after the disks of nodes.
func (s *sim) lookAfterDisks() {
	if !s.swarm.on[faultOlderDisk] {
		return
	}
	s.after(s.upTo(simDiskLook), func() {
		if s.healed {
			return
		}
		if c := s.coordinators[s.IntN(len(s.coordinators))]; c.up && c.pausedUntil <= s.now {
			c.tendDisks()
		}
		s.lookAfterDisks()
	})
}

// tendDisks does what Coordinator.watchDisks and diskKeeper do.
func (c *simCoordinator) tendDisks() {
	c.refresh(func(error) {
		var peers []*cluster.Peer
		var known []uint64
		for i := range c.view.Topology.Nodes {
			if p := c.view.Peers[c.view.Topology.Nodes[i].ID]; p.Replica.Unavailable() == nil {
				peers, known = append(peers, p), append(known, p.Disk.Generation())
			}
		}
		left := len(peers)
		for i, p := range peers {
			l, generation := p.Replica.(*simLink), uint64(0)
			c.tell(l, func() error { generation = l.n.generation; return nil }, func(err error) {
				if err == nil {
					p.Disk.Compare(generation, known[i])
				}
				if left--; left == 0 {
					c.advance(peers, func(error) {})
				}
			})
		}
	})
}

// advance does what Coordinator.advance does.
func (c *simCoordinator) advance(peers []*cluster.Peer, then func(error)) {
	if !c.s.swarm.on[faultOlderDisk] {
		then(nil)
		return
	}
	c.refresh(func(err error) {
		if err != nil {
			then(err)
			return
		}
		raised, known := make([]uint64, len(peers)), make([]uint64, len(peers))
		for i, p := range peers {
			known[i] = p.Disk.Generation()
		}
		c.tellAll(peers, func(i int, n *simReplica) (err error) { raised[i], err = n.advance(known[i]); return err }, func(answered []int) {
			for _, i := range answered {
				peers[i].Disk.Rise(raised[i])
			}
			c.change(c.view.RecordGenerations, func(err error) {
				if err == nil && len(answered) < len(peers) {
					err = errSimFence
				}
				then(err)
			})
		})
	})
}

// advance does what Replica.Advance does.
func (n *simReplica) advance(known uint64) (uint64, error) {
	if err := coord.CheckGeneration(n.generation, known); err != nil {
		return 0, err
	}
	if n.changed || n.generation == 0 {
		n.generation++
		n.changed = false
	}
	return n.generation, nil
}

// replaceOlder does what Coordinator.replaceOlder does. It returns false if
// there is nothing to replace.
func (l *simLeader) replaceOlder(v *cluster.View) bool {
	c, s := l.c, l.c.s
	for i := range v.Topology.Nodes {
		id := v.Topology.Nodes[i].ID
		unchanged := func(m *coord.Migration) bool {
			return m.Node == id && (topology.LostNode(m) != "" || m.Status != coord.MigrationPending)
		}
		if p := v.Peers[id]; p.Disk.Fault() == nil || p.Replica.Unavailable() != nil || topology.Unfinished(&v.Topology, unchanged) != nil {
			continue
		}
		if s.factors()[0] < 2 {
			// Nothing can rebuild what it alone holds, so nothing is cleared. The copy is from
			// before it left and joined again, and its operator knows that it is complete.
			s.acceptOlder(l.c, v.Peers[id])
			continue
		}
		s.migrations++
		s.replacements++
		m := coord.Migration{ID: fmt.Sprintf("m%d", s.migrations), Kind: coord.MigrationReplace, Node: id, CreatedAt: s.wallTime()}
		uuid := fmt.Sprintf("%s'%d", id, s.replacements)
		if left := v.Peers[id].Replica.(*simLink).n.cleared; left != nil { // for a migration that was cancelled
			uuid = left.uuid
		}
		c.change(func(t *coord.Topology) (step coord.TopologyStep, err error) {
			step.Next, err = rebalance.QueueOlder(t, m, v.Peers[id], uuid)
			return step, err
		}, l.rest)
		return true
	}
	return false
}

// acceptOlder does what Coordinator.AcceptOlder does.
func (s *sim) acceptOlder(c *simCoordinator, p *cluster.Peer) {
	n, known := p.Replica.(*simLink).n, p.Disk.Known.Load()
	c.tell(p.Replica.(*simLink), func() error {
		n.generation = max(n.generation, known+1)
		s.noteNode(n, "the older disk of %s is accepted", n.uuid)
		return nil
	}, func(error) {})
}

// clear does what migrations.clear does.
func (l *simLeader) clear(v *cluster.View, next *coord.Migration) {
	c, id, cleared, over := l.c, next.ID, false, false
	link := v.Peers[next.Node].Replica.(*simLink)
	then := func(err error) {
		if over {
			return
		}
		over = true
		switch {
		case cleared || c.s.hasDisk(next.Joining.UUID):
			l.begin(id)
		case err != nil:
			l.rest(err)
		default:
			c.change(func(t *coord.Topology) (step coord.TopologyStep, err error) {
				step.Next, err = topology.Cancel(t, id, c.s.wallTime())
				return step, err
			}, l.rest)
		}
	}
	c.tell(link, func() error { cleared = link.n.clear(next.Older, next.Joining.UUID); return nil }, then)
	c.s.after(c.s.swarm.timeout, func() {
		if c.process == l.process && c.up {
			then(errSimLost)
		}
	})
}

func (s *sim) hasDisk(uuid string) bool {
	return slices.ContainsFunc(s.nodes, func(n *simReplica) bool { return n.uuid == uuid })
}

// clear does what Replica.Clear does. Here a cleared disk is another replica.
func (n *simReplica) clear(below uint64, uuid string) bool {
	s := n.s
	if n.generation >= below {
		return false
	}
	// The order may be late. The newest migration would clear the disk again, which only renames it.
	if m := topology.Unfinished(&s.metadata.topology, func(m *coord.Migration) bool { return m.Node == n.id && m.Older != 0 }); m != nil {
		uuid = m.Joining.UUID
	}
	n.crash()
	n.dead = true
	fresh := s.addNode(n.id, uuid)
	n.cleared = fresh
	fresh.epoch, fresh.told, fresh.clock, fresh.rate = n.epoch, n.told, n.clock, n.rate
	s.noteNode(fresh, "the disk of %s is cleared, and is %s", n.uuid, uuid)
	return true
}
