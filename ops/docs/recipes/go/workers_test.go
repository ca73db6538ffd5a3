package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/pairdbtest"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// newTenant creates a tenant with jobs that are due, and returns a client for it.
func newTenant(t *testing.T, cluster *pairdbtest.Cluster, id string, bodies ...string) *client.Client {
	t.Helper()
	admin := pb.NewCoordinatorServiceClient(cluster.Client.Conn())
	_, err := admin.CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: id})
	must(t, err)
	db := cluster.Dial(client.Options{Tenant: id})
	must(t, db.Transact(t.Context(), func(tx *client.Tx) (err error) {
		for _, body := range bodies {
			err = errors.Join(err, AddJob(tx, body, 0))
		}
		return err
	}))
	return db
}

// work runs a worker with two attempts and a short backoff. The result stops the worker, and waits for it.
func work(ctx context.Context, db *client.Client, do func(job TenantJob) error) (stop func()) {
	worker := &Worker{DB: db, Attempts: 2, Timeout: time.Hour, Backoff: 10 * time.Millisecond}
	worker.Do = func(_ context.Context, job TenantJob) error { return do(job) }
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { worker.Run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// awaitJobs waits until a tenant has this many jobs.
func awaitJobs(ctx context.Context, t *testing.T, db *client.Client, count int) {
	t.Helper()
	for _, err := range db.Watch(ctx, client.WatchRequest{Prefix: "job/"}) {
		must(t, err)
		if len(stored(t, db, "job/")) == count {
			return
		}
	}
	t.Fatalf("the jobs are %v, want %d", stored(t, db, "job/"), count)
}

func TestWorkerDoesDueJobsAndSetsAsideThoseThatKeepFailing(t *testing.T) {
	cluster, db, ctx := start(t)
	acme := newTenant(t, cluster, "acme", "works", "fails")
	must(t, acme.Put(ctx, "job/malformed", []byte("{")))
	must(t, acme.Transact(ctx, func(tx *client.Tx) error { return AddJob(tx, "later", time.Hour) }))

	calls := make(chan string, 10)
	defer work(ctx, db, func(job TenantJob) error {
		calls <- fmt.Sprint(job.Tenant, " ", job.Body, " ", job.Attempts)
		if job.Body == "fails" {
			return errors.New("crash")
		}
		return nil
	})()
	awaitJobs(ctx, t, acme, 1)

	equal(t, len(calls), 3)
	called := []string{<-calls, <-calls, <-calls}
	slices.Sort(called)
	equal(t, called, []string{"acme fails 1", "acme fails 2", "acme works 1"})
	failed := stored(t, acme, "failed/")
	equal(t, strings.Contains(failed[0], `"fails"`), true)
	equal(t, failed[1], `failed/malformed={"body":"{","due":0,"attempts":0}`)
}

func TestWorkerDoesTheLargestJob(t *testing.T) {
	cluster, db, ctx := start(t)
	largest := strings.Repeat("\x00", maxBody) // JSON needs six bytes for each.
	acme := newTenant(t, cluster, "acme", largest)
	tooLarge := acme.Transact(ctx, func(tx *client.Tx) error { return AddJob(tx, largest+"x", 0) })
	equal(t, tooLarge != nil, true)

	defer work(ctx, db, func(TenantJob) error { return nil })()
	awaitJobs(ctx, t, acme, 0)
}

func TestWorkerPassesOverSlowAndFrozenTenants(t *testing.T) {
	cluster, db, ctx := start(t)
	newTenant(t, cluster, "slow", slices.Repeat([]string{"hangs"}, perWorker)...)
	frozen := newTenant(t, cluster, "frozen", "waits")
	admin := pb.NewCoordinatorServiceClient(db.Conn())
	_, err := admin.SetTenant(ctx, &pb.SetTenantRequest{TenantId: "frozen", Frozen: new(true)})
	must(t, err)

	calls := make(chan string, 2*perWorker)
	released := make(chan struct{})
	defer work(ctx, db, func(job TenantJob) error {
		calls <- job.Body
		if job.Tenant == "slow" {
			<-released
		}
		return nil
	})()
	defer close(released)
	for range perTenant {
		equal(t, <-calls, "hangs")
	}
	newTenant(t, cluster, "acme", "works")
	equal(t, <-calls, "works")

	_, err = admin.SetTenant(ctx, &pb.SetTenantRequest{TenantId: "frozen", Frozen: new(false)})
	must(t, err)
	awaitJobs(ctx, t, frozen, 0)
	equal(t, <-calls, "waits")
}

func TestWorkerWritesNoJobIntoASuccessor(t *testing.T) {
	cluster, db, ctx := start(t)
	newTenant(t, cluster, "acme", "old")
	started := make(chan struct{}, 2)
	replaced, markReplaced := context.WithCancel(ctx)
	stop := work(ctx, db, func(TenantJob) error {
		started <- struct{}{}
		<-replaced.Done()
		return errors.New("crash")
	})
	defer stop()
	defer markReplaced()

	<-started
	_, err := pb.NewCoordinatorServiceClient(db.Conn()).DeleteTenant(ctx, &pb.DeleteTenantRequest{TenantId: "acme"})
	must(t, err)
	successor := newTenant(t, cluster, "acme")
	markReplaced()
	stop()
	equal(t, stored(t, successor, ""), nil)
}

func TestWorkerSharesTheShardsAndTakesThemBackFromADeadWorker(t *testing.T) {
	cluster, db, ctx := start(t)
	next := pull(t, db.FollowLease(ctx, "", "shard/0"))
	awaitHeld := func(held bool) {
		for (next().Holder != "") != held {
			must(t, ctx.Err())
		}
	}
	defer work(ctx, db, func(TenantJob) error { return nil })()
	awaitHeld(true)

	_, err := db.Write(ctx, client.WriteRequest{Key: "worker/0", TTL: time.Hour}) // This name sorts first.
	must(t, err)
	awaitHeld(false)
	cluster.Advance(time.Hour)
	awaitHeld(true)
}
