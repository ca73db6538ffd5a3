package reading

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/coord/panics"
)

const (
	// maxRepairs limits the repairs that run at once, and maxKeyspaceRepairs those of one keyspace.
	maxRepairs, maxKeyspaceRepairs = 64, 8
	// tenantRepairPause lies between two repairs of a whole tenant.
	tenantRepairPause = 10 * time.Second
	// namesAtOnce is how many names a comparison gets from each node at a time.
	namesAtOnce = 4096
)

// repairs are those that readings have begun. Each goes on if its reading ends, so that a later one can succeed.
type repairs struct {
	mu      sync.Mutex
	running map[repairID]*repair
	ctx     context.Context
	cancel  context.CancelFunc
	closed  bool
	all     sync.WaitGroup
}

// repairID tells the repairs of a keyspace apart.
type repairID struct {
	keyspace, kind string
	names          coord.Interval
}

type repair struct {
	done chan struct{}
	err  error
}

// start returns the running repair with an id, which it may begin. The result is nil if too many are running.
func (rs *repairs) start(id repairID, work func(context.Context) error) *repair {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if r := rs.running[id]; r != nil {
		return r
	}
	own := 0
	for other := range rs.running {
		if other.keyspace == id.keyspace {
			own++
		}
	}
	if rs.closed || own == maxKeyspaceRepairs || len(rs.running) == maxRepairs {
		return nil
	}

	if rs.running == nil {
		rs.running = map[repairID]*repair{}
		rs.ctx, rs.cancel = context.WithCancel(context.Background())
	}
	r := &repair{done: make(chan struct{})}
	rs.running[id] = r
	ctx := guard.With(rs.ctx, guard.Keyspace(id.keyspace))
	rs.all.Go(func() {
		defer rs.end(id, r)
		defer panics.Catch(&r.err)
		r.err = work(ctx)
	})
	return r
}

func (rs *repairs) end(id repairID, r *repair) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	delete(rs.running, id)
	close(r.done)
}

func (rs *repairs) close() {
	rs.mu.Lock()
	rs.closed = true
	if rs.cancel != nil {
		rs.cancel()
	}
	rs.mu.Unlock()
	rs.all.Wait()
}

// repairDifferences repairs the keys in which the replicas have differed for longer than a write takes. It waits for
// those that have voided the try. The others would soon leave the logs, and then void all tries.
func (g *Reading) repairDifferences(ctx context.Context) error {
	var touching, others []string
	for _, d := range g.try.Differences() {
		switch {
		case d.Age < g.reader.remedy.usualTail/2:
		case d.Touches:
			touching = append(touching, d.Key)
		default:
			others = append(others, d.Key)
		}
	}

	if len(others) > 0 {
		s, tenant := g.reader.Service, g.Tenant.ID
		work := func(ctx context.Context) error { return s.repairKeys(ctx, coord.Free{}, tenant, others) }
		s.repairs.start(repairID{keyspace: g.Tenant.Keyspace, kind: "keys"}, work)
	}
	return g.repair(ctx, touching)
}

// repair makes the replicas of some keys agree, at the tenant's cost.
func (g *Reading) repair(ctx context.Context, keys []string) error {
	r := g.reader
	for some := range slices.Chunk(keys, readsAtOnce) {
		if err := r.Payer.PayReads(ctx, len(some), !r.Claiming()); err != nil {
			return err
		}
		if err := r.repairKeys(ctx, r.Meter, g.Tenant.ID, some); err != nil {
			return err
		}
	}
	return nil
}

// repairKeys reads keys from all of their replicas, which writes the highest version to those that lack it.
func (s *Service) repairKeys(ctx context.Context, m coord.Meter, tenant string, keys []string) error {
	for some := range slices.Chunk(keys, readsAtOnce) {
		if _, err := s.readHeads(ctx, m, tenant, some, protocol.ReadOptions{Mode: protocol.ModeRepair}); err != nil {
			return err
		}
	}
	return nil
}

// readHeads reads some keys at quorum, all at once, and waits for no lock.
func (s *Service) readHeads(
	ctx context.Context, m coord.Meter, tenant string, keys []string, options protocol.ReadOptions,
) (found []coord.KeyVersion, err error) {
	results := make(readResults, len(keys))
	transfers := make([]protocol.Transfer, len(keys))
	options.HeadOnly = true
	for i, key := range keys {
		transfers[i].Awaited = options.Mode == protocol.ModeRead
		options.Transfer = &transfers[i]
		s.Keys.StartTransfer(ctx, m, tenant, key, options, results)
	}
	for range keys {
		select {
		case failure := <-results:
			err = cmp.Or(err, failure)
		case <-ctx.Done():
			return nil, cluster.AbandonError(ctx)
		}
	}

	for i, key := range keys {
		found = append(found, coord.KeyVersion{Key: key, Version: transfers[i].Version})
	}
	return found, err
}

// readResults is the coord.Waiter of some reads, and has room for the error of each.
type readResults chan error

func (readResults) Written(coord.WriteResult, error) {}

func (r readResults) Found(_ coord.ReadResult, err error) {
	if errors.Is(err, coord.ErrKeyNotFound) {
		err = nil
	}
	r <- err
}

// repairInBackground begins the repair of whatever the reading's digests cover.
func (g *Reading) repairInBackground() {
	if g.report.Narrow {
		g.startComparison()
		return
	}
	s, tenant := g.reader.Service, g.Tenant.ID
	s.repairs.start(repairID{keyspace: g.Tenant.Keyspace, kind: "tenant"}, func(ctx context.Context) error {
		defer backoff.Sleep(ctx, tenantRepairPause)
		return s.RepairTenant(ctx, tenant)
	})
}

// awaitComparison waits until the names of the reading's ranges have been compared, and then returns ErrTryAgain.
func (g *Reading) awaitComparison(ctx context.Context) error {
	if r := g.startComparison(); r != nil {
		select {
		case <-r.done:
			if stale, ok := errors.AsType[*coord.StaleRingError](r.err); ok {
				return stale
			}
		case <-ctx.Done():
		}
	}
	// After a failure, the next try meets its cause. The pause keeps one that nothing can repair from spinning.
	if !backoff.Sleep(ctx, g.pause(g.reader.rounds/4)) {
		return cluster.AbandonError(ctx)
	}
	return ErrTryAgain
}

func (g *Reading) startComparison() *repair {
	c := &comparison{Service: g.reader.Service, panel: g.panel, nodes: g.nodes, tenant: g.Tenant, meter: g.reader.Meter}
	ranges := g.report.Covered()
	id := repairID{g.Tenant.Keyspace, fmt.Sprint("names", len(ranges), len(ranges[0].Keys)), ranges[0].Names()}
	return c.repairs.start(id, func(ctx context.Context) error {
		for i := range ranges {
			if err := c.compare(ctx, &ranges[i]); err != nil {
				return err
			}
		}
		return nil
	})
}

// comparison finds and repairs the keys in which the members of a panel differ.
type comparison struct {
	*Service
	panel  *cluster.Panel
	nodes  []*cluster.Peer
	tenant *coord.Tenant
	meter  coord.Meter
}

// compare passes all names that can have one of some rows, including those in gaps.
func (c *comparison) compare(ctx context.Context, rows *coord.Rows) error {
	names := rows.Names()
	req := coord.ListRequest{
		Keyspace: c.tenant.Keyspace, Order: coord.ByName, Brief: true, Start: names.Low, End: names.High,
		Keys: rows.Keys, Limit: namesAtOnce, Skip: coord.InternalPrefixes(),
	}
	if len(rows.Keys) == 0 && !rows.AllDatabases {
		req.Skip = append(req.Skip, keyname.OtherDatabases)
	}

	for more := true; more; more = req.After != nil {
		found, next, err := c.list(ctx, req)
		if err != nil {
			return err
		}
		c.meter.Spend(coord.Work{Names: len(found)})
		var differing []string
		for i := range found {
			if c.differs(&found[i]) {
				differing = append(differing, found[i].Key)
			}
		}
		// The tenant has not caused the differences, and its rates must not prolong the outage.
		if err := c.repairKeys(ctx, coord.Free{}, c.tenant.ID, differing); err != nil {
			return err
		}
		req.After = next
	}
	return nil
}

// list merges one page of each member.
func (c *comparison) list(ctx context.Context, req coord.ListRequest) ([]cluster.FoundKey, *coord.Position, error) {
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	responses, errs := cluster.AskEach(c.nodes, func(node *cluster.Peer) (r cluster.ScanResponse, err error) {
		r.Peer = node
		r.Page, err = cluster.Ask(ctx, c.panel.View, node, req)
		return r, err
	})
	if err := errors.Join(errs...); err != nil {
		return nil, nil, fmt.Errorf("compare the names of tenant %q: %w", c.tenant.ID, err)
	}
	found, next := cluster.MergeInOrder(coord.ByName, responses)
	return found, next, nil
}

// differs reports whether a member for the key's part lacks its newest version.
func (c *comparison) differs(key *cluster.FoundKey) bool {
	part := c.panel.Division.PartOf(key.Token)
	return slices.ContainsFunc(c.panel.Members, func(m cluster.Panelist) bool {
		_, hasPart := slices.BinarySearch(m.Parts, part)
		return hasPart && !slices.Contains(key.Holders, m.Peer)
	})
}
