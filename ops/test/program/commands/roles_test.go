//go:build ci || soak

package commands

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// The role storage is enough for the whole life of a node, and tenants learn nothing about nodes.
func TestRoles(t *testing.T) {
	t.Parallel()
	cluster := harness.NewCluster(t, harness.Shape{Coordinators: 1, Join: true, Embedded: true, NoTLS: true})
	cluster.Token = "" // Each call brings its own.
	c := cluster.Coordinators[0].Start()
	token := func(name string, args ...string) string {
		sign := []string{"token", "-authority", cluster.Path("authority"), "-subject", name}
		stdout, stderr, code := harness.RunCommand(t, nil, append(sign, args...)...)
		if code != 0 {
			t.Fatal(stderr)
		}
		must.Succeed(t, os.WriteFile(cluster.Path(name), []byte(stdout), 0o600))
		return cluster.Path(name)
	}
	admin := token("admin", "-role", "admin", "-tenant", "*")
	shop := token("shop", "-tenant", "shop")
	storage := token("storage", "-role", "storage")
	first := token("first", "-role", "storage", "-node", "storage-1")
	run := func(token string, want int, contains string, args ...string) string {
		t.Helper()
		out, stderr, code := c.Command(append(args, "-token-file", token)...)
		if code != want || !strings.Contains(out+stderr, contains) {
			t.Errorf("%v: exit %d, want %d with %q:\n%s%s", args, code, want, contains, out, stderr)
		}
		return out + stderr
	}
	join := func(id, data, token string) *harness.Member {
		t.Helper()
		p := cluster.AddNode(id)
		p.Dir = data
		p.Flags = []string{"-sync=true", "-token-file", token}
		p.Start()
		harness.Eventually(t, harness.StartTimeout, p.Logged(`"joined"`))
		return p
	}
	nodes := []*harness.Member{
		join("storage-1", t.TempDir(), first), join("storage-2", t.TempDir(), storage),
		join("storage-3", t.TempDir(), storage),
	}
	run(admin, 0, "created", "tenant", "create", "shop")
	run(shop, 0, "", "put", "k", "v", "-tenant", "shop")

	cart := token("cart", "-tenant", "shop", "-write", "a,b ", "-write", "c:", "-read", "")
	backup := token("backup", "-role", "backup")
	monitor := token("monitor", "-role", "monitor")
	saved := t.TempDir() + "/"
	run(cart, 0, "v", "get", "k", "-tenant", "shop")
	run(cart, 0, "", "put", "a,b 1", "v", "-tenant", "shop")
	run(cart, 0, "", "put", "c:1", "v", "-tenant", "shop")
	run(cart, 1, "no grant", "put", "a,b", "v", "-tenant", "shop")
	run(shop, 0, "", "tenant", "limits", "shop")
	run(backup, 0, "", "backup", "-out", saved)
	run(monitor, 1, "lacks the role admin or backup", "backup", "-out", saved)
	run(monitor, 0, "storage-1", "status")
	run(monitor, 0, "", "node", "scale-down", "-check", "storage", "4")
	for _, args := range [][]string{
		{"-tenant", "shop", "-role", "admin", "-read", "a"}, {"-role", "monitor", "-read", "a"},
		{"-tenant", "shop:write", "-read", "a"}, {"-tenant", "shop", "-write", "\x01"},
	} {
		made, _, code := harness.RunCommand(t, nil, append([]string{"token", "-dev", saved}, args...)...)
		if code != 2 {
			t.Errorf("token %q: exit %d, want 2: %s", args, code, made)
		}
	}

	// Through the link, storage-2 responds at another address, as an impostor with its UUID would.
	link := harness.StartLink(t)
	link.LeadTo(nodes[1].GRPC)
	run(storage, 1, "while it responds", "node", "add", "storage-2", link.Address)
	run(storage, 1, "accept_data_loss", "node", "add", "storage-2", nodes[1].GRPC, "-accept-data-loss")
	run(first, 1, "does not name this storage node", "node", "add", "storage-2", nodes[1].GRPC)
	run(admin, 0, link.Address, "node", "add", "storage-2", link.Address)

	// A node may restart at another address, and with an empty disk.
	nodes[0].Kill()
	nodes[0] = join("storage-1", nodes[0].Dir, first)
	nodes[2].Kill()
	nodes[2] = join("storage-3", t.TempDir(), storage)

	run(shop, 1, "lacks the role admin", "node", "list")
	run(shop, 1, "lacks the role admin", "explain", "k", "-tenant", "shop")
	run(shop, 1, "a trace needs", "get", "k", "-tenant", "shop", "-trace")
	run(admin, 0, "storage-", "get", "k", "-tenant", "shop", "-trace")
	text, err := os.ReadFile(shop)
	must.Succeed(t, err)
	pipeline, err := c.Dial().Pipeline(metadata.AppendToOutgoingContext(t.Context(),
		"authorization", "Bearer "+strings.TrimSpace(string(text))))
	must.Succeed(t, err)
	must.Succeed(t, pipeline.Send(&pb.PipelineRequest{
		Operations: []*pb.PipelineOperation{
			{Id: 1, Kind: pb.PipelineOperation_KIND_READ, TenantId: "shop", Key: "k", Trace: true},
		},
	}))
	got, err := pipeline.Recv()
	if err != nil || !strings.Contains(fmt.Sprint(got), "FORBIDDEN") || strings.Contains(fmt.Sprint(got), "storage-") {
		t.Errorf("a trace in a pipeline: %v, %v", got, err)
	}

	nodes[0].Kill()
	nodes[1].Kill()
	run(admin, 1, "storage-2", "get", "k", "-tenant", "shop")
	for _, args := range [][]string{{"get", "k"}, {"put", "k", "w"}, {"incr", "n"}} {
		said := run(shop, 1, "of 2 required replicas", append(args, "-tenant", "shop")...)
		if strings.Contains(said, "storage-") || strings.Contains(said, "127.0.0.1") {
			t.Errorf("%v names a storage node: %s", args, said)
		}
	}
}
