// Package upgrade lists the builds of a cluster's processes, and raises the cluster version.
//
// The invariant: no process takes part in a cluster version that the process does not support. The invariant
// holds because the version is a part of the epoch (see coord.ClusterVersion). The checks of this package cannot
// ensure the invariant, because a process may be replaced just after a check. The checks only keep the operator
// from locking out a process that is still needed.
//
// Coordinator A runs the old build, and is paused for so long that A's record expires. B finishes the upgrade
// with one compare-and-set. When A continues, the nodes reject A's calls for the old epoch. A asks for the newer
// topology, finds an unsupported version, and exits.
//
// Only the previous release can serve beside this build. An older cluster is dormant: its coordinators and nodes keep
// the catalog, but touch no key, so nothing needs to write an old form. The same compare-and-set wakes it, and converts
// it on the way (see steps.go).
//
// Installing a build and raising the version are separate steps, as with Kafka's metadata.version
// (KIP-778) and CockroachDB's cluster version.
//
// The command "make test PART=upgrade" tests this package.
package upgrade

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// Status reports the build of every coordinator and storage node. Status needs the metadata store.
func Status(ctx context.Context, c *cluster.Cluster) (coord.Upgrade, error) {
	if err := c.Refresh(ctx); err != nil {
		return coord.Upgrade{}, err
	}
	return survey(ctx, c, &c.View().Topology)
}

// Finish raises the cluster version to the newest that any process supports, and reports whether the version has
// changed. Finish fails with coord.ErrUpgradeBlocked, and changes nothing, if a process is older or a step refuses.
// Unless the cluster is dormant, it also does so if a node does not respond, or while a migration has not ended.
// After any other error the version may have been raised, and Finish can be repeated.
func Finish(ctx context.Context, c *cluster.Cluster, stores Stores) (u coord.Upgrade, raised bool, err error) {
	if err := c.Refresh(ctx); err != nil {
		return u, false, err
	}
	err = c.ChangeTopology(ctx, func(t *coord.Topology) (step coord.TopologyStep, err error) {
		if u, err = survey(ctx, c, t); err != nil {
			return step, err
		}
		raised = u.Target > u.Current
		if !raised {
			return step, cluster.ErrRepeated
		}
		if err := blocked(u); err != nil {
			return step, err
		}
		// A migration may add a node with an unknown build. But in a dormant cluster, it can end only afterwards.
		if m := topology.Unfinished(t, func(*coord.Migration) bool { return true }); m != nil && !dormant(c, t) {
			return step, fmt.Errorf("%w: migration %s has not ended; wait for it, or cancel it",
				coord.ErrUpgradeBlocked, m.ID)
		}
		if step.Next, err = topology.Upgraded(t, u.Target); err != nil {
			return step, err
		}
		if u.Current < coord.ClusterVersion8 {
			// A call that has begun with an idempotency record must end with it, or its retry would apply it again.
			step.Next.NamedFrom = coord.FirstStampAfter(c.Clock.Wall(), c.Tenants.PermitLife())
		}
		if !t.NodesDecide() && step.Next.NodesDecide() && t.Idempotency.Current.ID != coord.ClusterStore {
			// The seals that lead retries to their receipts have no copy on the nodes.
			step.Next.UniqueChanges = t.UniqueChanges.Renewed(c.Clock.Wall(), c.Tenants.PermitLife(), stores.TTL)
		}
		return step, stores.convert(ctx, u.Current, &step.Next, c.Clock.Wall())
	})
	if err != nil {
		return coord.Upgrade{}, false, err
	}
	if raised && u.Current == 1 {
		awaitNames(ctx, c)
	}
	u.Current = u.Target
	return u, raised, nil
}

// namesPoll is how often awaitNames asks a node.
const namesPoll = 50 * time.Millisecond

// awaitNames waits until the nodes that respond have built the index by name, which version 1 lacks. Until then,
// listings are not ordered. The finish has succeeded anyway, so awaitNames leaves time for the response.
func awaitNames(ctx context.Context, c *cluster.Cluster) {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}

	v := c.View()
	probe := coord.ListRequest{Keyspace: "any", Order: coord.ByName, Limit: 1}
	for _, p := range v.Members {
		for {
			_, err := cluster.Ask(ctx, v, p, probe)
			if !errors.Is(err, coord.ErrIndexIncomplete) || !backoff.Sleep(ctx, namesPoll) {
				break
			}
		}
	}
}

func dormant(c *cluster.Cluster, t *coord.Topology) bool {
	return c.Identity.Self().Supports.Dormant(t.Epoch) != nil
}

// survey returns the builds of the running coordinators and of the nodes of t, and the highest version they support.
func survey(ctx context.Context, c *cluster.Cluster, t *coord.Topology) (coord.Upgrade, error) {
	coordinators, err := c.Coordinators(ctx)
	if err != nil {
		return coord.Upgrade{}, err
	}
	u := coord.Upgrade{Current: t.ClusterVersion(), Target: t.ClusterVersion()}
	// The store may lack this coordinator's record, or still have the record of an earlier process with the same id.
	self := c.Identity.Self()
	coordinators = append(slices.DeleteFunc(coordinators, func(r coord.RunningCoordinator) bool {
		return r.Writer.ID == self.Writer.ID
	}), self)
	for _, r := range coordinators {
		u.Processes = append(u.Processes, coord.Process{
			Coordinator: true, ID: r.Writer.ID, Version: r.Version, Supports: r.Supports,
		})
	}
	slices.SortFunc(u.Processes, func(a, b coord.Process) int { return strings.Compare(a.ID, b.ID) })
	states := c.Nodes(ctx, nil)
	for _, n := range t.Nodes {
		u.Processes = append(u.Processes, nodeProcess(n, states))
	}
	for _, p := range u.Processes {
		if p.Obstacle == nil {
			u.Target = max(u.Target, p.Supports.Newest)
		}
	}
	for i := range u.Processes {
		switch p := &u.Processes[i]; {
		case p.Obstacle == nil && p.Supports.Newest < u.Target:
			p.Obstacle = fmt.Errorf("runs %s, which supports only %v", p.Version, p.Supports)
		case dormant(c, t):
			// A dormant cluster cannot remove a lost node, and so would never wake. A majority of the nodes must still
			// store the new epoch. The others get it when they return, and refuse it if they have an old build.
			p.Obstacle = nil
		}
	}
	return u, nil
}

// nodeProcess describes a registered node. A node without a UUID blocks an upgrade: it may belong to another cluster.
func nodeProcess(n coord.StorageNode, states []coord.NodeState) coord.Process {
	at := slices.IndexFunc(states, func(s coord.NodeState) bool { return s.ID == n.ID && s.UUID == n.UUID })
	if at < 0 || n.UUID == "" {
		return coord.Process{ID: n.ID, Obstacle: errors.New("has not been identified yet")}
	}
	s := &states[at]
	p := coord.Process{ID: n.ID, Version: s.Version, Supports: s.Supports}
	if s.Unavailable != nil {
		p.Obstacle = fmt.Errorf("is unavailable (%w)", s.Unavailable)
	}
	return p
}

// maxListed limits how many processes an error names.
const maxListed = 10

// blocked returns an error that names the processes which prevent the upgrade, or nil if there are none.
func blocked(u coord.Upgrade) error {
	var reasons []string
	for _, p := range u.Processes {
		if p.Obstacle != nil {
			reasons = append(reasons, fmt.Sprintf("%s %s %v", p.Kind(), p.ID, p.Obstacle))
		}
	}
	if len(reasons) == 0 {
		return nil
	}
	if more := len(reasons) - maxListed; more > 0 {
		reasons = append(reasons[:maxListed], fmt.Sprintf("and %d more", more))
	}
	return fmt.Errorf("%w: every process must support cluster version %d, but %s",
		coord.ErrUpgradeBlocked, u.Target, strings.Join(reasons, "; "))
}
