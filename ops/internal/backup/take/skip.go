package take

import (
	"slices"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
)

// skipUnchanged finds the tenants that need no export, and removes them from the contents of a sparse backup.
func (b *backupJob) skipUnchanged() {
	if b.changes == nil {
		return
	}
	c := b.contents
	b.skipped = map[string]bool{}
	for _, id := range c.Tenants {
		if b.unchanged(id) {
			b.skipped[id] = true
		}
	}
	if !b.sparse {
		return
	}

	c.Sparse = true
	c.Tenants = slices.DeleteFunc(c.Tenants, func(id string) bool { return b.skipped[id] })
	for _, id := range b.previous.IDs() {
		if _, exists := b.keyspaces[id]; !exists {
			c.Deleted = append(c.Deleted, id)
		}
	}
}

// unchanged reports whether the previous backup is known to hold a tenant's present keys and settings.
func (b *backupJob) unchanged(id string) bool {
	t := b.listed[id]
	if t == nil || !b.previous.Has(id) || b.halfRestored[id] {
		return false
	}
	before := *b.previous.Settings[id]
	before.Whole = false // That describes a file, and is no setting.

	_, written := slices.BinarySearch(b.changes.GetKeyspaces(), t.Keyspace)
	covered := slices.Contains(b.changes.GetReplicationFactors(), t.ReplicationFactor)
	return *t == before && covered && !written
}

// baseOf returns what the next backup must know of the file that this job has written.
func (b *backupJob) baseOf(written *source.File) *archive.Base {
	c := written.Contents
	base := &archive.Base{
		ID: c.ID, CreatedAt: c.CreatedAt, Mark: written.End.Mark, Sparse: c.Sparse, Dropped: c.Deleted,
		IndexSHA256: written.End.IndexSHA256, Previous: c.Previous,
	}
	for _, id := range c.Tenants {
		if written.Has(id) {
			base.Tenants = append(base.Tenants, written.Settings[id])
		} else if c.Sparse {
			base.Dropped = append(base.Dropped, id)
		}
	}

	base.Held = make([]*format.Tenant, 0, len(b.keyspaces))
	for id := range b.keyspaces {
		if b.skipped[id] {
			base.Held = append(base.Held, b.previous.Settings[id])
		} else if written.Has(id) {
			base.Held = append(base.Held, written.Settings[id])
		}
	}
	return base
}
