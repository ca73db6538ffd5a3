package sqlstore

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/ring"
)

// partitionBy is the partition rule of a row of tenants. The column exists only from migration 2, which another process
// may apply, or a restore of the database undo, between any two statements. So the statement itself decides: SQL looks
// for a name in the innermost query first, and finds the outer 0 only if the table has no such column.
const partitionBy = `(SELECT coalesce((SELECT partition_by FROM tenants AS same WHERE same.id = tenants.id), 0)
	FROM (SELECT 0 AS partition_by) AS before_migration)`

// setPartitionBy completes a new row of tenants. It fails before migration 2, and so is left out for ring.ByKey.
const setPartitionBy = "UPDATE tenants SET partition_by = $2 WHERE id = $1"

// settings are the columns frozen, audit and state of a row of tenants, which are read like partitionBy.
const settings = `(SELECT coalesce((SELECT frozen FROM tenants AS same WHERE same.id = tenants.id), false)
	FROM (SELECT false AS frozen) AS before_migration),
	(SELECT coalesce((SELECT audit FROM tenants AS same WHERE same.id = tenants.id), false)
	FROM (SELECT false AS audit) AS before_migration),
	(SELECT coalesce((SELECT state FROM tenants AS same WHERE same.id = tenants.id), '')
	FROM (SELECT '' AS state) AS before_migration)`

// setState fails before migration 3, and so is left out unless the state changes.
const setState = "UPDATE tenants SET state = $2 WHERE id = $1"

func encodeState(s coord.TenantState) string {
	text, _ := json.Marshal(s) // Numbers and strings always have an encoding.
	return string(text)
}

func decodeState(id, text string) (s coord.TenantState, _ error) {
	if text == "" {
		return s, nil
	}
	if err := json.Unmarshal([]byte(text), &s); err != nil {
		return s, fmt.Errorf("decode the state of tenant %q: %w", id, err)
	}
	return s, nil
}

// tenantColumns are the columns of a coord.Tenant, including the topology's epoch at the time of the read.
const tenantColumns = `id, replication_factor, created_at, updated_at, operations_per_second, bytes_per_second,
	concurrency, stored_bytes, keyspace, since, (SELECT epoch FROM topology), ` + partitionBy + ", " + settings

func scanTenant(r Row) (t coord.Tenant, err error) {
	var created, updated int64
	var state string
	err = r.Scan(&t.ID, &t.ReplicationFactor, &created, &updated,
		&t.Limits.OperationsPerSecond, &t.Limits.BytesPerSecond, &t.Limits.Concurrency,
		&t.Limits.StoredBytes, &t.Keyspace, &t.Since, &t.AsOf, &t.PartitionBy, &t.Frozen, &t.Audit, &state)
	if err != nil {
		return t, err
	}
	t.CreatedAt = time.Unix(created, 0).UTC()
	t.UpdatedAt = time.Unix(updated, 0).UTC()
	t.TenantState, err = decodeState(t.ID, state)
	return t, err
}

// oneTenant returns the tenant that a statement returns. Without a row, the result wraps the given error (none).
func oneTenant(tx Tx, none error, id, statement string, args ...any) (coord.Tenant, error) {
	tenants, err := list(tx, scanTenant, statement, args...)
	if err != nil {
		return coord.Tenant{}, err
	}
	if len(tenants) == 0 {
		return coord.Tenant{}, fmt.Errorf("%w: %q", none, id)
	}
	return tenants[0], nil
}

// Tenant implements coord.Metadata.
func (s *Store) Tenant(ctx context.Context, id string) (t coord.Tenant, err error) {
	err = s.read(ctx, fmt.Sprintf("get tenant %q", id), func(tx Tx) (err error) {
		t, err = oneTenant(tx, coord.ErrTenantNotFound, id, "SELECT "+tenantColumns+" FROM tenants WHERE id = $1", id)
		return err
	})
	return t, err
}

// CreateTenant implements coord.Metadata. Topology changes and deletions of tenants wait for the creation, so that
// the tenant gets the current epoch and a keyspace that no tenant had before.
func (s *Store) CreateTenant(ctx context.Context, spec coord.TenantSpec, epoch uint64) (coord.Tenant, error) {
	id := spec.ID
	updatedAt := "now"
	if spec.Tentative {
		updatedAt = "now - 1"
	}

	var t coord.Tenant
	err := s.update(ctx, fmt.Sprintf("create tenant %q", id), func(tx Tx) (err error) {
		if err := tx.Exec("SELECT epoch FROM topology" + s.dialect.ForShare); err != nil {
			return fmt.Errorf("lock the topology: %w", err)
		}

		// Each deletion raises the generation, so the tenant never sees the keys of a former one with its id.
		var generation uint64
		if _, err := tx.Get([]any{&generation}, "SELECT generation FROM tenant_generations WHERE id = $1",
			id); err != nil {
			return err
		}
		t, err = oneTenant(tx, coord.ErrTenantExists, id,
			`INSERT INTO tenants (id, replication_factor, created_at, updated_at, keyspace, since)
			SELECT $1, $2, now, `+updatedAt+`, $3, epoch FROM topology, (SELECT `+
				s.dialect.seconds()+` AS now) AS clock WHERE true
			ON CONFLICT (id) DO NOTHING RETURNING `+tenantColumns, id, spec.ReplicationFactor,
			coord.TenantKeyspace(id, generation))
		if err != nil {
			return err
		}

		if err := t.CheckEpoch(epoch); err != nil {
			return err
		}
		t.PartitionBy = spec.PartitionBy
		t.Audit = spec.Audit
		if spec.Audit {
			if err := tx.Exec("UPDATE tenants SET audit = true WHERE id = $1", id); err != nil {
				return err
			}
		}
		t.TenantState = spec.State
		if spec.State != (coord.TenantState{}) {
			if err := tx.Exec(setState, id, encodeState(t.TenantState)); err != nil {
				return err
			}
		}
		if spec.PartitionBy == ring.ByKey {
			return nil
		}
		return tx.Exec(setPartitionBy, id, int(spec.PartitionBy))
	})
	if err != nil {
		return coord.Tenant{}, err
	}
	return t, nil
}

// whereCommitted selects the tenant $1 unless its creation is in progress. A change raises updated_at, and so would
// commit a tentative record that no majority of the nodes has.
const whereCommitted = " WHERE id = $1 AND updated_at >= created_at"

// SetTenantLimits implements coord.Metadata.
func (s *Store) SetTenantLimits(ctx context.Context, id string, change coord.LimitsChange) (coord.Tenant, error) {
	var t coord.Tenant
	err := s.update(ctx, fmt.Sprintf("set limits of tenant %q", id), func(tx Tx) (err error) {
		t, err = oneTenant(tx, coord.ErrTenantNotFound, id, `UPDATE tenants SET
			operations_per_second = coalesce($2, operations_per_second),
			bytes_per_second = coalesce($3, bytes_per_second),
			concurrency = coalesce($4, concurrency),
			stored_bytes = coalesce($5, stored_bytes), `+s.touch(1)+whereCommitted+" RETURNING "+tenantColumns,
			id, change.OperationsPerSecond, change.BytesPerSecond, change.Concurrency, change.StoredBytes)
		return err
	})
	if err != nil {
		return coord.Tenant{}, err
	}
	return t, nil
}

// SetTenant implements coord.Metadata.
func (s *Store) SetTenant(ctx context.Context, id string, change coord.SettingsChange) (coord.Tenant, error) {
	var t coord.Tenant
	err := s.update(ctx, fmt.Sprintf("change settings of tenant %q", id), func(tx Tx) error {
		// An empty store lacks the columns of the settings, so the update itself would be an error.
		_, err := oneTenant(tx, coord.ErrTenantNotFound, id, "SELECT "+tenantColumns+" FROM tenants WHERE id = $1", id)
		if err != nil {
			return err
		}

		_, err = oneTenant(tx, coord.ErrTenantNotFound, id,
			"UPDATE tenants SET frozen = coalesce($2, frozen), audit = coalesce($3, audit), "+
				s.touch(1)+whereCommitted+" RETURNING "+tenantColumns, id, change.Frozen, change.Audit)
		if err != nil {
			return err
		}
		// In a RETURNING clause of Postgres, the subqueries of tenantColumns would find the old settings.
		t, err = oneTenant(tx, coord.ErrTenantNotFound, id, "SELECT "+tenantColumns+" FROM tenants WHERE id = $1", id)
		if err != nil {
			return err
		}
		// A restore must not open a later tenant with the same id. The error undoes the update.
		if err := guard.Of(ctx).Check(&t); err != nil {
			return err
		}

		// The update has locked the row, so no concurrent change of the state is lost.
		state := change.Apply(t.TenantState, time.Now())
		if state == t.TenantState {
			return nil
		}
		t.TenantState = state
		return tx.Exec(setState, id, encodeState(state))
	})
	if err != nil {
		return coord.Tenant{}, err
	}
	return t, nil
}

// touch returns the SQL assignment that sets a tenant's updated_at to now, or to the old value plus `least` seconds
// if that is later. The time must never fall, because it decides which copy of a tenant's record is the newest.
func (s *Store) touch(least int) string {
	return fmt.Sprintf("updated_at = %s(updated_at + %d, %s)", s.dialect.Greater, least, s.dialect.seconds())
}

// DeleteTenant implements coord.Metadata.
func (s *Store) DeleteTenant(ctx context.Context, id string) error {
	return s.update(ctx, fmt.Sprintf("delete tenant %q", id), func(tx Tx) error {
		if err := tx.Exec("SELECT epoch FROM topology" + s.dialect.ForUpdate); err != nil {
			return fmt.Errorf("lock the topology: %w", err)
		}
		t, err := oneTenant(tx, coord.ErrTenantNotFound, id,
			"DELETE FROM tenants WHERE id = $1 RETURNING "+tenantColumns, id)
		if err != nil {
			return err
		}
		// A deletion that was delayed must not hit a new tenant with the same id. The error undoes the statement.
		if err := guard.Of(ctx).Check(&t); err != nil {
			return err
		}
		if err := tx.Exec("INSERT INTO deleted_keyspaces (keyspace) VALUES ($1)", t.Keyspace); err != nil {
			return err
		}
		return tx.Exec(`INSERT INTO tenant_generations (id, generation) VALUES ($1, 1)
			ON CONFLICT (id) DO UPDATE SET generation = tenant_generations.generation + 1`, id)
	})
}

// DeletedKeyspaces implements coord.Metadata.
func (s *Store) DeletedKeyspaces(ctx context.Context, after string, limit int) ([]string, error) {
	return readList(ctx, s, "list keyspaces of deleted tenants", scanValue[string],
		"SELECT keyspace FROM deleted_keyspaces WHERE keyspace > $1 ORDER BY keyspace LIMIT $2",
		after, max(limit, 0))
}

// ForgetKeyspace implements coord.Metadata.
func (s *Store) ForgetKeyspace(ctx context.Context, keyspace string) error {
	return s.update(ctx, fmt.Sprintf("forget keyspace %q", keyspace), func(tx Tx) error {
		return tx.Exec("DELETE FROM deleted_keyspaces WHERE keyspace = $1", keyspace)
	})
}

// Tenants implements coord.Metadata.
func (s *Store) Tenants(ctx context.Context, after string, limit int) ([]coord.Tenant, error) {
	return readList(ctx, s, "list tenants", scanTenant,
		"SELECT "+tenantColumns+" FROM tenants WHERE id > $1 ORDER BY id LIMIT $2",
		after, max(limit, 0))
}

// ReplicationFactors implements coord.Metadata. The query is a loose index scan, because DISTINCT reads every tenant.
func (s *Store) ReplicationFactors(ctx context.Context) ([]int, error) {
	return readList(ctx, s, "list replication factors", scanValue[int],
		`WITH RECURSIVE factors (factor) AS (
			SELECT min(replication_factor) FROM tenants UNION ALL
			SELECT (SELECT min(replication_factor) FROM tenants WHERE replication_factor > factor)
			FROM factors WHERE factor IS NOT NULL
		) SELECT factor FROM factors WHERE factor IS NOT NULL ORDER BY factor`)
}
