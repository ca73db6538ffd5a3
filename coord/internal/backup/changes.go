package backup

import (
	"maps"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// A backup may skip a tenant if its incremental export would be empty. That is so if the nodes that have confirmed the
// base cover the tenant, and none of them has stored a key of it since, or holds a lock in it.
//
// A node knows all such locks, by induction over the chain. If the base has exported the tenant, then the node has
// served every page, and has counted each lock as a change. If the base has skipped the tenant, there was no lock.

// changes returns which tenants the backup must export, or nil for all.
func (c *cut) changes() *coord.BackupChanges {
	if c.Base == nil {
		return nil
	}

	changed := map[string]bool{}
	size := 0
	for i, p := range c.asked {
		if !hasNode(c.Base, p) {
			continue
		}
		for _, keyspace := range c.deltas[i].Keyspaces {
			if !changed[keyspace] {
				changed[keyspace] = true
				size += len(keyspace)
			}
		}
		// The others might cover the ring without a node that does not know, but that node would lose its mark.
		if !c.deltas[i].Known || size > coord.MaxDeltaBytes {
			return nil
		}
	}
	return &coord.BackupChanges{Keyspaces: slices.Sorted(maps.Keys(changed)), Factors: c.factors}
}

// unconfirmed returns the nodes of an incremental backup that have not confirmed the base. They may hold versions that
// the chain lacks. If all tenants are skipped, no export reports these nodes as missing.
func unconfirmed(snapshot *coord.Snapshot) (ids []string) {
	if snapshot.Base == nil {
		return nil
	}
	for id := range snapshot.Nodes {
		if _, confirmed := snapshot.Base.Nodes[id]; !confirmed {
			ids = append(ids, id)
		}
	}
	return ids
}
