package harness

import (
	"fmt"
	"testing"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Cluster is a coordinator and storage nodes, each in its own process.
type Cluster struct {
	*Process // the coordinator
	Storage  []*Process
}

// StartCluster starts a coordinator and three storage nodes, and creates the tenant "default".
func StartCluster(t *testing.T, extra string, storage ...string) *Cluster {
	t.Helper()
	c := &Cluster{Process: StartConfigured(t, "coordinator-1", t.TempDir(), extra)}
	for i := range 3 {
		c.Storage = append(c.Storage, StartStorage(t, fmt.Sprintf("storage-%d", i+1), t.TempDir(), append([]string{"-join", c.GRPC, "-sync=false"}, storage...)...))
	}
	client := c.Dial()
	Eventually(t, StartTimeout, func() error {
		resp, err := client.ListStorageNodes(t.Context(), &pb.ListStorageNodesRequest{})
		if err == nil && len(resp.GetNodes()) != 3 {
			err = fmt.Errorf("%d nodes have joined", len(resp.GetNodes()))
		}
		return err
	})
	if _, err := client.CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: "default"}); err != nil {
		t.Fatal(err)
	}
	Eventually(t, StartTimeout, func() error { return Write(t, client, "warm", "up", "all") })
	return c
}

// Restart starts storage node i again, at the same address and with its data.
func (c *Cluster) Restart(i int, args ...string) {
	c.T.Helper()
	old := c.Storage[i]
	c.Storage[i] = Start(c.T, ServingLine, append([]string{"storage", "-id", fmt.Sprintf("storage-%d", i+1),
		"-data", old.Dir, "-listen", old.GRPC, "-sync=false"}, args...)...)
	c.Storage[i].Dir = old.Dir
}
