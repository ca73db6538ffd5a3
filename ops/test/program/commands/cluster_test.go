//go:build ci || soak

package commands

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// patient makes coordinators wait longer for replicas than clients wait for an
// answer. So a request that waits for a replica that does not answer fails.
const patient = "consistency {\n write_timeout = \"1m\"\n read_timeout = \"1m\"\n}"

func TestStorageNodesDie(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, separate(1, patient))
	client := c.Dial()
	c.Nodes[1].Kill()
	for i := range 20 {
		if err := harness.Write(t, client, fmt.Sprint(i), "v", "quorum"); err != nil {
			t.Errorf("quorum write with one node dead: %v", err)
		}
		if _, err := harness.Read(t, client, fmt.Sprint(i), "quorum"); err != nil {
			t.Errorf("quorum read with one node dead: %v", err)
		}
	}
	_, err := harness.Read(t, client, "absent", "quorum")
	if harness.ReasonOf(err) != "KEY_NOT_FOUND" || status.Convert(err).Message() != "key not found" {
		t.Errorf("absent key with one node dead: %v", err)
	}
	err = harness.Write(t, client, "k", "v", "all")
	reason, outcome := harness.InfoOf(err)
	if reason != "QUORUM_NOT_REACHED" || outcome != "not_applied" || !strings.Contains(err.Error(), "storage-2") {
		t.Errorf("write at all with storage-2 dead: %v, outcome %q", err, outcome)
	}
	c.Nodes[2].Kill()
	err = harness.Write(t, client, "k", "v", "quorum")
	if reason, _ := harness.InfoOf(err); reason != "QUORUM_NOT_REACHED" || status.Code(err) != codes.Unavailable ||
		!strings.Contains(err.Error(), "storage-2") || !strings.Contains(err.Error(), "storage-3") {
		t.Errorf("quorum write with two nodes dead: %v", err)
	}
	if _, err := harness.Read(t, client, "1", "quorum"); harness.ReasonOf(err) != "QUORUM_NOT_REACHED" {
		t.Errorf("quorum read with two nodes dead: %v", err)
	}
	if v, err := harness.Read(t, client, "1", "one"); err != nil || v != "v" {
		t.Errorf("read at one with two nodes dead: %q, %v", v, err)
	}
	for _, i := range []int{1, 2} {
		c.Nodes[i].Start()
	}
	harness.Eventually(t, harness.StartTimeout, func() error { return harness.Write(t, client, "k", "back", "all") })
	if v, err := harness.Read(t, client, "k", "all"); err != nil || v != "back" {
		t.Errorf("after the nodes are back: %q, %v", v, err)
	}
}

// Quorum operations do not wait for a paused node.
func TestPausedStorageNode(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, separate(1, patient))
	client := c.Dial()
	c.Nodes[0].Pause()
	var workers sync.WaitGroup
	for w := range 4 {
		workers.Go(func() {
			for i := range 100 {
				key := fmt.Sprintf("p%d-%d", w, i)
				if err := harness.Write(t, client, key, "v", "quorum"); err != nil {
					t.Errorf("write: %v", err)
				}
				if _, err := harness.Read(t, client, key, "quorum"); err != nil {
					t.Errorf("read: %v", err)
				}
			}
		})
	}
	workers.Wait()
	c.Nodes[0].Resume()
	harness.Eventually(t, harness.StartTimeout, func() error { return harness.Write(t, client, "k", "v", "all") })
}

// A coordinator that starts before one of its storage nodes is ready, and founds the cluster when all have responded.
// A coordinator with an empty metadata store then finds the cluster on a majority of the nodes, and fences the first.
func TestStorageNodesOfTheConfiguration(t *testing.T) {
	t.Parallel()
	cluster := harness.NewCluster(t, separate(1, ""))
	nodes := cluster.Nodes
	harness.StartAll(nodes[:2]...)
	c := cluster.Coordinators[0].Start()
	if code, body := harness.HTTPGet(t, "http://"+c.Ops+"/health/ready"); code != 200 {
		t.Errorf("ready: %d %s", code, body)
	}
	stdout, _, code := c.Command("status")
	if code != 1 || !strings.Contains(stdout, "not founded yet") || !strings.Contains(stdout, "storage-3") {
		t.Errorf("status before the founding: exit %d, %s", code, stdout)
	}
	nodes[2].Start()
	client := c.Dial()
	harness.Eventually(t, harness.StartTimeout, func() error {
		if stdout, _, _ := c.Command("status"); !strings.Contains(stdout, "3 storage nodes are up") {
			return errors.New(stdout)
		}
		return nil
	})
	if _, err := client.CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: "default"}); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, harness.StartTimeout, func() error { return harness.Write(t, client, "k", "w", "all") })
	c.Run("upgrade", "finish") // The founding may not have raised the version yet.

	nodes[0].Kill()
	second := cluster.AddCoordinator("coordinator-2")
	second.Config = `metadata "sqlite" {}`
	second.Start()
	if stdout, stderr, _ := second.Command("get", "k"); stdout != "w" {
		t.Errorf("get with an empty store: %q, %s", stdout, stderr)
	}
	second.Run("recover", nodes[1].GRPC)
	if _, stderr, code := second.Command("tenant", "create", "shop"); code != 0 {
		t.Errorf("create a tenant in the recovered store: %s", stderr)
	}
	if _, stderr, _ := c.Command("tenant", "create", "bank"); !strings.Contains(stderr, "METADATA_UNAVAILABLE") {
		t.Errorf("create a tenant in the former store: %s", stderr)
	}
	if stdout, _, _ := c.Command("status"); !strings.Contains(stdout, "does not use its metadata store") {
		t.Errorf("status with the former store: %s", stdout)
	}
}

func TestStorageDataDirectoryBelongsToOneProcess(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	harness.StartStorage(t, "storage-1", dir)
	_, stderr, code := harness.RunCommand(t, nil, "storage", "-id", "storage-1", "-data", dir, "-listen", "127.0.0.1:0")
	if code != 1 || !strings.Contains(stderr, dir) {
		t.Errorf("a second process on the directory: exit %d, %q", code, stderr)
	}
	_, stderr, code = harness.RunCommand(t, nil, "storage", "-id", "storage-2", "-data", dir, "-listen", "127.0.0.1:0")
	if code != 1 || stderr == "" {
		t.Errorf("another node on the directory: exit %d, %q", code, stderr)
	}
}

// A node that lost its disk does not vote under its old ID.
func TestWipedStorageNodeDoesNotVote(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, separate(1, ""))
	client := c.Dial()
	if err := harness.Write(t, client, "k", "v", "all"); err != nil {
		t.Fatal(err)
	}
	old := c.Nodes[0]
	old.Kill()
	old.Dir = t.TempDir()
	old.Start()
	// It answers at the old address, with another data directory. No matter how
	// often the coordinator connects, it must not use the node. Each write waits for
	// the right directory, and the coordinator connects several times meanwhile.
	for range 2 {
		if err := harness.Write(t, client, "k", "w", "all"); err == nil {
			t.Fatal("a wiped node acknowledged a write under its old name")
		}
		if v, err := harness.Read(t, client, "k", "quorum"); err != nil || v == "" {
			t.Fatalf("quorum read with a wiped node: %q, %v", v, err)
		}
	}
}

func TestConfiguredFaultsHaveTheirPlace(t *testing.T) {
	t.Parallel()
	_, stderr, code := harness.RunCommand(t, nil, "-config", "../../../../testdata/config/bad/durations.hcl")
	if code != 1 || !strings.Contains(stderr, "durations.hcl:") {
		t.Errorf("exit %d, %q", code, stderr)
	}
}
