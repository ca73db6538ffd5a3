//go:build soak

package upgrade

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// TestUpgradeOfTheCommandLine runs each build's commands against the other build's cluster.
func TestUpgradeOfTheCommandLine(t *testing.T) {
	if *oldProgram == "" {
		t.Skip("needs -upgrade.old")
	}
	t.Run("old commands", func(t *testing.T) { testCommands(t, *oldProgram, harness.Program()) })
	t.Run("new commands", func(t *testing.T) { testCommands(t, harness.Program(), *oldProgram) })
}

func testCommands(t *testing.T, commands, server string) {
	dev := harness.StartDevProgram(t, server)
	dir := t.TempDir()
	harness.CopyFile(t, "../../../internal/bulk/testdata/rdb/redis-7.0.15.rdb", filepath.Join(dir, "redis.rdb"))
	run := func(program, line, want string) {
		cmd := exec.CommandContext(t.Context(), program, append(strings.Fields(line), "-addr", dev.GRPC)...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v, want %q in:\n%s", line, err, want, out)
		}
	}

	for _, step := range [][2]string{
		{"status", "storage-1"},
		{"node list", "storage-1"},
		{"upgrade status", "The cluster has version"},
		{"put fruit apple -if-absent"},
		{"get fruit", "apple"},
		{"incr visits 41", "41"},
		{"keys", "fruit"},
		{"dump", "visits"},
		{"explain fruit", "storage-1"},
		{"lease acquire leader"},
		{"tenant set-limits default -stored-bytes 7654321"},
		{"backup -out bucket/"},
		{"put fruit pear"},
		{"backup -out bucket/", "changed since"},
		{"delete fruit"},
		{"restore bucket/ -tenant default -into copy"},
		{"get fruit -tenant copy", "pear"},
		{"tenant limits copy", "7654321"},
		{"tenant create shop"},
		{"import redis redis.rdb -tenant shop"},
		{"tenant list", "shop"},
		{"tenant delete shop"},
	} {
		run(commands, step[0], step[1])
	}

	// Going back after the finish needs one build to restore what the other has written.
	run(server, "restore bucket/ -tenant default -into other", "")
	run(server, "get fruit -tenant other", "pear")
}

// TestUpgradeIgnoresNoFeature asks for the features of cluster version 4 at each stage of an upgrade from version 3.
func TestUpgradeIgnoresNoFeature(t *testing.T) {
	if *oldProgram == "" {
		t.Skip("needs -upgrade.old")
	}
	c := harness.StartCluster(t, harness.Shape{
		Coordinators: 2, Nodes: 3, NoTLS: true, NoTokens: true, Program: *oldProgram,
	})
	awaitHealth(c)
	if status(c).GetClusterVersion() != 3 {
		t.Skip("needs an old program with cluster version 3")
	}
	upgrade := func(m *harness.Member) {
		m.Stop()
		start(c, m, harness.Program())
	}
	upgraded := c.Coordinators[0]
	old := c.Coordinators[1]

	backup := partitionedBackup(t)
	wantFeaturesRefused(t, old, backup)
	wantUndoRefused(t, old)

	upgrade(upgraded)
	for _, m := range c.Nodes {
		upgrade(m)
	}
	wantFeaturesRefused(t, old, backup)
	wantFeaturesRefused(t, upgraded, backup)

	// After a client's check has passed, a balancer may send the request to a coordinator that has missed the finish.
	late := old.Dial()
	must.Value(late.ListTenants(t.Context(), &pb.ListTenantsRequest{}))(t)
	old.Pause()
	finish(c, upgraded)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	time.AfterFunc(time.Second, old.Resume) // The request should already wait when the process continues.
	_, err := late.CreateTenant(ctx, &pb.CreateTenantRequest{TenantId: "tagged", PartitionBy: "tag"})
	if err == nil {
		t.Error("the old coordinator has created a tenant after the finish")
	}
	t.Logf("the old coordinator says: %v", err)
	upgraded.Expect(0, "partition by tag", "tenant", "create", "tagged", "-partition-by", "tag")
}

// partitionedBackup returns a backup of the tenant "tagged", which has a partition rule.
func partitionedBackup(t *testing.T) string {
	dev := harness.StartDev(t)
	defer dev.Terminate()
	file := filepath.Join(t.TempDir(), "backup")
	dev.Run("tenant", "create", "tagged", "-partition-by", "tag")
	dev.Run("backup", "-tenant", "tagged", "-out", file)
	return file
}

func wantFeaturesRefused(t *testing.T, m *harness.Member, backup string) {
	for _, args := range [][]string{
		{"tenant", "create", "tagged", "-partition-by", "tag"},
		{"restore", backup},
		{"tenant", "set", "default", "-frozen"},
		{"tenant", "set", "default", "-audit"},
		{"backup", "-out", t.TempDir() + "/", "-every", "1m", "-keep", "30d"},
		{"compact"},
	} {
		m.Expect(1, "0.4.0", args...)
	}
	m.Expect(3, "TENANT_NOT_FOUND", "tenant", "get", "tagged")
}

func wantUndoRefused(t *testing.T, m *harness.Member) {
	bucket := t.TempDir() + "/"
	m.Run("tenant", "create", "mistaken", "-partition-by", "key") // The default rule needs no upgrade.
	m.Run("backup", "-out", bucket)
	from := time.Now().Format(time.RFC3339Nano)
	m.Run("put", "-tenant", "mistaken", "key", "wrong")
	to := time.Now().Format(time.RFC3339Nano)
	m.Run("backup", "-out", bucket)
	m.Expect(1, "0.4.0", "undo", bucket, "-tenant", "mistaken", "-from", from, "-to", to)
}
