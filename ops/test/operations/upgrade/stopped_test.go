//go:build soak

package upgrade

import (
	"flag"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

var oldRecords = flag.String("upgrade.records", "cluster", "the idempotency store of the old program")

// slowCopies keeps a migration from ending.
const slowCopies = "maintenance {\n bytes_per_second = 1024\n}\n"

// TestUpgradeOfAStoppedCluster kills the cluster of an earlier release under load, and opens it with this build.
// It goes back once, and is killed again while a node joins. After the finish, no acknowledged write is missing,
// the requests that were cut off take effect once, and the node becomes a member.
func TestUpgradeOfAStoppedCluster(t *testing.T) {
	if *oldProgram == "" {
		t.Skip("needs -upgrade.old")
	}
	newConfig := harness.QuickTimeouts + `idempotency "` + *oldRecords + `" {}` + "\n"
	oldConfig := newConfig + slowCopies
	coordinators := 2
	if *oldRecords == "badger" {
		coordinators = 1 // Each would have its own store.
	}
	c := harness.StartCluster(t, harness.Shape{
		Coordinators: coordinators, Nodes: 3, Join: true, Pool: 4, NoTLS: true, NoTokens: true,
		Config: oldConfig, Program: *oldProgram,
	})
	store(t, c.Endpoint)

	var down atomic.Bool
	l := harness.NewLoad(t)
	all := c.All().Client(client.Options{})
	for _, step := range []harness.Step{l.OwnKeys(all), l.Increments(all), transfers(t, c.Dial())} {
		l.Run(3, 5*time.Millisecond, step.Excusing(func(error) bool { return down.Load() }))
	}
	replace := func(program, config string) {
		down.Store(true)
		members := slices.Concat(c.Coordinators, c.Nodes)
		for _, m := range members {
			m.Kill()
		}
		for _, m := range members {
			m.Launcher = []string{program}
			m.Config = config
		}
		harness.StartAll(members...)
	}
	l.Await(100, time.Minute)

	replace(harness.Program(), newConfig)
	c.Await("Every process supports", "upgrade", "status")
	c.Expect(1, "serves no keys", "status")
	replace(*oldProgram, oldConfig)
	l.Await(100, time.Minute)

	c.AddNode("storage-4").Start()
	migration := awaitCopy(c)
	l.Await(20, time.Minute)
	replace(harness.Program(), newConfig)
	finish(c, c.Coordinators[0])
	checkStored(t, c.Client(client.Options{}), true)

	l.Await(20, time.Minute) // Each worker has then repeated its last request.
	down.Store(false)
	harness.AwaitMigration(t, c.Dial(), migration, "completed")
	l.Await(100, time.Minute)
	l.Check(all)
	checkStored(t, all, false)
	if total := c.Total(); total != 0 {
		t.Errorf("the accounts have the sum %d", total)
	}
}

// TestUpgradeOfAStoppedClusterWithTokens takes deploy.md's cluster through the upgrade, with one disk lost meanwhile.
func TestUpgradeOfAStoppedClusterWithTokens(t *testing.T) {
	if *oldProgram == "" || *oldRecords != "cluster" {
		t.Skip("needs -upgrade.old, of a release that has combined processes and the cluster store")
	}
	c := harness.StartCluster(t, harness.Shape{Program: *oldProgram})
	c.Run("put", "cart", "apples")
	for _, m := range c.Nodes {
		m.Stop()
		m.Launcher = []string{harness.Program()}
	}
	c.Nodes[2].Dir = t.TempDir()
	harness.StartAll(c.Nodes...)

	finish(c, c.Coordinators[0])
	for _, m := range c.Coordinators {
		m.AwaitReadiness(time.Minute, http.StatusOK, "")
		m.Await("apples", "get", "cart", "-consistency", "all")
	}
}

// transfers returns a step that moves 1 between the worker's two accounts, exactly once. Unlike those of
// harness.Load.Transfers, its requests are valid in every release.
func transfers(t *testing.T, api pb.CoordinatorServiceClient) harness.Step {
	var moved [workers]int
	return func(worker, _ int) error {
		account := fmt.Sprint(harness.Account, worker)
		req := &pb.TransactRequest{TenantId: "default", IdempotencyKey: fmt.Sprint(account, "/", moved[worker])}
		req.Then = []*pb.Step{
			{Kind: pb.Step_KIND_INCREMENT, Key: account + "/to", Delta: 1},
			{Kind: pb.Step_KIND_INCREMENT, Key: account + "/from", Delta: -1},
		}
		resp, err := api.Transact(t.Context(), req)
		if err != nil {
			return err
		}
		moved[worker]++
		if got := string(resp.Results[0].Value); got != fmt.Sprint(moved[worker]) {
			t.Errorf("%s has got %s by %d transfers", account, got, moved[worker])
		}
		return nil
	}
}

// awaitCopy returns the id of a migration that is in progress.
func awaitCopy(c *harness.Cluster) (id string) {
	api := c.Dial()
	harness.Eventually(c.T, time.Minute, func() error {
		listed, err := api.ListMigrations(c.T.Context(), &pb.ListMigrationsRequest{})
		for _, m := range listed.GetMigrations() {
			if m.GetStatus() == "in_progress" {
				id = m.GetMigrationId()
				return nil
			}
		}
		return fmt.Errorf("no migration is in progress: %v, %v", listed, err)
	})
	return id
}
