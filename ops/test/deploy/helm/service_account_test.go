package helm

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

const publishKeys = `
metadata: {name: keys}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:service-account-issuer-discovery"}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: "system:unauthenticated"}]`

const trustKubernetes = `
storage { embedded = 3 }
auth {
  jwt {
    issuer       = "%[1]s"
    audience     = "pairdb"
    jwks_url     = "%[1]s/openid/v1/jwks"
    jwks_ca_file = %[2]q
    subject "system:serviceaccount:shop:operator" { roles = ["admin"] }
    subject "system:serviceaccount:shop:backend" { grants = ["shop:write:carts/"] }
  }
}`

func TestTokensOfServiceAccounts(t *testing.T) {
	t.Parallel()
	c := startAPIServer(t)
	c.create(t, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", publishKeys)
	c.create(t, "/api/v1/namespaces", "metadata: {name: shop}")
	const accounts = "/api/v1/namespaces/shop/serviceaccounts"
	for _, name := range []string{"operator", "backend", "stranger"} {
		c.create(t, accounts, "metadata: {name: "+name+"}")
	}
	dir := t.TempDir()
	address := harness.FreeAddress(t)
	settings := fmt.Sprintf(trustKubernetes, c.url, c.cert("ca"))
	as := func(account, audience string) harness.Endpoint {
		var issued struct{ Status struct{ Token string } }
		must.Succeed(t, c.call(http.MethodPost, accounts+"/"+account+"/token",
			"spec: {audiences: ["+audience+"]}", &issued))
		return harness.Endpoint{T: t, GRPC: address, Token: issued.Status.Token}
	}
	p := harness.StartConfiguredAt(t, "c1", dir, address, settings)
	put := []string{"put", "-tenant", "shop", "carts/1", "apples"}
	as("operator", "pairdb").Await("created", "tenant", "create", "shop")
	old := as("backend", "pairdb")
	old.Run(put...)
	as("stranger", "pairdb").Expect(1, "forbidden", put...)
	as("backend", "another").Expect(1, "audience", put...)

	// The issuer is down, also while the coordinator starts.
	c.apiServer.Kill()
	p.Kill()
	p = harness.StartConfiguredAt(t, "c1", dir, address, settings)
	eventually(t, p.Logged("jwks_url has no usable key set"))
	old.Run(put...)
	if harness.Metric(t, p, "coordinator_jwks_failures") == 0 {
		t.Error("the metrics do not show the outage")
	}

	// It returns with a new key, and without the old one.
	next := harness.MakeCerts(t)
	args := slices.DeleteFunc(slices.Clone(c.apiServer.Cmd.Args[1:]), func(flag string) bool {
		return strings.HasPrefix(flag, "--service-account-key-file")
	})
	start(t, "kube-apiserver", append(args, "--service-account-key-file="+next("server"),
		"--service-account-signing-key-file="+next("server-key"))...)
	c.await(t, "/readyz")
	as("backend", "pairdb").Await("", put...)
	old.Expect(1, "signature", put...)
}
