//go:build ci || soak

package formats

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func TestClusterWithPostgresAndRedis(t *testing.T) { testCluster(t, withRedis) }

func TestClusterWithRecordsInPostgres(t *testing.T) {
	entries := must.Value(filepath.Glob(filepath.Join(releases, "*")))(t)
	var later []string
	for _, release := range entries[len(releasesBeforeVersion4()):] {
		later = append(later, filepath.Base(release))
	}
	testCluster(t, withPostgres, later...)
}

// thawWithPostgres starts the last cluster that could keep its records in Postgres, after a change of its tables.
func thawWithPostgres(t *testing.T, statements string) *thawed {
	t.Parallel()
	c := thaw(t, filepath.Join(releases, "0.3.0"), withPostgres)
	c.stores.execute(t, statements)
	c.start()
	return c
}

func TestNewRecordsGoToTheNodes(t *testing.T) {
	c := thawWithPostgres(t, "")
	c.finish()
	increment := &pb.IncrementKeyValueRequest{TenantId: tenant, Key: "new", Delta: 1, IdempotencyKey: "new"}
	must.Value(c.client.IncrementKeyValue(t.Context(), increment))(t)

	c.stores.execute(t, "DROP TABLE idempotency_records")
	if got := must.Value(c.client.IncrementKeyValue(t.Context(), increment))(t); !got.IsDuplicate || got.Value != 1 {
		t.Errorf("the retry returns %v", got)
	}
}

// The coordinator had died after assigning the versions.
func TestUnfinishedRecordsInPostgresMoveToTheNodes(t *testing.T) {
	c := thawWithPostgres(t, "UPDATE idempotency_records SET state = 2, level = 0 WHERE state = 3")
	c.finish()
	wantDuplicates(t, c.client)
	c.stores.execute(t, "DELETE FROM idempotency_records")
	wantDuplicates(t, c.client)
}

func TestRecordsInPostgresAreDroppedOnceTheyHaveExpired(t *testing.T) {
	c := thawWithPostgres(t, "")
	c.stores.execute(t, "UPDATE idempotency_records SET ends = now() + '3s' WHERE state > 1")
	c.finish()
	harness.Eventually(t, harness.StartTimeout, c.wantCount("pg_tables WHERE tablename = 'idempotency_records'", 0))
	harness.Eventually(t, harness.StartTimeout, func() error {
		if names := c.stored().Idempotency; names.Previous.ID != "" {
			return fmt.Errorf("the stores are %+v", names)
		}
		return nil
	})
}

func TestRecordsInPostgresAreDroppedWhenTheyAreDiscarded(t *testing.T) {
	c := thawWithPostgres(t, "")
	c.finish()
	run(t, c.coordinator, "idempotency", "switch", "-discard-records")
	must.Succeed(t, c.wantCount("pg_tables WHERE tablename = 'idempotency_records'", 0)())
}

func TestRecordsInAnotherDatabaseAreNotGivenUpSilently(t *testing.T) {
	const advice = "coordinator idempotency switch -discard-records"
	c := thawWithPostgres(t, "DELETE FROM idempotency_records")
	before := c.stored()
	c.coordinator.Expect(1, advice, "upgrade", "finish")
	c.coordinator.Expect(1, advice, "idempotency", "switch")
	if after := c.stored(); after.Version != before.Version {
		t.Errorf("the topology has changed from %+v to %+v", before, after)
	}

	run(t, c.coordinator, "idempotency", "switch", "-discard-records")
	c.finish()
	wantEntries(t, c.client, atCrash)
	must.Value(c.client.IncrementKeyValue(t.Context(), incrementOnce()))(t)
}

// wantCount returns a check of the number of rows in a table of Postgres.
func (c *thawed) wantCount(rows string, want int) func() error {
	return func() error {
		conn := must.Value(pgx.Connect(c.Context(), c.stores.database))(c.T)
		defer conn.Close(c.Context())
		var got int
		err := conn.QueryRow(c.Context(), "SELECT count(*) FROM "+rows).Scan(&got)
		if err == nil && got != want {
			return fmt.Errorf("%s has %d rows, want %d", rows, got, want)
		}
		return err
	}
}
