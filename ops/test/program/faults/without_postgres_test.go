//go:build ci || soak

package faults

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

// Three processes serve all tenants while Postgres is down, read-only or empty, whichever of them restart.
func TestThreeProcessesWithoutPostgres(t *testing.T) {
	c := harness.StartCluster(t, harness.Shape{})
	postgres := c.Postgres
	database := c.Database
	began := time.Now()
	step := func(name string) { t.Logf("%5.1f s: %s", time.Since(began).Seconds(), name) }

	c.Expect(0, "created", "tenant", "create", "unused")
	// The fourth process is only a coordinator, and its configuration names no storage node.
	m := append(slices.Clone(c.Coordinators), c.Apart().AddCoordinator("auto"))
	start(m[3])
	harness.Eventually(t, harness.StartTimeout, func() error {
		_, err := os.Stat(filepath.Join(m[3].Dir, "topology.json"))
		return err
	})
	m[3].Kill()

	// The number is odd while no majority is up. Only a request that overlaps such a time may fail.
	var blackouts atomic.Int64
	l := harness.NewLoad(t)
	all := c.All().Client(client.Options{})
	for _, request := range []harness.Step{l.Increments(all), l.Transfers(all, accounts)} {
		l.Run(2, 5*time.Millisecond, func(worker, n int) error {
			before := blackouts.Load()
			return request.Excusing(func(error) bool { return before%2 == 1 || blackouts.Load() != before })(worker, n)
		})
	}
	advance := func() { l.Await(10, harness.StartTimeout) }
	advance()

	step("Postgres stops")
	// The setting applies to new connections.
	postgres.Administer(t, database, "ALTER ROLE "+postgrestest.User+" SET default_transaction_read_only = on")
	postgres.Stop(t)
	advance()
	harness.Eventually(t, harness.StartTimeout, func() error {
		_, page := harness.HTTPGet(t, "http://"+m[0].Ops+"/metrics")
		if !regexp.MustCompile(`\ncoordinator_background_errors_total\{.*\} [1-9]`).MatchString(page) {
			return errors.New("the metrics count no failure of background work")
		}
		return nil
	})
	for i := range 3 {
		step(fmt.Sprint("process ", i, " is killed"))
		m[i].Kill()
		serves(t, "default", m[(i+1)%3], m[(i+2)%3])
		advance()
		start(m[i])
		serves(t, "default", m[i])
		advance()
	}

	step("all processes are killed")
	blackouts.Add(1)
	for i := range 3 {
		m[i].Kill()
	}
	start(m...)
	blackouts.Add(1)
	serves(t, "unused", m...)
	sharesLeasesAndWatches(t, m[0], m[1])
	// A node with -join sends this after a restart.
	m[3].Expect(0, "storage-1", "node", "add", "storage-1", m[0].NodeAddress)
	advance()

	step("backup")
	backup := filepath.Join(t.TempDir(), "backup")
	m[0].Expect(0, "2 tenants", "backup", "-out", backup)
	m[0].Expect(0, "2 tenants", "restore", "-check", backup)
	rejectsChanges(m[1])

	step("Postgres is read-only")
	postgres.Start(t)
	m[3].Kill()
	start(m[3])
	serves(t, "default", m[3])
	rejectsChanges(m[3])

	step("Postgres is empty")
	postgres.Empty(t, database)
	postgres.Administer(t, database, "ALTER ROLE "+postgrestest.User+" RESET ALL")
	m[0].Await("", "recover", m[0].NodeAddress)
	m[0].Await("created", "tenant", "create", "new")
	serves(t, "new", m...)
	for i := range 4 {
		m[i].Await(`"node_id": "coordinator-`, "status", "-json")
	}
	m[0].Await("All is well.", "status")
	advance()
	l.Check(all)
	step("done")
}

// start starts processes at once, and waits until they are ready.
func start(members ...*harness.Member) {
	harness.StartAll(members...)
	for _, m := range members {
		m.AwaitReadiness(harness.StartTimeout, http.StatusOK, "")
	}
}

// dial returns a client of one process that never retries.
func dial(m *harness.Member, tenant string) *client.Client {
	return m.Client(client.Options{Tenant: tenant, MaxAttempts: 1, IdempotentWrites: true})
}

// sharesLeasesAndWatches checks that one process sees the leases and the writes of another.
func sharesLeasesAndWatches(t *testing.T, one, other *harness.Member) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.StartTimeout)
	defer cancel()
	a := dial(one, "default")
	b := dial(other, "default")
	held, err := a.Lease(ctx, client.LeaseRequest{Name: "leader"})
	must.Succeed(t, err)
	if _, err := b.Lease(ctx, client.LeaseRequest{Name: "leader"}); !errors.Is(err, client.ErrLeaseHeld) {
		t.Errorf("a second holder gets %v", err)
	}
	must.Succeed(t, held.Release())
	for update, err := range b.Watch(ctx, client.WatchRequest{Prefix: "watched", FromNow: true}) {
		must.Succeed(t, err)
		if len(update.Changes) > 0 {
			return
		}
		must.Succeed(t, a.Put(ctx, "watched", nil))
	}
}

// serves checks that each process completes a keyed write, a keyed transaction and a read at the first attempt.
func serves(t *testing.T, tenant string, members ...*harness.Member) {
	t.Helper()
	for _, m := range members {
		c := dial(m, tenant)
		key := fmt.Sprint("probe-", time.Now().UnixNano())
		must.Succeed(t, c.Put(t.Context(), key, []byte("1")))
		_, err := c.Commit(t.Context(), client.TransactRequest{
			IdempotencyKey: key, Then: []client.Step{{Kind: client.StepIncrement, Key: key, Delta: 1}},
		})
		must.Succeed(t, err)
		if got, err := c.Get(t.Context(), key); err != nil || string(got) != "2" {
			t.Fatalf("%s reads %q, %v", m.ID, got, err)
		}
	}
}

func rejectsChanges(m *harness.Member) {
	m.T.Helper()
	m.Expect(1, "METADATA_UNAVAILABLE", "tenant", "create", "new")
	m.Expect(1, "METADATA_UNAVAILABLE", "node", "remove", "storage-2")
	m.Expect(0, "Tenants and nodes cannot be changed", "status")
	m.Expect(3, "TENANT_NOT_FOUND", "get", "k", "-tenant", "new")
}
