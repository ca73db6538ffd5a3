package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const (
	storageNodes = 3
	tenant       = "bench"
)

// cluster is a system under test. The echo has no storage nodes.
type cluster struct {
	name        string
	coordinator *process
	storage     []*process
	clients     []*remote.Conn
}

// compile builds the coordinator from the current source.
func compile(ctx context.Context, dir string) (string, error) {
	binary := filepath.Join(dir, "coordinator")
	cmd := exec.CommandContext(ctx, "go", "build", "-o", binary, "github.com/pairdb/coordinator")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the coordinator: %w\n%s", err, out)
	}
	return binary, nil
}

// startEcho starts the gRPC server that does nothing. If it fails, the caller closes
// the cluster.
func startEcho(ctx context.Context, dir string, o *options) (*cluster, error) {
	c := &cluster{name: "gRPC echo"}
	self, err := os.Executable()
	if err != nil {
		return c, err
	}
	c.coordinator, err = start(ctx, dir, "echo", func(line string) string {
		address, _ := strings.CutPrefix(strings.TrimSpace(line), "grpc ")
		return address
	}, self, echoCommand, fmt.Sprint(o.load.Sizes.Max))
	if err != nil {
		return c, err
	}
	return c, c.dial(o.connections)
}

// startCluster starts a coordinator and three storage nodes, and makes a tenant.
// If it fails, the caller closes the cluster.
func startCluster(ctx context.Context, b build, o *options) (*cluster, error) {
	c := &cluster{name: b.name}
	dir, err := os.MkdirTemp(o.dir, "cluster-")
	if err != nil {
		return c, err
	}
	config := filepath.Join(dir, "coordinator.hcl")
	if err := writeConfig(config, dir, b); err != nil {
		return c, err
	}
	if c.coordinator, err = start(ctx, dir, "coordinator", servingAddress, b.path, "-config", config); err != nil {
		return c, err
	}
	for i := range storageNodes {
		id := fmt.Sprintf("storage-%d", i+1)
		node, err := start(ctx, dir, id, servingAddress, b.path, "storage", "-id", id, "-data", filepath.Join(dir, id),
			"-listen", "127.0.0.1:0", "-join", c.coordinator.address, fmt.Sprintf("-sync=%t", o.sync))
		if err != nil {
			return c, err
		}
		c.storage = append(c.storage, node)
	}
	if err := c.dial(o.connections); err != nil {
		return c, err
	}
	return c, c.createTenant(ctx)
}

// writeConfig writes the configuration of a coordinator that keeps its data below dir.
func writeConfig(file, dir string, b build) error {
	store := "badger"
	if b.clusterStore {
		store = "cluster"
	}
	text := fmt.Sprintf(`
node_id  = "bench"
data_dir = %q
server { listen = "127.0.0.1:0" }
metrics { listen = "127.0.0.1:0" }
metadata "sqlite" {}
idempotency %q {}
`, filepath.Join(dir, "coordinator"), store)
	return os.WriteFile(file, []byte(text), 0o600)
}

// servingAddress finds the gRPC address in the log line of a process that serves.
func servingAddress(line string) string {
	var entry struct {
		Message string `json:"@message"`
		GRPC    string `json:"grpc"`
	}
	if json.Unmarshal([]byte(line), &entry) != nil || entry.Message != "serving" {
		return ""
	}
	return entry.GRPC
}

func (c *cluster) dial(connections int) error {
	// The attempts outlast a write stall of the storage nodes while they are filled.
	endpoint := &remote.Endpoint{
		Addr: c.coordinator.address, Timeout: time.Minute, Attempts: 100, Version: "bench", Warnings: os.Stderr,
	}
	for range connections {
		conn, err := endpoint.Dial()
		if err != nil {
			return fmt.Errorf("dial %s: %w", c.name, err)
		}
		c.clients = append(c.clients, conn)
	}
	return nil
}

// createTenant waits until all storage nodes have joined, and creates the tenant.
func (c *cluster) createTenant(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		members, err := c.clients[0].ListStorageNodes(ctx, &pb.ListStorageNodesRequest{})
		if err != nil {
			return fmt.Errorf("list storage nodes: %w", err)
		}
		if len(members.Nodes) == storageNodes {
			break
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%d of %d storage nodes joined: %w", len(members.Nodes), storageNodes, ctx.Err())
		case <-time.After(20 * time.Millisecond):
		}
	}
	_, err := c.clients[0].CreateTenant(ctx, &pb.CreateTenantRequest{TenantId: tenant, ReplicationFactor: storageNodes})
	if err != nil {
		return fmt.Errorf("create tenant: %w", err)
	}
	return nil
}

// cpuTime returns the CPU time that the servers have used so far.
func (c *cluster) cpuTime() (all, storage time.Duration, err error) {
	for _, p := range c.storage {
		used, err := p.cpuTime()
		if err != nil {
			return 0, 0, err
		}
		storage += used
	}
	coordinator, err := c.coordinator.cpuTime()
	return coordinator + storage, storage, err
}

// peakStorageMemory returns the largest memory of any storage node so far, in bytes.
func (c *cluster) peakStorageMemory() (int64, error) {
	var most int64
	for _, p := range c.storage {
		peak, err := p.peakMemory()
		if err != nil {
			return 0, err
		}
		most = max(most, peak)
	}
	return most, nil
}

// close kills the processes. Their files are removed with the directory of the run.
func (c *cluster) close() {
	for _, conn := range c.clients {
		_ = conn.Close() // it fails only if it was closed before
	}
	for _, p := range append(c.storage, c.coordinator) {
		if p != nil {
			p.kill()
		}
	}
}
