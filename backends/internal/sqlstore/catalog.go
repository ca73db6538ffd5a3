package sqlstore

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// tenantRecords selects up to limit records of existing and deleted tenants, from the id $1 on. A single statement
// cannot miss a tenant that is deleted concurrently. Each table is limited first and the other table is
// probed by key, because a join may read all earlier rows, or all tenants that were created again.
// The limit is a literal, because a generic plan of Postgres would expect a large part of the table.
func tenantRecords(limit int) string {
	return fmt.Sprintf(`SELECT * FROM (
		SELECT id, coalesce((SELECT generation FROM tenant_generations WHERE id = tenants.id), 0),
		replication_factor, since, created_at, updated_at,
			operations_per_second, bytes_per_second, concurrency, stored_bytes, `+partitionBy+", "+settings+`
		FROM tenants WHERE id >= $1 ORDER BY id LIMIT %[1]d
	) AS existing UNION ALL SELECT id, generation - 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, false, false, '' FROM (
		SELECT id, generation FROM tenant_generations WHERE id >= $1 ORDER BY id LIMIT %[1]d
	) AS counted WHERE (SELECT 1 FROM tenants WHERE id = counted.id) IS NULL ORDER BY 1 LIMIT %[1]d`, limit)
}

func scanTenantRecord(row Row) (r coord.TenantRecord, err error) {
	var state string
	err = row.Scan(&r.ID, &r.Generation, &r.ReplicationFactor, &r.Since, &r.CreatedAt, &r.UpdatedAt,
		&r.Limits.OperationsPerSecond, &r.Limits.BytesPerSecond, &r.Limits.Concurrency, &r.Limits.StoredBytes,
		&r.PartitionBy, &r.Frozen, &r.Audit, &state)
	if err != nil {
		return r, err
	}
	r.Deleted = r.ReplicationFactor == 0
	r.State, err = decodeState(r.ID, state)
	return r, err
}

// TenantRecords implements coord.Metadata.
func (s *Store) TenantRecords(ctx context.Context, from string, limit int) ([]coord.TenantRecord, error) {
	return readList(ctx, s, "list tenant records", scanTenantRecord,
		tenantRecords(max(limit, 0)), from)
}

// CommitTenant implements coord.Metadata. The lock keeps a concurrent Restore from writing a tentative record over r.
func (s *Store) CommitTenant(ctx context.Context, r coord.TenantRecord) error {
	return s.update(ctx, fmt.Sprintf("commit tenant %q", r.ID), func(tx Tx) error {
		if err := tx.Exec("SELECT epoch FROM topology" + s.dialect.ForShare); err != nil {
			return fmt.Errorf("lock the topology: %w", err)
		}
		return tx.Exec(`UPDATE tenants SET updated_at = created_at
			WHERE id = $1 AND keyspace = $2 AND updated_at < created_at AND `+partitionBy+` = $3`,
			r.ID, coord.TenantKeyspace(r.ID, r.Generation), int(r.PartitionBy))
	})
}

// Revoke implements coord.Metadata. The lock keeps a concurrent Restore from writing an earlier revocation over r.
func (s *Store) Revoke(ctx context.Context, r coord.Revocation) error {
	return s.update(ctx, "revoke tokens", func(tx Tx) error {
		if err := tx.Exec("SELECT epoch FROM topology" + s.dialect.ForShare); err != nil {
			return fmt.Errorf("lock the topology: %w", err)
		}
		return tx.Exec(`INSERT INTO tenant_generations (id, generation) VALUES ($1, $2) ON CONFLICT (id)
			DO UPDATE SET generation = $2 WHERE tenant_generations.generation < $2`, r.Record().ID, r.Before)
	})
}

// Restore implements coord.Metadata. No tenant is created or deleted meanwhile.
func (s *Store) Restore(ctx context.Context, r coord.Restoration) error {
	return s.replaceTopology(ctx, "restore the catalog", r.Replaces, &r.Topology, func(tx Tx) error {
		ids := make([][]any, len(r.Tenants))
		for i, record := range r.Tenants {
			ids[i] = []any{record.ID}
		}
		stored := make(map[string]coord.TenantRecord, len(ids))
		if err := tx(tenantRecords(1), ids, func(_ int, row Row) error {
			record, err := scanTenantRecord(row)
			stored[record.ID] = record
			return err
		}); err != nil {
			return err
		}
		return restoreTenants(tx, r.Tenants, stored)
	})
}

// maxRestoredDeletions bounds the work of Restore for a tenant id that was deleted many times: only the keys of that
// many latest deletions are queued for purging. The cleanup after a topology change drops the keys of earlier ones.
const maxRestoredDeletions = 100

func restoreTenants(tx Tx, records []coord.TenantRecord, stored map[string]coord.TenantRecord) error {
	var replaced, tenants, rules, flags, states, generations, keyspaces [][]any
	for _, r := range records {
		old := stored[r.ID]
		if !r.After(old) && !r.Conflicts(old) {
			// Records only move forward, or a restore could bring a deleted tenant back.
			continue
		}

		replaced = append(replaced, []any{r.ID})
		if l := r.Limits; !r.Deleted {
			tenants = append(tenants, []any{r.ID, r.ReplicationFactor, r.CreatedAt, r.UpdatedAt,
				l.OperationsPerSecond, l.BytesPerSecond, l.Concurrency, l.StoredBytes,
				coord.TenantKeyspace(r.ID, r.Generation), r.Since})
		}
		if r.PartitionBy != ring.ByKey {
			rules = append(rules, []any{r.ID, int(r.PartitionBy)})
		}
		if r.Frozen || r.Audit {
			flags = append(flags, []any{r.ID, r.Frozen, r.Audit})
		}
		if r.State != (coord.TenantState{}) {
			states = append(states, []any{r.ID, encodeState(r.State)})
		}

		// Without the count, a new tenant with this id would get the keyspace of a deleted one, and see its keys.
		if r.Deletions() > 0 {
			generations = append(generations, []any{r.ID, r.Deletions()})
		}
		if _, ok := r.Revocation(); ok {
			continue // A revocation has no keys to purge.
		}
		// The store has missed these deletions, so nothing else would purge their keys.
		for g := r.Deletions() - min(r.Deletions()-old.Deletions(), maxRestoredDeletions); g < r.Deletions(); g++ {
			keyspaces = append(keyspaces, []any{coord.TenantKeyspace(r.ID, g)})
		}
	}

	for _, step := range []struct {
		statement string
		lists     [][]any
	}{
		{"DELETE FROM tenants WHERE id = $1", replaced},
		{`INSERT INTO tenants (id, replication_factor, created_at, updated_at, operations_per_second, bytes_per_second,
			concurrency, stored_bytes, keyspace, since) VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)`, tenants},
		{setPartitionBy, rules},
		{"UPDATE tenants SET frozen = $2, audit = $3 WHERE id = $1", flags},
		{setState, states},
		{
			"INSERT INTO tenant_generations (id, generation) VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET " +
				"generation = $2",
			generations,
		},
		{"INSERT INTO deleted_keyspaces (keyspace) VALUES ($1) ON CONFLICT DO NOTHING", keyspaces},
	} {
		if len(step.lists) == 0 {
			continue // Before a migration, a statement with its columns cannot even be prepared.
		}
		if err := tx(step.statement, step.lists, nil); err != nil {
			return fmt.Errorf("restore tenants: %w", err)
		}
	}
	return nil
}
