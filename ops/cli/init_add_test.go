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
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// found runs init in a new directory, and forgets the password.
func found(t *testing.T, hosts ...string) {
	enter(t)
	expectInit(t, cli.ExitDone, "", postgres, hosts...)
	t.Setenv("DATABASE_PASSWORD", "")
}

func expectAdd(t *testing.T, code int, text string, args ...string) {
	t.Helper()
	expectChange(t, "-add", code, text, args...)
}

// expectChange runs init with a flag, and checks its exit code and a part of its output.
func expectChange(t *testing.T, flag string, code int, text string, args ...string) {
	t.Helper()
	var said strings.Builder
	got := cli.Run(t.Context(), append([]string{"init", flag}, args...), cli.Env{Stdout: &said, Stderr: &said})
	if got != code || !strings.Contains(said.String(), text) {
		t.Fatalf("%q: exit %d, want %d with %q:\n%s", args, got, code, text, &said)
	}
}

// edit replaces a text in all files that match a pattern.
func edit(t *testing.T, pattern, old, text string) {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	must.Succeed(t, err)
	for _, path := range paths {
		expectText(t, path, old)
		must.Succeed(t, os.WriteFile(path, []byte(strings.ReplaceAll(tree(t, ".")[path], old, text)), 0))
	}
}

func expectText(t *testing.T, path string, parts ...string) {
	t.Helper()
	text := tree(t, ".")[path]
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%s lacks %q:\n%s", path, part, text)
		}
	}
}

func TestInit_AddWritesWhatInitWouldHave(t *testing.T) {
	for _, hosts := range [][]string{{"c", "b", "a", "2001:db8::4"}, {"127.0.0.2", "127.0.0.3", "127.0.0.20", "::1"}} {
		found(t, hosts...)
		want := tree(t, ".")
		for path := range want {
			must.Succeed(t, os.RemoveAll(path))
		}
		t.Setenv("DATABASE_PASSWORD", password)
		expectInit(t, cli.ExitDone, "", postgres, hosts[:2]...)
		must.Succeed(t, os.Remove("authority/last-node")) // Release 0.3.0 does not write this file.
		expectAdd(t, cli.ExitDone, "storage-3 storage-4", hosts[2:]...)

		got := tree(t, ".")
		for path, text := range want {
			text = strings.ReplaceAll(text, want["admin.token"], got["admin.token"])
			text = strings.ReplaceAll(text, want["monitor.token"], got["monitor.token"])
			if _, ok := got[path]; !ok || (got[path] != text && filepath.Ext(path) != ".pem") {
				t.Errorf("%s is\n%s\nwant\n%s", path, got[path], text)
			}
		}
		files := load(t, hosts[3], "storage-4").Server.TLS
		pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
		must.Succeed(t, err)
		must.Succeed(t, pair.Leaf.VerifyHostname(hosts[3]))
		for _, path := range []string{"pairdb.env", "hosts/" + hosts[3] + "/postgres.password"} {
			if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
				t.Errorf("%s is no secret: %v", path, err)
			}
		}
	}
}

func TestInit_AddKeepsEdits(t *testing.T) {
	found(t, "a", "b")
	const logging = "logging {\n\tlevel=\"warn\"   # Ada wants a short log\n}\n"
	edit(t, "hosts/*/pairdb.hcl", "# gRPC", logging+"# gRPC")
	edit(t, "hosts/*/pairdb.hcl", ":7000", ":7100")
	edit(t, "hosts/b/pairdb.hcl", "b:7100\" }\n", "b:7100\" } # no end of line")
	edit(t, "hosts/a/pairdb.hcl", `"auto"`, `"first"`)
	edit(t, "hosts/a/pairdb.hcl", `":50051"`, `"192.0.2.1:6000"`)
	edit(t, "hosts/a/pairdb.service", "RestartSec=1s", "RestartSec=9s")
	edit(t, "pairdb.env", ":50051", ":6000")
	edit(t, "pairdb.env", "https://a:50080,https://b:50080", "https://balancer")
	must.Succeed(t, os.WriteFile("hosts/a/coordinator.env", []byte("GOGC=50\n"), 0o600))
	must.Succeed(t, os.WriteFile("hosts/a/log", []byte("started\n"), 0o600))
	before := tree(t, ".")

	expectAdd(t, cli.ExitDone, "warning: pairdb.env has no COORDINATOR_HTTP_ADDR", "c")
	const block = "\nstorage_node \"storage-3\" { address = \"c:7100\" }\n"
	expectText(t, "hosts/b/pairdb.hcl", before["hosts/b/pairdb.hcl"]+block)
	expectText(t, "hosts/c/pairdb.hcl", logging, block, `"auto"`, `"c:6000"`)
	expectText(t, "hosts/c/pairdb.service", "RestartSec=9s", "/pairdb.hcl -storage-node storage-3\n")
	expectText(t, "hosts/c/coordinator.env", "GOGC=50")
	expectText(t, "pairdb.env", "'a:6000,b:6000,c:6000'", "'https://balancer'", before["admin.token"])
	if _, copied := tree(t, ".")["hosts/c/log"]; copied {
		t.Error("the log was copied")
	}
}

func TestInit_AddGuessesNoZone(t *testing.T) {
	for _, place := range []struct{ file, before, zone string }{
		{"pairdb.hcl", "node_id", "zone = \"north\"\n"},
		{"pairdb.service", " -storage-node", " -zone north"},
		{"pairdb.service", "Restart=", "Environment=\"COORDINATOR_ZONE=north\"\n"},
	} {
		found(t, "a", "b")
		edit(t, "hosts/*/"+place.file, place.before, place.zone+place.before)
		expectAdd(t, cli.ExitDone, "", "c")
		expectText(t, "hosts/c/"+place.file, "north")

		edit(t, "hosts/b/"+place.file, "north", "south")
		expectAdd(t, cli.ExitDone, "the cluster has zones", "d")
		load(t, "d", "storage-4")
		if text := tree(t, "hosts/d")[place.file]; strings.Contains(text, "north") {
			t.Errorf("the zone was copied:\n%s", text)
		}
	}
}

func TestInit_AddCompletesAnInterruptedCall(t *testing.T) {
	found(t, "a", "b")
	before := tree(t, ".")
	expectAdd(t, cli.ExitDone, "", "c", "d")
	want := tree(t, ".")

	order := []string{
		"hosts/b/pairdb.hcl", "authority/last-node", "hosts/c/pairdb.service", "hosts/c/pairdb.hcl",
		"hosts/d/postgres.password", "hosts/d/pairdb.hcl", "pairdb.env",
	}
	for written := range len(order) + 1 {
		for _, path := range order[written:] {
			must.Succeed(t, os.Remove(path))
			if old, existed := before[path]; existed {
				must.Succeed(t, os.WriteFile(path, []byte(old), 0o600))
			}
		}
		expectAdd(t, cli.ExitDone, "for h in c d;", "C.", "d")
		got := tree(t, ".")
		for path, text := range want {
			if got[path] != text && filepath.Base(path) != "host.pem" {
				t.Errorf("after %d files, %s is\n%s", written, path, got[path])
			}
		}
	}
}

func TestInit_AddReusesNoID(t *testing.T) {
	found(t, "a", "b", "c", "d")
	must.Succeed(t, os.RemoveAll("hosts/d"))
	edit(t, "hosts/*/pairdb.hcl", `storage_node "storage-4"`, "#")
	edit(t, "hosts/[bc]/pairdb.hcl", `storage_node "storage-1"`, "#")
	expectAdd(t, cli.ExitDone, "with the settings of b", "d")
	if nodes := load(t, "d", "storage-5").StorageNodes; len(nodes) != 3 {
		t.Errorf("got %+v", nodes)
	}
}

func TestInit_AddToSeparateCoordinators(t *testing.T) {
	found(t, "a")
	edit(t, "hosts/a/pairdb.hcl", "storage_node", "#")
	edit(t, "hosts/a/pairdb.service", " -storage-node storage-1", "")
	expectAdd(t, cli.ExitDone, "", "b")
	if files := tree(t, "hosts"); files["a/pairdb.hcl"] != files["b/pairdb.hcl"] {
		t.Errorf("got %s", files["b/pairdb.hcl"])
	}
}

func TestInit_MistakesOfAddChangeNothing(t *testing.T) {
	refused := func(code int, text string, args ...string) {
		t.Helper()
		before := tree(t, ".")
		expectAdd(t, code, text, args...)
		if !maps.Equal(before, tree(t, ".")) {
			t.Errorf("%q has changed files", args)
		}
	}
	enter(t)
	refused(cli.ExitFailed, "the directory in which init has run", "c")

	found(t, "a", "b")
	refused(cli.ExitUsage, "HOST")
	refused(cli.ExitUsage, "is no host", "c", "../d")
	refused(cli.ExitUsage, "twice", "c", "C")
	refused(cli.ExitUsage, "-postgres", "-postgres", postgres, "c")
	refused(cli.ExitFailed, "loopback", "127.0.0.2")

	other := flock.New("hosts", flock.SetFlag(os.O_RDONLY))
	must.Succeed(t, other.Lock())
	refused(cli.ExitFailed, "another init -add", "c")
	must.Succeed(t, other.Close())

	must.Succeed(t, os.RemoveAll("authority"))
	refused(cli.ExitFailed, "put the directory authority back", "c")
	edit(t, "hosts/b/pairdb.hcl", "node_id ", "node id ")
	refused(cli.ExitFailed, "hosts/b/pairdb.hcl:3", "c")
}
