package promises

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/panics"
)

const (
	sweepInterval = 2 * time.Second
	// sharedSweepNodes is how many nodes a coordinator asks at a time while all coordinators sweep.
	sharedSweepNodes = 5
	// maxRecoveries limits the recoveries that run at once, for each kind of work.
	maxRecoveries = 16
)

// Options configures a Sweeper.
type Options struct {
	// Recover runs the recovery of a tenant's promise to its end, unless a request has started that recovery.
	Recover func(ctx context.Context, v *cluster.View, t *coord.Tenant, p coord.PromisedKeys) error
	// Elected reports whether this coordinator holds the maintenance lease, and so is the only one that calls Run.
	Elected func() bool
}

// Sweeper finds and recovers overdue promises. It is safe for concurrent use.
type Sweeper struct {
	options Options
	cluster *cluster.Cluster
}

// New returns a Sweeper for the members of a cluster.
func New(c *cluster.Cluster, options Options) *Sweeper { return &Sweeper{options: options, cluster: c} }

// Run sweeps until ctx ends. One coordinator is enough, but several may safely run at once.
func (s *Sweeper) Run(ctx context.Context) {
	s.cluster.Repeat(ctx, sweepInterval, "recover unfinished transactions", s.sweep)
}

// sweep recovers the overdue promises of the members that respond.
func (s *Sweeper) sweep(ctx context.Context) error {
	v := s.cluster.View()

	// Without the metadata store, nobody is elected. The calls must then not grow with the square of the cluster.
	peers := v.Members
	if !s.options.Elected() && len(peers) > sharedSweepNodes {
		peers = slices.Clone(peers)
		rand.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
		peers = peers[:sharedSweepNodes]
	}

	// A node lists only some promises at a time. It is asked again at once for as long as that makes progress.
	for before := 0; ; {
		reports := askEach(ctx, v, peers)
		overdue := overdueIn(reports)
		left := countIn(reports)
		if len(overdue) == 0 || (before != 0 && left >= before) {
			return nil
		}
		if err := s.recoverAll(ctx, v, overdue); err != nil {
			return err
		}
		before = left
	}
}

// askEach returns the reports of nodes. That of a failed node is empty: its failure is reported elsewhere.
func askEach(ctx context.Context, v *cluster.View, peers []*cluster.Peer) []coord.OpenPromises {
	ctx, cancel := context.WithTimeout(ctx, sweepInterval)
	defer cancel()
	reports, _ := cluster.AskEach(peers, func(p *cluster.Peer) (coord.OpenPromises, error) {
		return cluster.Ask(ctx, v, p, coord.PromisesRequest{})
	})
	return reports
}

func countIn(reports []coord.OpenPromises) (promises int) {
	for _, r := range reports {
		promises += r.Count
	}
	return promises
}

// overdueIn returns the overdue promises of some reports. Of those that begin with the same key, it returns one: a
// recovery asks all replicas, and takes over every promise that it meets.
func overdueIn(reports []coord.OpenPromises) (overdue []coord.PromisedKeys) {
	seen := map[coord.Position]bool{}
	for _, r := range reports {
		for _, p := range r.Overdue {
			if len(p.Keys) == 0 {
				continue
			}
			first := coord.Position{Keyspace: p.Keyspace, Key: p.Keys[0].Key}
			if !seen[first] {
				seen[first] = true
				overdue = append(overdue, p)
			}
		}
	}
	return overdue
}

// recoverAll tries to end each of the promises, and returns the first error.
func (s *Sweeper) recoverAll(ctx context.Context, v *cluster.View, overdue []coord.PromisedKeys) error {
	if v.Migration != nil {
		// The beginning of the migration has made these promises void, and their nodes have only missed that topology.
		return s.inform(ctx, "")
	}

	var recoveries errgroup.Group
	recoveries.SetLimit(maxRecoveries)
	for _, p := range overdue {
		if ctx.Err() != nil {
			break
		}
		recoveries.Go(panics.Guard(func() error {
			if err := s.recover(ctx, v, p); err != nil {
				return fmt.Errorf("recover a transaction of tenant %q: %w", coord.TenantOfKeyspace(p.Keyspace), err)
			}
			return nil
		}))
	}
	err := recoveries.Wait()
	if errors.As(err, new(*coord.StaleRingError)) || s.cluster.View().Topology.Epoch != v.Topology.Epoch {
		return nil // The next attempt uses the newer ring.
	}
	if err != nil {
		// A promise from before the last migration may be beyond recovery. Its node drops it when it gets the topology.
		_ = s.inform(ctx, "") // The recovery's error says more.
	}
	return err
}

func (s *Sweeper) recover(ctx context.Context, v *cluster.View, p coord.PromisedKeys) error {
	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	tenant, err := s.cluster.Tenants.OfKeyspace(bounded, v, p.Keyspace)
	if err != nil {
		return err
	}
	if tenant == nil {
		// No recovery can write to a deleted tenant. A node ends its promises when it learns of the deletion.
		return s.inform(ctx, coord.TenantOfKeyspace(p.Keyspace))
	}
	return s.options.Recover(ctx, v, tenant, p)
}

// inform sends the topology to all nodes, and the record of a tenant unless the id is empty.
func (s *Sweeper) inform(ctx context.Context, tenant string) error {
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	return s.cluster.Catalog().Replicate(ctx, tenant)
}
