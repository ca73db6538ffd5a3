package sim

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/rebalance"
)

// newCall creates a call that belongs to no attempt. Its owner must set then.
func (c *simCoordinator) newCall(l *simLink, kind coord.CallKind, k *simEntry, epoch uint64, v coord.Version, r *record) *simCall {
	s := c.s
	call := s.newCall(&simCall{
		s: s, c: c, process: c.process, n: l.n, key: k, kind: kind, intent: coord.IntentRepair, epoch: epoch,
		version: v, record: r, sentAt: s.now, deadline: s.now.Add(simReplayTimeout),
	})
	call.heard = c.peers[l.n.index].NodeClock()
	return call
}

// tell sends a node a message that is not a call, and returns its response,
// unless either is lost. Do runs at the node.
func (c *simCoordinator) tell(l *simLink, do func() error, then func(error)) {
	s, process, incarnation := c.s, c.process, l.n.incarnation
	var back func(error)
	back = func(err error) {
		switch {
		case c.process != process || !c.up:
		case c.pausedUntil > s.now:
			s.at(c.pausedUntil, func() { back(err) })
		default:
			then(err)
		}
	}
	var arrive func()
	arrive = func() {
		n := l.n
		switch {
		case n.pausedUntil > s.now:
			s.at(n.pausedUntil, arrive)
			return
		case !n.up || n.incarnation != incarnation: // its connections end with it
			s.after(s.transit(), func() { back(errSimRefused) })
			return
		}
		err := do()
		if l.cutBack <= s.now && !s.strikes(faultLoss) {
			s.after(s.transit(), func() { back(err) })
		}
	}
	if l.cutOut <= s.now && !s.strikes(faultLoss) {
		s.after(s.transit(), arrive)
	}
}

// scan returns a node's response to a scan.
func (n *simReplica) scan(req *coord.ScanRequest) (page coord.ScanPage, err error) {
	if req.Epoch != 0 {
		if err := n.knows(req.Epoch); err != nil {
			return page, err
		}
	}
	s := n.s
	for _, k := range s.byPosition {
		held := &n.data[k.index]
		at := k.position()
		if !held.version.Exists() || !req.Span.Contains(k.token) || req.After != nil && at.Compare(*req.After) <= 0 ||
			req.Keyspace != "" && req.Keyspace != k.tenant || req.Prefix != "" && req.Prefix != k.key {
			continue
		}
		if req.DeadFor != 0 {
			wall := time.Unix(0, n.clock.read(s.now))
			if held.version.Live(wall) || held.version.Timestamp > wall.UnixNano() || n.elapsed()-held.since < req.DeadFor {
				continue
			}
		}
		if len(page.Items) == req.Limit {
			next := page.Items[len(page.Items)-1].Position
			page.Next = &next
			break
		}
		page.Items = append(page.Items, coord.ScanItem{Position: at, Head: held.version.Head})
	}
	return page, nil
}

// scanAll asks peers for the same page, as the engine's scanAll does.
func (c *simCoordinator) scanAll(peers []*cluster.Peer, req coord.ScanRequest, then func([]cluster.ScanResponse)) {
	pages := make([]coord.ScanPage, len(peers))
	c.tellAll(peers, func(i int, n *simReplica) (err error) { pages[i], err = n.scan(&req); return err }, func(answered []int) {
		var answers []cluster.ScanResponse
		for _, i := range answered {
			answers = append(answers, cluster.ScanResponse{Peer: peers[i], Page: pages[i]})
		}
		then(answers)
	})
}

// raiseFloors raises low-water marks, as the engine's raiseFloors does. It asks nodes
// again that have not responded, because all must respond together, which is
// rare when messages are lost.
func (c *simCoordinator) raiseFloors(epoch uint64, raises []rebalance.MarkRaise, then func([]rebalance.MarkResponse)) {
	const rounds = 4
	var answers []rebalance.MarkResponse
	var ask func(round int)
	ask = func(round int) {
		var left []rebalance.MarkRaise
		for _, r := range raises {
			if !rebalance.RespondedBy(answers)(r.Peer) {
				left = append(left, r)
			}
		}
		if round == rounds || len(left) == 0 {
			then(answers)
			return
		}
		peers := make([]*cluster.Peer, len(left))
		for i := range left {
			peers[i] = left[i].Peer
		}
		floors := make([][]coord.LowWaterMark, len(left))
		c.tellAll(peers, func(i int, n *simReplica) (err error) {
			floors[i], err = n.tellFloors(epoch, left[i].Marks)
			return err
		}, func(answered []int) {
			for _, i := range answered {
				answers = append(answers, rebalance.MarkResponse{Peer: peers[i], Marks: floors[i]})
			}
			ask(round + 1)
		})
	}
	ask(0)
}

// tellFloors does what Replica.LowWaterMarks does.
func (n *simReplica) tellFloors(epoch uint64, raise []coord.LowWaterMark) (floors []coord.LowWaterMark, err error) {
	if err := n.knows(epoch); err != nil {
		return nil, err
	}
	for _, f := range raise {
		n.raise(f.Range, f.Timestamp)
	}
	for at, timestamp := range n.floors {
		timestamp = max(timestamp, n.promised)
		if timestamp != 0 {
			floors = append(floors, coord.LowWaterMark{Range: uint16(at), Timestamp: timestamp})
		}
	}
	return floors, nil
}

// tellAll sends a message to each peer. It continues when all have responded,
// or after a timeout with those that did.
func (c *simCoordinator) tellAll(peers []*cluster.Peer, do func(i int, n *simReplica) error, then func(answered []int)) {
	s := c.s
	done := make([]bool, len(peers))
	waiting, over := 1, false
	finish := func() {
		if over {
			return
		}
		over = true
		var answered []int
		for i := range peers {
			if done[i] {
				answered = append(answered, i)
			}
		}
		then(answered)
	}
	for i, p := range peers {
		l := p.Replica.(*simLink)
		if p.Unavailable() != nil {
			continue
		}
		waiting++
		c.tell(l, func() error { return do(i, l.n) }, func(err error) {
			if stale := (*coord.StaleRingError)(nil); err == nil {
				done[i] = true
			} else if errors.As(err, &stale) {
				c.refresh(nil)
			}
			if waiting--; waiting == 0 {
				finish()
			}
		})
	}
	if waiting--; waiting == 0 {
		s.after(0, finish)
		return
	}
	process := c.process
	s.after(s.swarm.timeout, func() {
		if c.process == process && c.up {
			finish()
		}
	})
}

// dropAll removes versions from a node, unless it holds other versions of
// their keys by now.
func (c *simCoordinator) dropAll(v *cluster.View, p *cluster.Peer, items []coord.ScanItem, then func(error)) {
	var failure error
	left := len(items) + 1
	done := func(err error) {
		if err != nil {
			failure = err
		}
		if left--; left == 0 {
			then(failure)
		}
	}
	for i := range items {
		call := c.newCall(p.Replica.(*simLink), coord.CallDrop, c.s.entries[items[i].Position], v.Topology.Epoch, coord.Version{Head: items[i].Head}, nil)
		call.then = func(call *simCall) { done(call.err) }
		if c.s.traced(call.key) {
			c.s.note(call.key, "sent: %s", call)
		}
		call.depart()
	}
	done(nil)
}

// announce sends the topology to nodes.
func (c *simCoordinator) announce(v *cluster.View) {
	for i := range v.Topology.Nodes {
		l := v.Peers[v.Topology.Nodes[i].ID].Replica.(*simLink)
		if l.Unavailable() == nil && c.s.chance(0.8) {
			c.tell(l, func() error { return l.n.adopt(&v.Topology) }, func(error) {})
		}
	}
}

// adopt does what Replica.Adopt does.
func (n *simReplica) adopt(t *coord.Topology) error {
	if err := n.knows(t.Epoch); err != nil {
		return err
	}
	if n.told == nil || n.told.Version < t.Version {
		n.told = t
	}
	return nil
}

func (s *sim) sortKeys() {
	s.byPosition = slices.Clone(s.keys)
	slices.SortFunc(s.byPosition, func(j, k *simEntry) int { return j.position().Compare(k.position()) })
}

var errSimFence = fmt.Errorf("%w: too few nodes answered the scan", coord.ErrReplicaUnavailable)
