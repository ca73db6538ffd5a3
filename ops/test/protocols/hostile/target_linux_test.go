//go:build hostile

package hostile

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// target is a coordinator with the tenants "good" and "bad". Its storage nodes have processes of
// their own, so that their caches do not count as its memory.
type target struct {
	*harness.Process
	cluster   *harness.Cluster
	addresses map[string]string // by protocol
}

func startTarget(t *testing.T) *target {
	// As in a container. Without a limit, garbage may grow to twice the live heap.
	t.Setenv("GOMEMLIMIT", fmt.Sprint(maxHeldBytes))
	config := fmt.Sprintf(`
redis {
  listen      = "127.0.0.1:0"
  max_members = 65536
}
limits { max_held_bytes = %d }`, maxHeldBytes)
	cluster := harness.StartCluster(t, harness.Shape{
		Coordinators: 1, Nodes: 3, Embedded: true, NoTLS: true, HTTP: true,
		Config: config, Server: fmt.Sprint("max_connections = ", maxConnections),
	})
	p := cluster.Coordinators[0].Process
	p.Token = "" // Each request brings the token of its tenant.
	c := &target{p, cluster, map[string]string{"grpc": p.GRPC, "redis": p.Redis, "http": p.HTTP}}
	admin := cluster.Dial()
	ctx := t.Context()
	for _, tenant := range []string{"good", "bad"} {
		_, err := admin.CreateTenant(ctx, &pb.CreateTenantRequest{TenantId: tenant})
		must.Succeed(t, err)
	}
	value := make([]byte, largeBytes)
	rand.Read(value)
	for i := range largeKeys {
		harness.Eventually(t, harness.StartTimeout, func() error {
			_, err := admin.WriteKeyValue(ctx, &pb.WriteKeyValueRequest{
				TenantId: "bad", Key: largeKey(i), Value: value, Consistency: "all",
			})
			return err
		})
	}
	return c
}

func (c *target) token(tenant string, roles ...string) string {
	return c.cluster.Sign(tenant, time.Hour, roles...)
}

// resident returns a size in bytes from the status of the process.
func (c *target) resident(field string) (bytes int) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", c.Cmd.Process.Pid))
	must.Succeed(c.T, err)
	_, rest, _ := strings.Cut(string(status), field+":")
	_, err = fmt.Sscan(rest, &bytes)
	must.Succeed(c.T, err)
	return bytes << 10
}

// customer is the tenant "good".
type customer struct {
	target   *target
	kept     map[string]client // by protocol; connected before the attack
	closers  []func()
	requests int
	slowest  time.Duration
}

func (c *target) newCustomer(t *testing.T) *customer {
	good := &customer{target: c, kept: map[string]client{}}
	for name, p := range protocols {
		kept, end, err := p.connect(c.addresses[name], c.token("good"))
		must.Succeed(t, err)
		good.kept[name] = kept
		good.closers = append(good.closers, end)
		must.Succeed(t, good.use(t.Context(), kept, 1)) // before the time for its token has passed
	}
	good.requests = 0
	good.slowest = 0
	return good
}

func (g *customer) close() {
	for _, end := range g.closers {
		end()
	}
}

// round uses each protocol with the connection that was kept, and with a new one.
func (g *customer) round(ctx context.Context) error {
	for name, p := range protocols {
		if err := g.use(ctx, g.kept[name], 100); err != nil {
			return fmt.Errorf("%s, old connection: %w", name, err)
		}
		fresh, end, err := p.connect(g.target.addresses[name], g.target.token("good"))
		if err == nil {
			err = g.use(ctx, fresh, 300<<10) // large enough to share the links for large values
			end()
		}
		if err != nil {
			return fmt.Errorf("%s, new connection: %w", name, err)
		}
	}
	return nil
}

// patience is how long the tenant "good" waits. The coordinator's own timeouts are shorter.
const patience = time.Minute

// use writes a value of this size, and reads it.
func (g *customer) use(ctx context.Context, c client, size int) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	value := make([]byte, size)
	rand.Read(value)
	began := time.Now()
	if err := c.put(ctx, "k", value); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	written := time.Now()
	found, err := c.get(ctx, "k")
	if err != nil {
		return fmt.Errorf("read: %w", err)
	}
	if !bytes.Equal(found, value) {
		return fmt.Errorf("read %d other bytes than the %d that were written", len(found), size)
	}
	g.requests = g.requests + 2
	g.slowest = max(g.slowest, written.Sub(began), time.Since(written))
	return nil
}
