package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// cluster is a coordinator and storage nodes, each in its own process.
type cluster struct {
	*process // the coordinator
	storage  []*process
}

func startCluster(t *testing.T, extra string, storage ...string) *cluster {
	t.Helper()
	c := &cluster{process: startConfigured(t, "coordinator-1", t.TempDir(), extra)}
	for i := range 3 {
		c.storage = append(c.storage, startStorage(t, fmt.Sprintf("storage-%d", i+1), t.TempDir(), append([]string{"-join", c.grpc, "-sync=false"}, storage...)...))
	}
	client := c.dial()
	eventually(t, startTimeout, func() error {
		resp, err := client.ListStorageNodes(t.Context(), &pb.ListStorageNodesRequest{})
		if err == nil && len(resp.GetNodes()) != 3 {
			err = fmt.Errorf("%d nodes have joined", len(resp.GetNodes()))
		}
		return err
	})
	if _, err := client.CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: "default"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, startTimeout, func() error { return write(t, client, "warm", "up", "all") })
	return c
}

// restart starts storage node i again, at the same address and with its data.
func (c *cluster) restart(i int, args ...string) {
	c.t.Helper()
	old := c.storage[i]
	c.storage[i] = start(c.t, servingLine, append([]string{"storage", "-id", fmt.Sprintf("storage-%d", i+1),
		"-data", old.dir, "-listen", old.grpc, "-sync=false"}, args...)...)
	c.storage[i].dir = old.dir
}

func write(t *testing.T, client pb.CoordinatorServiceClient, key, value, level string) error {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	_, err := client.WriteKeyValue(ctx, &pb.WriteKeyValueRequest{TenantId: "default", Key: key, Value: []byte(value), Consistency: level})
	return err
}

func read(t *testing.T, client pb.CoordinatorServiceClient, key, level string) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	resp, err := client.ReadKeyValue(ctx, &pb.ReadKeyValueRequest{TenantId: "default", Key: key, Consistency: level})
	return string(resp.GetValue()), err
}

// patient makes coordinators wait longer for replicas than clients wait for an
// answer. So a request that waits for a replica that does not answer fails.
const patient = "consistency {\n write_timeout = \"1m\"\n read_timeout = \"1m\"\n}"

func TestStorageNodesDie(t *testing.T) {
	c := startCluster(t, patient)
	client := c.dial()
	c.storage[1].kill()
	for i := range 20 {
		if err := write(t, client, fmt.Sprint(i), "v", "quorum"); err != nil {
			t.Errorf("quorum write with one node dead: %v", err)
		}
		if _, err := read(t, client, fmt.Sprint(i), "quorum"); err != nil {
			t.Errorf("quorum read with one node dead: %v", err)
		}
	}
	if _, err := read(t, client, "absent", "quorum"); reasonOf(err) != "KEY_NOT_FOUND" || status.Convert(err).Message() != "key not found" {
		t.Errorf("absent key with one node dead: %v", err)
	}
	err := write(t, client, "k", "v", "all")
	if reason, outcome := infoOf(err); reason != "QUORUM_NOT_REACHED" || outcome != "not_applied" || !strings.Contains(err.Error(), "storage-2") {
		t.Errorf("write at all with storage-2 dead: %v, outcome %q", err, outcome)
	}
	c.storage[2].kill()
	err = write(t, client, "k", "v", "quorum")
	if reason, _ := infoOf(err); reason != "QUORUM_NOT_REACHED" || status.Code(err) != codes.Unavailable ||
		!strings.Contains(err.Error(), "storage-2") || !strings.Contains(err.Error(), "storage-3") {
		t.Errorf("quorum write with two nodes dead: %v", err)
	}
	if _, err := read(t, client, "1", "quorum"); reasonOf(err) != "QUORUM_NOT_REACHED" {
		t.Errorf("quorum read with two nodes dead: %v", err)
	}
	if v, err := read(t, client, "1", "one"); err != nil || v != "v" {
		t.Errorf("read at one with two nodes dead: %q, %v", v, err)
	}
	for _, i := range []int{1, 2} {
		c.restart(i)
	}
	eventually(t, 3*time.Second, func() error { return write(t, client, "k", "back", "all") })
	if v, err := read(t, client, "k", "all"); err != nil || v != "back" {
		t.Errorf("after the nodes are back: %q, %v", v, err)
	}
}

// Quorum operations do not wait for a paused node.
func TestPausedStorageNode(t *testing.T) {
	c := startCluster(t, patient)
	client := c.dial()
	c.storage[0].cmd.Process.Signal(syscall.SIGSTOP)
	var workers sync.WaitGroup
	for w := range 4 {
		workers.Go(func() {
			for i := range 100 {
				key := fmt.Sprintf("p%d-%d", w, i)
				if err := write(t, client, key, "v", "quorum"); err != nil {
					t.Errorf("write: %v", err)
				}
				if _, err := read(t, client, key, "quorum"); err != nil {
					t.Errorf("read: %v", err)
				}
			}
		})
	}
	workers.Wait()
	c.storage[0].cmd.Process.Signal(syscall.SIGCONT)
	eventually(t, startTimeout, func() error { return write(t, client, "k", "v", "all") })
}

// A coordinator that starts before its storage nodes is ready, serves requests that it
// can serve, and uses the nodes when they are available.
func TestStorageNodesOfTheConfiguration(t *testing.T) {
	nodes := []*process{}
	extra := ""
	for i := range 3 {
		id := fmt.Sprintf("storage-%d", i+1)
		p := startStorage(t, id, t.TempDir(), "-sync=false")
		nodes = append(nodes, p)
		extra += fmt.Sprintf("storage_node %q { address = %q }\n", id, p.grpc)
	}
	nodes[2].kill()
	c := startConfigured(t, "coordinator-1", t.TempDir(), extra)
	if code, body := httpGet(t, "http://"+c.ops+"/health/ready"); code != 200 {
		t.Errorf("ready: %d %s", code, body)
	}
	client := c.dial()
	if _, err := client.CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: "default"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, 3*time.Second, func() error { return write(t, client, "k", "v", "quorum") })
	start(t, servingLine, "storage", "-id", "storage-3", "-data", nodes[2].dir, "-listen", nodes[2].grpc, "-sync=false")
	eventually(t, 3*time.Second, func() error { return write(t, client, "k", "w", "all") })
}

func TestStorageDataDirectoryBelongsToOneProcess(t *testing.T) {
	dir := t.TempDir()
	startStorage(t, "storage-1", dir)
	_, stderr, code := runCommand(t, nil, "storage", "-id", "storage-1", "-data", dir, "-listen", "127.0.0.1:0")
	if code != 1 || !strings.Contains(stderr, dir) {
		t.Errorf("a second process on the directory: exit %d, %q", code, stderr)
	}
	_, stderr, code = runCommand(t, nil, "storage", "-id", "storage-2", "-data", dir, "-listen", "127.0.0.1:0")
	if code != 1 || stderr == "" {
		t.Errorf("another node on the directory: exit %d, %q", code, stderr)
	}
}

// A node that lost its disk does not vote under its old ID.
func TestWipedStorageNodeDoesNotVote(t *testing.T) {
	c := startCluster(t, "")
	client := c.dial()
	if err := write(t, client, "k", "v", "all"); err != nil {
		t.Fatal(err)
	}
	old := c.storage[0]
	old.kill()
	start(t, servingLine, "storage", "-id", "storage-1", "-data", t.TempDir(), "-listen", old.grpc, "-sync=false")
	// It answers at the old address, with another data directory. No matter how
	// often the coordinator connects, it must not use the node. Each write waits for
	// the right directory, and the coordinator connects several times meanwhile.
	for range 2 {
		if err := write(t, client, "k", "w", "all"); err == nil {
			t.Fatal("a wiped node acknowledged a write under its old name")
		}
		if v, err := read(t, client, "k", "quorum"); err != nil || v == "" {
			t.Fatalf("quorum read with a wiped node: %q, %v", v, err)
		}
	}
}

func TestConfiguredFaultsHaveTheirPlace(t *testing.T) {
	_, stderr, code := runCommand(t, nil, "-config", "../../../testdata/config/bad/durations.hcl")
	if code != 1 || !strings.Contains(stderr, "durations.hcl:") {
		t.Errorf("exit %d, %q", code, stderr)
	}
}
