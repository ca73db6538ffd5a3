package cli_test

import (
	"crypto/tls"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofrs/flock"

	"github.com/pairdb/coordinator/ops/cli"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

func expectReplace(t *testing.T, code int, text string, args ...string) {
	t.Helper()
	expectChange(t, "-replace", code, text, args...)
}

// expectNoChange is like expectReplace, and checks that all files stay as they are.
func expectNoChange(t *testing.T, code int, text string, args ...string) {
	t.Helper()
	before := tree(t, ".")
	expectReplace(t, code, text, args...)
	if !maps.Equal(before, tree(t, ".")) {
		t.Errorf("%q has changed files", args)
	}
}

func TestInit_ReplaceWritesWhatInitWouldHave(t *testing.T) {
	for _, hosts := range [][]string{{"a", "2001:db8::4", "aa", "b"}, {"127.0.0.2", "127.0.0.9", "127.0.0.20", "::1"}} {
		oldHost := hosts[0]
		newHost := hosts[1]
		found(t, hosts[1:]...)
		want := tree(t, ".")
		for path := range want {
			must.Succeed(t, os.RemoveAll(path))
		}
		t.Setenv("DATABASE_PASSWORD", password)
		expectInit(t, cli.ExitDone, "", postgres, oldHost, hosts[2], hosts[3])
		oldFolder := tree(t, "hosts/"+oldHost)
		expectReplace(t, cli.ExitDone, "created hosts/"+newHost, oldHost, newHost)

		retired := "replaced/" + oldHost + "-by-" + newHost
		if !maps.Equal(tree(t, retired), oldFolder) {
			t.Errorf("%s is not the old folder", retired)
		}
		must.Succeed(t, os.RemoveAll("replaced"))
		got := tree(t, ".")
		for path, text := range got {
			text = strings.ReplaceAll(text, got["admin.token"], want["admin.token"])
			text = strings.ReplaceAll(text, got["monitor.token"], want["monitor.token"])
			if _, ok := want[path]; !ok || (want[path] != text && filepath.Ext(path) != ".pem") {
				t.Errorf("%s is\n%s\nwant\n%s", path, text, want[path])
			}
		}
		if len(got) != len(want) {
			t.Errorf("got %d files, want %d", len(got), len(want))
		}

		files := load(t, newHost, "storage-1").Server.TLS
		pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
		must.Succeed(t, err)
		must.Succeed(t, pair.Leaf.VerifyHostname(newHost))
		if got["hosts/"+newHost+"/host-key.pem"] == oldFolder["host-key.pem"] {
			t.Error("the new host has the private key of the old one")
		}
	}
}

func TestInit_ReplaceKeepsEdits(t *testing.T) {
	found(t, "a", "b")
	edit(t, "hosts/*/pairdb.hcl", `{ address = "b:7000" }`, "{\n\taddress=\"10.0.0.2:7100\" # the fast network\n}")
	edit(t, "hosts/b/pairdb.hcl", "node_id", "zone = \"south\"\nnode_id")
	edit(t, "hosts/b/pairdb.hcl", `":9090"`, `"b:9191"`)
	edit(t, "hosts/b/pairdb.service", "RestartSec=1s", "RestartSec=9s")
	edit(t, "pairdb.env", "b:50051", "B:6000")
	edit(t, "pairdb.env", "https://a:50080,https://b:50080", "https://balancer")

	expectReplace(t, cli.ExitDone, "warning: storage-2 had the address 10.0.0.2:7100", "b", "c")
	const block = "{\n\taddress=\"c:7100\" # the fast network\n}"
	expectText(t, "hosts/a/pairdb.hcl", block)
	expectText(t, "hosts/c/pairdb.hcl", block, `zone = "south"`, `"c:9191"`)
	expectText(t, "hosts/c/pairdb.service", "RestartSec=9s", "/pairdb.hcl -storage-node storage-2\n")
	expectText(t, "pairdb.env", "'a:50051,c:6000'", "'https://balancer'", "'https://a:9090'")
	expectNoChange(t, cli.ExitDone, "warning: pairdb.env has no COORDINATOR_HTTP_ADDR", "b", "c")
	expectNoChange(t, cli.ExitDone, "health -ops https://c:9191;", "b", "c")
}

func TestInit_ReplaceNamesWhatItLeavesBehind(t *testing.T) {
	found(t, "a", "b")
	authority := must.Value(certs.OpenAuthority("authority", "hosts"))(t)
	must.Value(authority.Issue("hosts", []string{"a", "db.example.com"}, certs.HostRole, certs.Year))(t)
	expectReplace(t, cli.ExitDone, "run: coordinator certs -authority authority c,db.example.com\n", "a", "c")

	must.Succeed(t, os.Mkdir("hosts/b/secrets", 0o700))
	edit(t, "hosts/b/pairdb.hcl", `"postgres.password"`, `"secrets/postgres.password"`)
	expectReplace(t, cli.ExitDone, "copy what the new host needs from replaced/b-by-d/secrets", "b", "d")
}

func TestInit_ReplaceCompletesAnInterruptedCall(t *testing.T) {
	found(t, "a", "b", "c")
	before := tree(t, ".")
	expectReplace(t, cli.ExitDone, "", "a", "d")
	want := tree(t, ".")

	order := []string{
		"hosts/d/pairdb.service", "hosts/d/postgres.password", "hosts/d/pairdb.hcl",
		"hosts/b/pairdb.hcl", "hosts/c/pairdb.hcl", "pairdb.env",
	}
	for written := -1; written <= len(order); written++ {
		for _, path := range order[max(written, 0):] {
			must.Succeed(t, os.Remove(path))
			if old, existed := before[path]; existed {
				must.Succeed(t, os.WriteFile(path, []byte(old), 0o600))
			}
		}
		if written < 0 { // The call has written only the certificate.
			must.Succeed(t, os.Rename("replaced/a-by-d", "hosts/a"))
		}

		expectReplace(t, cli.ExitDone, "for h in d;", "A.", "d")
		got := tree(t, ".")
		for path, text := range want {
			if got[path] != text && filepath.Base(path) != "host.pem" {
				t.Errorf("after %d files, %s is\n%s", written, path, got[path])
			}
		}
	}
	expectNoChange(t, cli.ExitDone, "kept hosts/d, which has replaced a already", "a", "D")
}

func TestInit_ReplaceASeparateCoordinator(t *testing.T) {
	found(t, "a", "b")
	edit(t, "hosts/*/pairdb.hcl", "storage_node", "#")
	edit(t, "hosts/a/pairdb.service", " -storage-node storage-1", "")
	edit(t, "hosts/b/pairdb.service", " -storage-node storage-2", "")
	expectNoChange(t, cli.ExitFailed, "b is a host of this cluster already", "a", "b")
	expectReplace(t, cli.ExitDone, "", "a", "c")
	if files := tree(t, "hosts"); files["b/pairdb.hcl"] != files["c/pairdb.hcl"] {
		t.Errorf("got %s", files["c/pairdb.hcl"])
	}
}

func TestInit_MistakesOfReplaceChangeNothing(t *testing.T) {
	enter(t)
	expectNoChange(t, cli.ExitFailed, "the directory in which init has run", "a", "d")

	found(t, "a", "b", "c")
	expectNoChange(t, cli.ExitUsage, "OLD NEW, got 1", "a")
	expectNoChange(t, cli.ExitUsage, "OLD NEW, got 3", "a", "d", "e")
	expectNoChange(t, cli.ExitUsage, "is no host", "a", "../d")
	expectNoChange(t, cli.ExitUsage, "the same address", "a", "A")
	expectNoChange(t, cli.ExitUsage, "loopback", "a", "127.0.0.2")
	expectNoChange(t, cli.ExitUsage, "-postgres", "-postgres", postgres, "a", "d")
	expectNoChange(t, cli.ExitUsage, "either -add or -replace", "-add", "a", "d")
	expectNoChange(t, cli.ExitFailed, "the hosts are: a b c", "d", "a")
	expectNoChange(t, cli.ExitFailed, "b is a host of this cluster already", "a", "b")

	other := flock.New("hosts", flock.SetFlag(os.O_RDONLY))
	must.Succeed(t, other.Lock())
	expectNoChange(t, cli.ExitFailed, "another init", "a", "d")
	must.Succeed(t, other.Close())

	edit(t, "hosts/c/pairdb.hcl", "b:7000", "private:7000")
	expectNoChange(t, cli.ExitFailed, "private is the host of storage-2 already", "a", "private")
	edit(t, "hosts/[bc]/pairdb.hcl", `storage_node "storage-1"`, "#")
	expectNoChange(t, cli.ExitFailed, "if you have removed that node", "a", "d")
	edit(t, "hosts/a/pairdb.hcl", `storage_node "storage-1"`, "#")
	expectNoChange(t, cli.ExitFailed, "has no storage_node block", "a", "d")

	must.Succeed(t, os.RemoveAll("authority"))
	expectNoChange(t, cli.ExitFailed, "put the directory authority back", "b", "d")
	edit(t, "hosts/c/pairdb.hcl", "node_id ", "node id ")
	expectNoChange(t, cli.ExitFailed, "hosts/c/pairdb.hcl:3", "b", "d")
}

func TestInit_ReplaceGivesANodeToOnlyOneHost(t *testing.T) {
	found(t, "a", "b")
	expectReplace(t, cli.ExitDone, "", "a", "c")
	expectNoChange(t, cli.ExitFailed, "a was replaced by c already", "a", "d")
	expectReplace(t, cli.ExitDone, "", "c", "d")
	expectNoChange(t, cli.ExitFailed, "d runs storage-1", "a", "c")
	expectReplace(t, cli.ExitDone, "", "d", "a")
	expectNoChange(t, cli.ExitFailed, "replaced/a-by-c is left from an earlier replacement", "a", "c")
}

func TestInit_ReplaceNamesTheLatestSuccessor(t *testing.T) {
	found(t, "a", "b")
	expectReplace(t, cli.ExitDone, "", "a", "c")
	expectReplace(t, cli.ExitDone, "", "c", "d")
	const advice = "a was replaced by c, then by d already; " +
		"if that was interrupted, run: coordinator init -replace c d; " +
		"to replace d, run: coordinator init -replace d NEW"
	expectNoChange(t, cli.ExitFailed, advice, "a", "e")
	expectNoChange(t, cli.ExitDone, "kept hosts/d", "c", "d")

	expectReplace(t, cli.ExitDone, "", "b", "c") // This host c has another node.
	expectNoChange(t, cli.ExitFailed, advice, "a", "e")
}
