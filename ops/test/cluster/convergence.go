package cluster

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// Converge waits until no migration, hint or dirty range is left, and every key
// has one version, held by exactly its replicas. It needs a cluster without faults.
func (c *Cluster) Converge() {
	c.Eventually("the replicas converge", func() error {
		t := c.Topology()
		if err := migrating(&t); err != nil {
			return err
		}
		backlogs, err := c.Metadata.Backlogs(c.ctx)
		c.Must(err)
		if len(backlogs) > 0 {
			return fmt.Errorf("hints or dirty ranges are left: %+v", backlogs)
		}
		c.Refresh()
		return c.checkCopies(converged)
	})
}

// awaitMajorities waits until each key is on a majority of its replicas, and on no other node.
func (c *Cluster) awaitMajorities() {
	c.Eventually("each key is on a majority of its replicas, and nowhere else", func() error {
		c.Refresh()
		return c.checkCopies(onMajority)
	})
}

func migrating(t *coord.Topology) error {
	for _, m := range t.Migrations {
		if m.Status == coord.MigrationPending || m.Status == coord.MigrationInProgress {
			return fmt.Errorf("migration (%s %s) is %s", m.Kind, m.Node, m.Status)
		}
	}
	return nil
}

// keyCopies has the ballot of each copy of one key, by the node that holds it.
type keyCopies map[string]coord.Ballot

func converged(replicas []string, held keyCopies) bool {
	versions := slices.Compact(slices.Collect(maps.Values(held)))
	return len(versions) == 1 && len(held) == len(replicas) && onlyOnReplicas(replicas, held)
}

func onMajority(replicas []string, held keyCopies) bool {
	return len(held) >= coord.Majority(len(replicas)) && onlyOnReplicas(replicas, held)
}

func onlyOnReplicas(replicas []string, held keyCopies) bool {
	for node := range held {
		if !slices.Contains(replicas, node) {
			return false
		}
	}
	return true
}

// checkCopies returns an error for the first key whose copies are not as expected.
func (c *Cluster) checkCopies(expected func(replicas []string, held keyCopies) bool) error {
	copies := map[coord.Position]keyCopies{}
	for _, n := range c.Members() {
		for _, item := range n.Contents() {
			if coord.IsStampedKey(item.Position.Key) {
				continue // Nothing repairs a stamped key.
			}
			if copies[item.Position] == nil {
				copies[item.Position] = keyCopies{}
			}
			copies[item.Position][n.ID] = item.Head.Ballot()
		}
	}
	for key, held := range copies {
		placement, err := c.Engine().KV.Explain(c.ctx, coord.TenantOfKeyspace(key.Keyspace), key.Key, coord.All)
		if err != nil {
			return fmt.Errorf("key %q of keyspace %q: %w", key.Key, key.Keyspace, err)
		}
		var replicas []string
		for _, r := range placement.Replicas {
			replicas = append(replicas, r.Node.ID)
		}
		if !expected(replicas, held) {
			return fmt.Errorf("key %q belongs on %v, and its copies are %v", key.Key, replicas, held)
		}
	}
	return nil
}

// Recount checks on every member that the hash tree, the sizes and the indexes agree with the records.
// It needs a cluster without faults.
func (c *Cluster) Recount() {
	for _, n := range c.Members() {
		var indexes error
		c.Until(n.ID+" has built its indexes", func() bool {
			indexes = n.Store().VerifyIndexes(c.ctx)
			return !errors.Is(indexes, coord.ErrIndexIncomplete)
		})
		if err := errors.Join(indexes, n.Store().Audit(c.ctx)); err != nil {
			c.Errorf("recount of %s: %v", n.ID, err)
		}
	}
}
