//go:build ci || soak

package commands

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const revocable = `
storage { embedded = 3 }
http { listen = "127.0.0.1:0" }
redis { listen = "127.0.0.1:0" }
auth {
  jwt {
    key "dev" {
      algorithm = "EdDSA"
      file      = %q
    }
    subject "app" { grants = ["shop:read:"] }
  }
}`

func TestRevocation(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	address := harness.FreeAddress(t)
	as := func(token certs.Token) harness.Endpoint {
		token.TTL = time.Hour
		text, _, err := certs.Sign(dir, token)
		must.Succeed(t, err)
		return harness.Endpoint{T: t, GRPC: address, Token: text}
	}
	admin := as(certs.Token{Tenants: []string{"*"}, Roles: []string{"admin"}})
	settings := fmt.Sprintf(revocable, filepath.Join(dir, "token.pem"))
	p := harness.StartConfiguredAt(t, "c1", dir, address, settings)
	admin.Run("tenant", "create", "shop")
	admin.Run("tenant", "create", "default")
	admin.Run("lease", "acquire", "-tenant", "shop", "held", "-ttl", "1h")
	admin.Expect(2, "exactly one", "revoke")
	admin.Expect(1, "only by their subject", "revoke", "-tenant", "*")
	app := certs.Token{Subject: "app", Tenants: []string{"shop", "default"}}
	const warning = `warning: the block subject "app"`

	for _, c := range []struct {
		flag, name string
		elsewhere  int // elsewhere is the exit code of a write to the token's other tenant.
	}{{"-subject", "app", 1}, {"-tenant", "shop", 0}} {
		old := as(app)
		expectEnded := openConnections(p, old)
		admin.Expect(0, warning, "revoke", c.flag, c.name)
		as(app).Run("put", "-tenant", "shop", "k", "v")
		expectEnded()
		old.Expect(c.elsewhere, "", "put", "k", "v")
		admin.Expect(0, c.name, "revoke", "-list")
	}

	former := as(certs.Token{Subject: "app"})
	former.Run("get", "-tenant", "shop", "k")
	admin.Expect(0, warning, "tenant", "delete", "-yes", "shop")
	later := as(app)
	admin.Run("tenant", "create", "shop")
	harness.Eventually(t, harness.StartTimeout, p.Logged(`"target":"subject:app"`))
	p.Kill()
	harness.StartConfiguredAt(t, "c1", dir, address, settings)
	former.Expect(1, "revoked", "get", "-tenant", "shop", "k")
	later.Run("put", "-tenant", "shop", "k", "v")
}

// openConnections opens one connection of each kind to the tenant shop. The result checks that they have lost it.
func openConnections(p *harness.Process, e harness.Endpoint) (expectEnded func()) {
	t := e.T
	api := e.Dial()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Second) // The wait for the lease would last longer.
	t.Cleanup(cancel)

	acquired := make(chan error, 1)
	go func() {
		_, err := api.AcquireLease(ctx, &pb.AcquireLeaseRequest{TenantId: "shop", Name: "held", WaitMs: 60_000})
		acquired <- err
	}()
	harness.Eventually(t, harness.StartTimeout, func() error {
		if harness.Metric(t, p, "coordinator_lease_waiters") == 0 {
			return errors.New("nobody waits for the lease")
		}
		return nil
	})

	watch, err := api.WatchKeys(ctx, &pb.WatchKeysRequest{TenantId: "shop", Prefix: "idle"})
	must.Succeed(t, err)
	_, err = watch.Recv()
	must.Succeed(t, err)

	request, err := http.NewRequestWithContext(ctx, "GET", "http://"+p.HTTP+"/v1/tenants/shop/watch?prefix=idle", nil)
	must.Succeed(t, err)
	request.Header.Set("Authorization", "Bearer "+e.Token)
	events, err := http.DefaultClient.Do(request)
	must.Succeed(t, err)

	redis, err := net.Dial("tcp", p.Redis)
	must.Succeed(t, err)
	context.AfterFunc(ctx, func() { redis.Close() })
	ask := func(command string) string {
		fmt.Fprint(redis, command, "\r\n")
		line, _ := bufio.NewReader(redis).ReadString('\n')
		return line
	}
	if got := ask("AUTH shop " + e.Token); got != "+OK\r\n" || events.StatusCode != http.StatusOK {
		t.Fatal(got, events.Status)
	}

	pipeline, err := api.Pipeline(ctx)
	must.Succeed(t, err)
	read := func() (*pb.PipelineResponse, error) {
		op := &pb.PipelineOperation{Id: 1, Kind: pb.PipelineOperation_KIND_READ, TenantId: "shop", Key: "k"}
		_ = pipeline.Send(&pb.PipelineRequest{Operations: []*pb.PipelineOperation{op}}) // Recv reports the failure.
		return pipeline.Recv()
	}
	_, err = read()
	must.Succeed(t, err)

	return func() {
		if err := <-acquired; harness.ReasonOf(err) != "UNAUTHENTICATED" {
			t.Errorf("wait for a lease: %v", err)
		}
		var ended error
		for ended == nil {
			_, ended = watch.Recv()
		}
		if harness.ReasonOf(ended) != "UNAUTHENTICATED" {
			t.Errorf("watch: %v", ended)
		}
		defer events.Body.Close()
		if _, err := io.ReadAll(events.Body); err != nil {
			t.Errorf("server-sent events: %v", err)
		}
		if got := ask("DBSIZE"); !strings.HasPrefix(got, "-NOAUTH") {
			t.Errorf("Redis: %s", got)
		}
		first, _ := read() // Only a token with further tenants gets a response.
		_, err := read()
		if (first != nil && !strings.Contains(first.String(), "revoked")) || !errors.Is(err, io.EOF) {
			t.Errorf("pipeline: %v, and then %v", first, err)
		}
	}
}
