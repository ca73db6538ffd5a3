//go:build ci || soak

package combined

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

func awaitCommand(p *harness.Member, want string, args ...string) {
	p.T.Helper()
	harness.Eventually(p.T, harness.StartTimeout, func() error {
		if out, said, _ := p.Command(args...); !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			return fmt.Errorf("%q does not print %q:\n%s%s", args, want, out, said)
		}
		return nil
	})
}

func TestStoresRefuseAMember(t *testing.T) {
	t.Parallel()
	const rejected = "password authentication failed"
	c := harness.NewCluster(t, harness.Shape{Idempotency: "redis"})
	dir := t.TempDir()
	machines := c.Nodes
	a := c.Nodes[0]
	login := url.UserPassword(postgrestest.User, postgrestest.Password).String()
	database := fmt.Sprintf("url = %q", strings.Replace(c.Database, login, postgrestest.User, 1))
	address := fmt.Sprintf("address = %q", c.Redis.Addr())
	const password = harness.RedisPassword
	const block = "%s %q {\n %s\n password_file = %q\n}\n"
	config := fmt.Sprintf(block, "metadata", "postgres", database, filepath.Join(dir, "metadata")) +
		fmt.Sprintf(block, "idempotency", "redis", address, filepath.Join(dir, "records"))
	for _, m := range machines {
		m.Config = config
	}
	setPasswords := func(metadata, records string) {
		for name, text := range map[string]string{"metadata": metadata, "records": records} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}

	_, warnings, code := harness.RunCommand(t, nil, "validate", a.Args()[1])
	if code != 0 || !strings.Contains(warnings, filepath.Join(dir, "records")) {
		t.Errorf("validate without the files: exit %d: %s", code, warnings)
	}

	t.Log("A process that belongs to no cluster exits if Postgres refuses.")
	setPasswords("wrong", password)
	wantRefusal(t, rejected, a)
	setPasswords(postgrestest.Password, password)
	start(machines...)
	a.Run("tenant", "create", "shop")
	a.Run("put", "-tenant", "shop", "cart", "apples")

	t.Log("A member waits for the other nodes, even if only its disk names the cluster. Then it serves, and reports.")
	for _, p := range machines {
		p.Terminate()
	}
	setPasswords("wrong", "wrong")
	if err := os.Remove(filepath.Join(a.Dir, "topology.json")); err != nil {
		t.Fatal(err)
	}
	a.StartUntil(nil)
	harness.Eventually(t, harness.StartTimeout, a.Logged("cannot start yet"))
	start(machines[1:]...)
	a.AwaitServing()
	awaitCommand(a, "apples", "get", "-tenant", "shop", "cart")
	harness.Eventually(t, harness.StartTimeout, a.Logged("write to the idempotency store"))
	for _, want := range []string{rejected, "WRONGPASS"} {
		harness.Eventually(t, harness.StartTimeout, a.Logged(want))
		a.AwaitReadiness(harness.StartTimeout, http.StatusOK, want)
		awaitCommand(a, want, "status")
	}

	t.Log("A new coordinator finds the cluster through its blocks, even without its database.")
	diskless := c.AddCoordinator("diskless")
	diskless.Config = strings.ReplaceAll(config, "/test_", "/missing_")
	setPasswords(postgrestest.Password, password)
	diskless.Start()
	awaitCommand(diskless, "apples", "get", "-tenant", "shop", "cart")
	awaitCommand(diskless, "Postgres (metadata store) refuses access", "status")

	t.Log("The corrected files need no restart.")
	awaitCommand(a, "All is well", "status")
	a.Await("", "put", "-tenant", "shop", "-idempotency-key", "once", "k", "v")
}
