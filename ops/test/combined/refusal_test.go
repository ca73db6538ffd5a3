//go:build ci || soak

package combined

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

func awaitCommand(p *harness.Process, want string, args ...string) {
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
	for _, records := range []string{"redis", "postgres"} {
		t.Run(records, func(t *testing.T) {
			t.Parallel()
			storesRefuseAMember(t, records)
		})
	}
}

func storesRefuseAMember(t *testing.T, records string) {
	const rejected = "password authentication failed"
	stores, s := harness.StartProduction(t), &site{t: t, dir: t.TempDir()}
	login := url.UserPassword(postgrestest.User, postgrestest.Password).String()
	database := fmt.Sprintf("url = %q", strings.Replace(stores.Database, login, postgrestest.User, 1))
	address, password, reason := database, postgrestest.Password, rejected
	if records == "redis" {
		address, password, reason = fmt.Sprintf("address = %q", stores.Redis.Addr()), harness.RedisPassword, "WRONGPASS"
	}
	const block = "%s %q {\n %s\n password_file = %q\n}\n"
	s.text = fmt.Sprintf(block, "metadata", "postgres", database, s.path("metadata")) +
		fmt.Sprintf(block, "idempotency", records, address, s.path("records"))
	s.addBlocks("a", "b", "c")
	setPasswords := func(metadata, records string) {
		for name, text := range map[string]string{"metadata": metadata, "records": records} {
			if err := os.WriteFile(s.path(name), []byte(text+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}

	_, warnings, code := harness.RunCommand(t, nil, "validate", s.args("a")[1])
	if code != 0 || !strings.Contains(warnings, s.path("records")) {
		t.Errorf("validate without the files: exit %d: %s", code, warnings)
	}

	t.Log("A process that belongs to no cluster exits if either of its Postgres databases refuses.")
	if records == "postgres" {
		setPasswords(postgrestest.Password, "wrong")
	} else {
		setPasswords("wrong", password)
	}
	_, said, code := harness.RunCommand(t, nil, s.args("a", "-storage-node", "a")...)
	if code != 1 || !strings.Contains(said, rejected) {
		t.Fatalf("exit %d: %s", code, said)
	}
	setPasswords(postgrestest.Password, password)
	machines := s.start("a", "b", "c")
	run(machines[0], "tenant", "create", "shop")
	run(machines[0], "put", "-tenant", "shop", "cart", "apples")

	t.Log("A member waits for the other nodes, even if only its disk names the cluster. Then it serves, and reports.")
	for _, p := range machines {
		p.Terminate()
	}
	setPasswords("wrong", "wrong")
	if err := os.Remove(s.path("a/topology.json")); err != nil {
		t.Fatal(err)
	}
	a := harness.Start(t, harness.NodeLine, s.args("a", "-storage-node", "a")...)
	harness.Eventually(t, harness.StartTimeout, a.Logged("cannot start yet"))
	s.start("b", "c")
	a.AwaitServing()
	awaitCommand(a, "apples", "get", "-tenant", "shop", "cart")
	harness.Eventually(t, harness.StartTimeout, a.Logged("write to the idempotency store"))
	for _, want := range []string{rejected, reason} {
		harness.Eventually(t, harness.StartTimeout, a.Logged(want))
		awaitReadiness(a, http.StatusOK, want)
		awaitCommand(a, want, "status")
	}

	t.Log("A new coordinator finds the cluster through its blocks, even without its database.")
	s.text = strings.ReplaceAll(s.text, "/test_", "/missing_")
	setPasswords(postgrestest.Password, password)
	diskless := harness.Start(t, harness.ServingLine, s.args("diskless")...)
	awaitCommand(diskless, "apples", "get", "-tenant", "shop", "cart")
	awaitCommand(diskless, "Postgres (metadata store) refuses access", "status")

	t.Log("The corrected files need no restart.")
	awaitCommand(a, "All is well", "status")
	harness.Eventually(t, harness.StartTimeout, func() error {
		if _, said, code := a.Command("put", "-tenant", "shop", "-idempotency-key", "once", "k", "v"); code != 0 {
			return fmt.Errorf("exit %d: %s", code, said)
		}
		return nil
	})
}
