//go:build ci || soak

package commands

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

const twoProviders = `
storage { embedded = 3 }
http { listen = %q }
redis { listen = %q }
audit { file = %q }
auth {
%s%s
}`

func TestTwoIdentityProvidersOfWhichOneIsLate(t *testing.T) {
	t.Parallel()
	staff := harness.StartProvider(t)
	late := harness.StartProvider(t)
	late.Down.Store(true)
	httpAddress := harness.FreeAddress(t)
	redisAddress := harness.FreeAddress(t)
	audit := filepath.Join(t.TempDir(), "audit")
	p := harness.StartConfigured(t, "c1", t.TempDir(), fmt.Sprintf(twoProviders, httpAddress, redisAddress, audit,
		staff.Block(`roles_claim = "groups"`+"\n"+`tenant_claim = "teams"`),
		late.Block(`subject "kim" { grants = ["default:write:"] }`)))

	as := func(token string) harness.Endpoint { return harness.Endpoint{T: t, GRPC: p.GRPC, Token: token} }
	admin := as(staff.Sign("kim", map[string]any{"groups": "admin", "teams": "default"}))
	app := as(late.Sign("kim", map[string]any{"groups": "admin", "roles": "admin"}))
	admin.Await("created", "tenant", "create", "default")
	admin.Run("tenant", "set", "default", "-audit=true")

	// Every port answers with a temporary error.
	reason, outcome := harness.InfoOf(harness.Write(t, app.Dial(), "k", "v", "quorum"))
	if reason != "STARTING" || outcome != "not_applied" {
		t.Errorf("gRPC: %s, %s", reason, outcome)
	}
	key := "http://" + httpAddress + "/v1/tenants/default/keys/k"
	expectUnavailable(t, app.Token, http.MethodGet, key, "", "STARTING")
	expectUnavailable(t, app.Token, http.MethodPut, key, "v", "not_applied")
	expectUnavailable(t, app.Token, http.MethodPost, "http://"+p.Ops+"/console/key", "{}", "identity provider")
	expectRedisReplies(t, redisAddress, [][2]string{
		{"HELLO 3 AUTH default " + app.Token, "-LOADING"},
		{"AUTH " + app.Token, "-LOADING"},
		{"SET k v", "-LOADING"},
		{"AUTH " + admin.Token, "+OK"},
		{"AUTH " + app.Token, "-ERR STARTING"},
	})
	if n := harness.Metric(t, p, "coordinator_jwks_missing"); n != 1 {
		t.Errorf("%v key sets are missing, want 1", n)
	}

	late.Down.Store(false)
	app.Await("", "put", "k", "v")
	app.Expect(1, "forbidden", "tenant", "create", "other")
	harness.Eventually(t, time.Minute, func() error {
		issuers := issuersByEntry(t, audit)
		if issuers["CreateTenant ok"] != staff.Issuer || issuers["CreateTenant FORBIDDEN"] != late.Issuer ||
			issuers["WriteKeyValue ok"] != late.Issuer {
			return fmt.Errorf("the audit log has %v", issuers)
		}
		return nil
	})
}

func TestClientOutwaitsAMissingKeySet(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Shape{Embedded: true, Idempotency: "cluster"}).Apart()
	late := harness.StartProvider(t)
	late.Down.Store(true)
	m := c.AddCombined("n1")
	m.Issuers = late.Block(`subject "app" { grants = ["default:write:"] }`)
	m.Start()
	m.Await("created", "tenant", "create", "-rf", "1", "default")

	app := m.Via(m.GRPC)
	app.Token = late.Sign("app", nil)
	db := app.Client(client.Options{Timeout: time.Minute})
	written := make(chan error, 1)
	go func() {
		_, err := db.Write(t.Context(), client.WriteRequest{Tenant: "default", Key: "k"})
		written <- err
	}()
	harness.Eventually(t, time.Minute, func() error {
		if _, page := harness.HTTPGet(t, "http://"+m.Ops+"/metrics"); !strings.Contains(page, `reason="STARTING"`) {
			return fmt.Errorf("%s has refused no request", m.ID)
		}
		return nil
	})
	late.Down.Store(false)
	must.Succeed(t, <-written)
}

func expectUnavailable(t *testing.T, token, method, url, body, want string) {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	must.Succeed(t, err)
	request.Header.Set("Authorization", "Bearer "+token)
	response, err := http.DefaultClient.Do(request)
	must.Succeed(t, err)
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	must.Succeed(t, err)
	if response.StatusCode != http.StatusServiceUnavailable || !strings.Contains(string(text), want) {
		t.Errorf("%s %s: %s: %s", method, url, response.Status, text)
	}
}

// expectRedisReplies sends commands on one connection. Each comes with the beginning of its reply.
func expectRedisReplies(t *testing.T, address string, steps [][2]string) {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	must.Succeed(t, err)
	defer conn.Close()

	replies := bufio.NewReader(conn)
	for i, step := range steps {
		fmt.Fprintf(conn, "%s\r\n", step[0])
		if reply, err := replies.ReadString('\n'); !strings.HasPrefix(reply, step[1]) {
			t.Errorf("Redis command %d: got %q, %v; want %s", i, reply, err, step[1])
		}
	}
}

// issuersByEntry returns the issuers in an audit log, by operation and outcome.
func issuersByEntry(t *testing.T, file string) map[string]string {
	text, err := os.ReadFile(file)
	must.Succeed(t, err)
	issuers := map[string]string{}
	for line := range strings.Lines(string(text)) {
		var e struct{ Operation, Outcome, Issuer string }
		if json.Unmarshal([]byte(line), &e) == nil { // The last line may be incomplete.
			issuers[e.Operation+" "+e.Outcome] = e.Issuer
		}
	}
	return issuers
}
