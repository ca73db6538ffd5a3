//go:build ci || soak

package scenarios

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const secret = "0123456789abcdef0123456789abcdef"

// cluster is two coordinators and three storage nodes, each in its own process. A process keeps its addresses when
// restarted.
type cluster struct {
	t            *testing.T
	ca           string
	configs      [2]string
	coordinators [2]*harness.Process
	nodes        [3]*harness.Process
	// observer reaches all tenants, and no fault of a link affects it.
	observer *client.Client
	admin    pb.CoordinatorServiceClient
}

func startCluster(t *testing.T) *cluster {
	database, certs, key := postgrestest.Start(t).Database(t), harness.MakeCerts(t), filepath.Join(t.TempDir(), "key")
	must(t, os.WriteFile(key, []byte(secret), 0o600))
	c := &cluster{t: t, ca: certs("ca")}
	shared := fmt.Sprintf(`
metrics { listen = "127.0.0.1:0" }
metadata "postgres" {
  url             = %q
  min_connections = 0
}
idempotency "cluster" {}
auth {
  jwt {
    leeway = "0s"
    key "k" {
      algorithm = "HS256"
      file      = %q
    }
  }
}
`, database, key)
	for i := range c.nodes {
		c.nodes[i] = harness.StartStorage(t, nodeID(i), t.TempDir(), "-sync=false")
		shared += fmt.Sprintf("storage_node %q { address = %q }\n", nodeID(i), c.nodes[i].GRPC)
	}
	for i := range c.coordinators {
		c.configs[i] = fmt.Sprintf("node_id = \"coordinator-%d\"\ndata_dir = %q\n%s", i+1, t.TempDir(), shared)
		for _, block := range []string{"server", "http"} {
			c.configs[i] += fmt.Sprintf("%s {\n listen = %q\n tls {\n cert_file = %q\n key_file = %q\n }\n}\n",
				block, harness.FreeAddress(t), certs("server"), certs("server-key"))
		}
		c.startCoordinator(i)
	}
	var err error
	c.observer, err = client.Dial(c.coordinators[0].GRPC+","+c.coordinators[1].GRPC, client.Options{
		CA: c.ca, Timeout: timeout, IdempotentWrites: true,
		Token: sign(jwt.MapClaims{"tenant_id": "*", "roles": "admin"}, time.Now().Add(24*time.Hour)),
	})
	must(t, err)
	t.Cleanup(func() { c.observer.Close() })
	c.admin = pb.NewCoordinatorServiceClient(c.observer.Conn())
	return c
}

func nodeID(i int) string { return fmt.Sprint("storage-", i+1) }

func (c *cluster) startCoordinator(i int) {
	c.coordinators[i] = harness.StartFromText(c.t, c.configs[i])
}

// startNode starts a stopped node again, and waits until both coordinators reach the node.
func (c *cluster) startNode(i int) {
	old := c.nodes[i]
	c.nodes[i] = harness.StartStorage(c.t, nodeID(i), old.Dir, "-sync=false", "-listen", old.GRPC)
	harness.Eventually(c.t, timeout, func() error {
		if up := c.metric(c.t, "coordinator_replica_up", nodeID(i)); up != len(c.coordinators) {
			return fmt.Errorf("%d coordinators reach %s", up, nodeID(i))
		}
		return nil
	})
}

// metric returns the sum, over both coordinators, of the series that have a label with the given value.
func (c *cluster) metric(t *testing.T, name, label string) (sum int) {
	t.Helper()
	for _, p := range c.coordinators {
		_, page := harness.HTTPGet(t, "http://"+p.Ops+"/metrics")
		for line := range strings.Lines(page) {
			if strings.HasPrefix(line, name+"{") && strings.Contains(line, strconv.Quote(label)) {
				value, err := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndex(line, " "):]), 64)
				must(t, err)
				sum += int(value)
			}
		}
	}
	return sum
}

func sign(claims jwt.MapClaims, expiry time.Time) string {
	claims["sub"], claims["exp"] = "scenarios", expiry.Unix()
	token := jwt.NewWithClaims(jwt.SigningMethodHS256, claims)
	token.Header["kid"] = "k"
	text, _ := token.SignedString([]byte(secret)) // HMAC accepts every key.
	return text
}
