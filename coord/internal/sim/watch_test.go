package sim

import (
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/watch"
)

// simLog is a replica's change log of one tenant.
type simLog struct {
	since   uint64
	changes []coord.KeyChange
}

func (l *simLog) end() uint64 {
	if len(l.changes) == 0 {
		return l.since
	}
	return l.changes[len(l.changes)-1].At
}

// copyLogs copies the change logs of a disk.
func copyLogs(logs map[string]*simLog) map[string]*simLog {
	copied := make(map[string]*simLog, len(logs))
	for tenant, l := range logs {
		copied[tenant] = &simLog{l.since, slices.Clone(l.changes)}
	}
	return copied
}

// nextPosition returns a position that is above all others, as those of an incarnation are.
func (s *sim) nextPosition() uint64 {
	s.position++
	return s.position
}

// report adds a stored version to the change log, if somebody watches the tenant.
func (n *simReplica) report(k *simEntry, h *coord.Head) {
	l := n.logs[k.tenant]
	if l == nil {
		return
	}
	l.changes = append(l.changes, coord.KeyChange{Key: k.key, Version: h.Ballot(), At: n.s.nextPosition()})
	if n.s.chance(0.002) { // the log is full
		forgotten := len(l.changes) / 2
		l.since, l.changes = l.changes[forgotten].At, slices.Clone(l.changes[forgotten+1:])
	}
}

// changesOf does what Replica.Changes does, without waiting.
func (n *simReplica) changesOf(tenant string, after, generation uint64) (page coord.ChangesPage, err error) {
	if err := coord.CheckGeneration(n.generation, generation); err != nil {
		return page, err
	}
	l := n.logs[tenant]
	if l == nil {
		l = &simLog{since: n.s.nextPosition()}
		n.logs[tenant], n.changed = l, true
	}
	page.Epoch, page.Next = n.epoch, l.end()
	if after == 0 {
		return page, nil
	}
	i := slices.IndexFunc(l.changes, func(c coord.KeyChange) bool { return c.At == after })
	if i < 0 && after != l.since {
		return coord.ChangesPage{}, coord.ErrChangesForgotten
	}
	page.Changes = slices.Clone(l.changes[i+1:])
	return page, nil
}

// simWatch is a client that watches a tenant. It does what watch does, and continues at another
// coordinator after failures.
type simWatch struct {
	s       *sim
	tenant  int
	c       *simCoordinator
	process uint32
	session int // responses to what was asked in earlier ones are ignored

	follower   *watch.Follower
	view       *cluster.View
	incomplete bool
	listing    bool
	looking    map[string]bool // keys that are being read
	tries      map[string]int
	busy       bool // it waits for responses of storage nodes

	token    []byte       // that the client has received
	received []coord.Head // by simEntry.index
}

func (s *sim) startWatches() {
	for i := range s.swarm.watches {
		w := &simWatch{s: s, tenant: i % len(s.metadata.tenants), received: make([]coord.Head, len(s.keys))}
		s.watches = append(s.watches, w)
		w.again()
	}
}

// again makes the next step after a while, until the faults end.
func (w *simWatch) again() {
	w.s.after(w.s.spread(time.Millisecond, 50*time.Millisecond), func() {
		if w.s.healed {
			return
		}
		w.step()
		w.again()
	})
}

// step does the next thing of a watch.
func (w *simWatch) step() {
	s := w.s
	if w.c == nil || !w.c.up || w.c.process != w.process || !s.healed && s.chance(0.02) {
		w.connect()
		return
	}
	if w.busy || w.c.pausedUntil > s.now {
		return
	}
	w.follow()
}

// connect continues at some coordinator with what the client has received.
func (w *simWatch) connect() {
	s := w.s
	w.c = s.coordinators[s.IntN(len(s.coordinators))]
	w.process, w.follower = w.c.process, nil
	w.forget()
	if w.token != nil {
		var err error
		if w.follower, err = watch.Resume(slices.Clone(w.token), s.metadata.tenants[w.tenant].Keyspace); err != nil {
			s.violate(nil, "watch", "a token is refused: %v", err)
		}
	}
	if w.follower == nil {
		w.restart()
	}
}

// forget makes the watch ignore the responses to what it has asked before.
func (w *simWatch) forget() {
	w.session++
	w.busy, w.view = false, nil
	w.looking, w.tries = map[string]bool{}, map[string]int{}
}

// restart begins again with all keys.
func (w *simWatch) restart() {
	w.forget()
	w.follower, w.listing, w.token = new(watch.Follower), true, nil
	for _, k := range w.keys() {
		w.follower.MarkPending(k.key, coord.Ballot{})
	}
}

func (w *simWatch) keys() (keys []*simEntry) {
	for _, k := range w.s.keys {
		if k.tenantIndex == w.tenant {
			keys = append(keys, k)
		}
	}
	return keys
}

// ask asks nodes for pages of their logs.
func (w *simWatch) ask(peers []*cluster.Peer, after func(*cluster.Peer) uint64, then func(pages map[*cluster.Peer]coord.ChangesPage, forgotten bool)) {
	w.busy = true
	session, keyspace := w.session, w.c.tenants[w.tenant].Keyspace
	pages, known, forgotten := make([]coord.ChangesPage, len(peers)), make([]uint64, len(peers)), false
	from := make([]uint64, len(peers))
	for i, p := range peers {
		known[i], from[i] = p.Disk.Generation(), after(p)
	}
	w.c.tellAll(peers, func(i int, n *simReplica) (err error) {
		pages[i], err = n.changesOf(keyspace, from[i], known[i])
		forgotten = forgotten || errors.Is(err, coord.ErrChangesForgotten)
		return err
	}, func(answered []int) {
		if w.session != session {
			return
		}
		w.busy = false
		got := map[*cluster.Peer]coord.ChangesPage{}
		for _, i := range answered {
			got[peers[i]] = pages[i]
		}
		then(got, forgotten)
	})
}

// follow does what watch.follow does.
func (w *simWatch) follow() {
	c, v := w.c, w.c.view
	tenant := &c.tenants[w.tenant]
	if !v.Serves(tenant) {
		c.load(w.tenant, func(error) {})
		return
	}
	ring, peers := watch.LogsOf(v, tenant)
	if v == w.view && !w.incomplete {
		w.read(peers)
		return
	}
	var fresh []*cluster.Peer
	for id, p := range peers {
		if w.follower.Logs[id] == nil {
			fresh = append(fresh, p)
		}
	}
	slices.SortFunc(fresh, func(p, q *cluster.Peer) int { return p.Replica.(*simLink).n.index - q.Replica.(*simLink).n.index })
	w.ask(fresh, func(*cluster.Peer) uint64 { return 0 }, func(pages map[*cluster.Peer]coord.ChangesPage, _ bool) {
		ends, newest := map[uint64]coord.ChangesPage{}, v.Topology.Epoch
		for p, page := range pages {
			ends[watch.DiskKey(p.Node.UUID)] = page
			newest = max(newest, page.Epoch)
		}
		if newest > v.Topology.Epoch {
			c.refresh(nil)
			return
		}
		if !w.follower.Follow(&ring, ends) {
			w.restart()
			return
		}
		w.view, w.incomplete = v, len(w.follower.Logs) < len(peers)
		w.read(peers)
	})
}

// read does what watch.read and watch.update do.
func (w *simWatch) read(peers map[uint64]*cluster.Peer) {
	var known []*cluster.Peer
	for id, p := range peers {
		if w.follower.Logs[id] != nil {
			known = append(known, p)
		}
	}
	slices.SortFunc(known, func(p, q *cluster.Peer) int { return p.Replica.(*simLink).n.index - q.Replica.(*simLink).n.index })
	w.ask(known, func(p *cluster.Peer) uint64 { return w.follower.Logs[watch.DiskKey(p.Node.UUID)].At }, func(pages map[*cluster.Peer]coord.ChangesPage, forgotten bool) {
		if forgotten {
			w.restart()
			return
		}
		for p, page := range pages {
			w.follower.Read(watch.DiskKey(p.Node.UUID), &page, func(string) bool { return true })
		}
		w.look()
		w.settle()
	})
}

func (w *simWatch) settle() {
	f := w.follower
	f.Settle(w.s.metadata.tenants[w.tenant].Keyspace)
	w.listing = w.listing && len(f.Pending) > 0
	if !w.listing {
		w.token = slices.Clone(f.Token)
	}
}

// look reads the owed keys.
func (w *simWatch) look() {
	s, c, session := w.s, w.c, w.session
	for _, k := range w.keys() {
		if _, owed := w.follower.Pending[k.key]; !owed || w.looking[k.key] || !c.ready(k) {
			continue
		}
		w.looking[k.key] = true
		settled := w.follower.Pending[k.key].Least
		r := &simRequest{s: s, key: k, kind: requestGet, level: coord.Quorum, transfer: new(protocol.Transfer), running: 1}
		if w.tries[k.key] > 0 {
			r.errand = protocol.ModeRepair
		}
		r.done = func(err error) {
			if w.session != session {
				return
			}
			delete(w.looking, k.key)
			w.tries[k.key]++
			if err == nil || errors.Is(err, coord.ErrKeyNotFound) {
				if !r.transfer.Complete {
					settled = coord.Ballot{}
				}
				w.found(k, &r.transfer.Version.Head, settled)
			}
		}
		s.begin(c, r, r.level)
	}
}

// found passes what a read has found to the client.
func (w *simWatch) found(k *simEntry, h *coord.Head, settled coord.Ballot) {
	if !w.follower.Found(k.key, h, settled) {
		return
	}
	w.tries[k.key] = 0
	last := &w.received[k.index]
	if h.Exists() && compareIdentity(h, last) < 0 {
		w.s.violate(k, "watch", "a client receives %s after %s", w.s.name(h), w.s.name(last))
	}
	if w.s.traced(k) {
		w.s.note(k, "a watch sends %s", w.s.name(h))
	}
	*last = *h
	w.settle()
}

// checkWatches checks that every client knows what the keys hold in the end.
func (s *sim) checkWatches() {
	for _, w := range s.watches {
		for range 10 { // there is much to send now, and the client moves on before everything has come
			w.step()
			for range s.IntN(40) {
				s.step()
			}
			if s.chance(0.3) {
				w.connect()
			}
		}
		for range 20 {
			w.step()
			s.settleAll()
		}
		for _, k := range w.keys() {
			if s.violation != nil {
				return
			}
			held := &s.natural(k).old[0].data[k.index].version.Head
			got, now := &w.received[k.index], time.Unix(0, s.nodes[0].clock.read(s.now))
			if got.Expires != 0 && !held.Exists() {
				continue // it was collected when clocks were ahead
			}
			if compareIdentity(held, got) != 0 && held.Change() != got.Change() && (held.Live(now) || got.Live(now)) {
				s.violate(k, "watch", "a client was sent %s last, but the key holds %s", s.name(got), s.name(held))
			}
		}
	}
}
