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
		return c.diverged()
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

func (c *Cluster) diverged() error {
	copies := map[coord.Position]map[string]coord.Ballot{}
	for _, n := range c.Members() {
		for _, item := range n.Contents() {
			if coord.IsStampedKey(item.Position.Key) {
				continue // Nothing repairs a stamped key.
			}
			if copies[item.Position] == nil {
				copies[item.Position] = map[string]coord.Ballot{}
			}
			copies[item.Position][n.ID] = item.Head.Ballot()
		}
	}
	for key, held := range copies {
		placement, err := c.Engine().KV.Explain(c.ctx, coord.TenantOfKeyspace(key.Keyspace), key.Key, coord.All)
		if err != nil {
			return fmt.Errorf("key %q of keyspace %q: %w", key.Key, key.Keyspace, err)
		}
		var owners []string
		for _, r := range placement.Replicas {
			owners = append(owners, r.Node.ID)
		}
		slices.Sort(owners)
		versions := slices.Compact(slices.Collect(maps.Values(held)))
		if len(versions) > 1 || !slices.Equal(owners, slices.Sorted(maps.Keys(held))) {
			return fmt.Errorf("key %q belongs on %v, and its copies are %v", key.Key, owners, held)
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
