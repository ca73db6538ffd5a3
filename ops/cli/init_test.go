package cli_test

import (
	"crypto/tls"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/backends/secret"
	"github.com/pairdb/coordinator/ops/cli"
	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/internal/scaffold"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

const (
	postgres = "postgres://coordinator@db.invalid/pairdb"
	password = ` s3cret "'\ ${NODES} %@/#ü `
)

// enter changes to an empty directory whose name needs quoting in HCL and in a shell, and sets the password.
func enter(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), `ada's "${TOKEN}" %{x}`)
	must.Succeed(t, os.Mkdir(dir, 0o755))
	t.Chdir(dir)
	t.Setenv("DATABASE_PASSWORD", password)
	return dir
}

// expectInit runs the command, and checks its exit code and a part of its output.
func expectInit(t *testing.T, code int, text, url string, hosts ...string) {
	t.Helper()
	var said strings.Builder
	args := append([]string{"init", "-postgres", url}, hosts...)
	got := cli.Run(t.Context(), args, cli.Env{Stdout: &said, Stderr: &said})
	if got != code || !strings.Contains(said.String(), text) || strings.Contains(said.String(), "s3cret") {
		t.Fatalf("%q: exit %d, want %d with %q and no password:\n%s", args, got, code, text, &said)
	}
}

// tree returns the contents of everything below a directory, by path.
func tree(t *testing.T, dir string) map[string]string {
	all := map[string]string{}
	root := os.DirFS(dir)
	must.Succeed(t, fs.WalkDir(root, ".", func(path string, _ fs.DirEntry, err error) error {
		text, _ := fs.ReadFile(root, path) // A directory has no text.
		all[path] = string(text)
		return err
	}))
	delete(all, ".")
	return all
}

func load(t *testing.T, host, node string) *config.Config {
	t.Helper()
	path := filepath.Join("hosts", host, "pairdb.hcl")
	c, err := config.Load(config.Source{Path: path, Flags: config.Flags{StorageNode: node}})
	must.Succeed(t, err)
	if len(c.Warnings) > 0 || c.OwnNode.Host != host {
		t.Errorf("%s runs the node at %s, with the warnings %q", host, c.OwnNode.Host, c.Warnings)
	}
	return c
}

func TestInit_FolderOfAHost(t *testing.T) {
	enter(t)
	hosts := []string{"a.example.net", "192.0.2.2", "2001:db8::3"}
	url := postgres + `?application_name="${LISTEN}"`
	expectInit(t, cli.ExitDone, "systemctl enable", url, hosts...)
	for i, host := range hosts {
		node := fmt.Sprint("storage-", i+1)
		c := load(t, host, node)
		for address, files := range map[string]*certs.Files{
			c.Server.Listen: c.Server.TLS, c.HTTP.Listen: c.HTTP.TLS,
			c.Redis.Listen: c.Redis.TLS, c.Metrics.Listen: c.Metrics.TLS,
		} {
			if !strings.HasPrefix(address, ":") || files == nil {
				t.Fatalf("%s listens on %q with %v, want all interfaces and TLS", host, address, files)
			}
			pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
			must.Succeed(t, err)
			must.Succeed(t, pair.Leaf.VerifyHostname(host))
		}
		stored, err := secret.ReadFile(c.Metadata.Postgres.Pool.PasswordFile)
		must.Succeed(t, err)
		if stored.Reveal() != password || c.Metadata.Postgres.URL.Reveal() != url {
			t.Errorf("%s logs in to %q with %q", host, c.Metadata.Postgres.URL.Reveal(), stored.Reveal())
		}

		files := tree(t, filepath.Join("hosts", host))
		unit := files["pairdb.service"]
		delete(files, "pairdb.service")
		state := strings.TrimPrefix(c.DataDir, "/var/lib/")
		lines := []string{"/pairdb.hcl -storage-node " + node, "StateDirectory=" + state}
		for name := range files {
			lines = append(lines, "LoadCredential="+name+":/etc/pairdb/"+name)
		}
		for _, line := range lines {
			if !strings.Contains(unit, line+"\n") {
				t.Errorf("the unit of %s lacks %q", host, line)
			}
		}
	}
}

func TestInit_HostsOfATrialShareNothing(t *testing.T) {
	dir := enter(t)
	hosts := []string{"127.0.0.2", "::1"}
	expectInit(t, cli.ExitDone, "fewer than three hosts", postgres, hosts...)
	used := map[string]bool{}
	for i, host := range hosts {
		c := load(t, host, fmt.Sprint("storage-", i+1))
		if c.DataDir != filepath.Join(dir, "hosts", host, "data") {
			t.Errorf("%s has its data in %s", host, c.DataDir)
		}
		for _, a := range []string{c.Server.Listen, c.HTTP.Listen, c.Redis.Listen, c.Metrics.Listen, c.OwnNode.Listen} {
			if used[a] || !config.IsLoopback(a) {
				t.Errorf("%s listens on %s", host, a)
			}
			used[a] = true
		}
	}
}

// A configuration of 0.2.0 names its files relative to the working directory.
func TestInit_WorkingDirectoryComesBeforeTheFolder(t *testing.T) {
	enter(t)
	expectInit(t, cli.ExitDone, "-rf 1", postgres, "a")
	if files := load(t, "a", "storage-1").StorageTLS; files.CA != "ca.pem" || files.Cert != "hosts/a/host.pem" {
		t.Errorf("got %+v", files)
	}
}

func TestInit_Environment(t *testing.T) {
	dir := enter(t)
	expectInit(t, cli.ExitDone, ". ./pairdb.env", postgres, "a", "2001:db8::2")
	out, err := exec.Command("sh", "-ec", ". ./pairdb.env; env").Output()
	must.Succeed(t, err)
	for _, want := range []string{
		"COORDINATOR_ADDR=a:50051,[2001:db8::2]:50051\n",
		"COORDINATOR_HTTP_ADDR=https://a:50080,https://[2001:db8::2]:50080\n",
		"COORDINATOR_CA=" + dir + "/ca.pem\n",
		"COORDINATOR_TOKEN=" + tree(t, ".")["admin.token"],
	} {
		if !strings.Contains(string(out), want) {
			t.Errorf("the environment lacks %s", want)
		}
	}
	if files := tree(t, "."); files["ca.pem"] != files["authority/ca.pem"] {
		t.Errorf("ca.pem is not the authority's certificate: %q", files["ca.pem"])
	}
}

func TestInit_OnlyTheOwnerReadsSecrets(t *testing.T) {
	enter(t)
	expectInit(t, cli.ExitDone, "", postgres, "a")
	files := tree(t, ".")
	for path, text := range files {
		info, err := os.Stat(path)
		must.Succeed(t, err)
		for _, hidden := range []string{"s3cret", "PRIVATE KEY", files["admin.token"]} {
			if strings.Contains(text, hidden) && info.Mode() != 0o600 {
				t.Errorf("%s has the mode %v", path, info.Mode())
			}
		}
	}
}

func TestInit_NothingIsOverwritten(t *testing.T) {
	names := []string{"authority", "hosts", "ca.pem", "admin.token", "monitor.token", "pairdb.env"}
	enter(t)
	expectInit(t, cli.ExitDone, "", postgres, "a")
	for _, name := range names {
		before := tree(t, ".")
		expectInit(t, cli.ExitFailed, name+" already exists", postgres, "a", "b")
		if !maps.Equal(before, tree(t, ".")) {
			t.Errorf("files have changed although %s exists", name)
		}
		must.Succeed(t, os.RemoveAll(name))
	}
}

func TestInit_MistakesLeaveNothingBehind(t *testing.T) {
	dir := enter(t)
	for _, url := range []string{
		"", "db.invalid", "mysql://db/x", "postgres:s3cret@db", "host=db password=s3cret", "postgres://u:s3cret@db/x",
		"postgres://u:s3cret/%@db/x", "postgres://u@db/x?password=s3cret", "postgres://u:12/s3cret@db/x",
	} {
		expectInit(t, cli.ExitUsage, "-postgres", url, "a")
	}
	for _, host := range []string{"", "..", "../b", "b/c", "b:7000", "[::2]", "*.b", "b,c", "b c", "0.0.0.0", "u@b"} {
		expectInit(t, cli.ExitUsage, "is no host", postgres, "a", host)
	}
	expectInit(t, cli.ExitUsage, "HOST", postgres)
	expectInit(t, cli.ExitUsage, "twice", postgres, "a", "b", "A.")
	expectInit(t, cli.ExitUsage, "twice", postgres, "2001:db8::1", "2001:db8:0::1")
	expectInit(t, cli.ExitUsage, "loopback", postgres, "a", "localhost")
	// The folder of the first host is complete when that of the second one fails.
	unchecked := scaffold.Cluster{Dir: dir, Postgres: postgres, Hosts: []string{"a", "b/c"}}
	if err := unchecked.Write(); err == nil || !strings.Contains(err.Error(), "b/c") {
		t.Errorf("got %v, want the failure of the second host", err)
	}
	for _, wrong := range []string{"", "s3cret\n"} {
		t.Setenv("DATABASE_PASSWORD", wrong)
		expectInit(t, cli.ExitUsage, "$DATABASE_PASSWORD", postgres, "a")
	}
	for path := range tree(t, ".") {
		t.Errorf("%s was left behind", path)
	}
}

func TestInit_ImpossibleHostsAreRefused(t *testing.T) {
	enter(t)
	for _, host := range []string{
		"10.0.0.256", "10.0.0", "010.0.0.1", "10.0.0.1.", "10.0.o.1", "7000", "224.0.0.1", "255.255.255.255",
		"b..c", "b-.c", strings.Repeat("b", 64),
	} {
		expectInit(t, cli.ExitUsage, "is no host", postgres, "a", host)
	}
}

func TestInit_ImpossiblePostgresURLsAreRefused(t *testing.T) {
	enter(t)
	for url, want := range map[string]string{
		"postgres://u@10.0.0.256/x":                           "as the host",
		"postgres://u@db:65536/x":                             "with a port",
		"postgres://u@db:0/x":                                 "with a port",
		"postgres://u@db/x?sslmode=bogus":                     "invalid sslmode; want disable, ",
		"postgres://u@db/x?sslmode=bogus;x":                   "invalid sslmode",
		"postgres://u@db/x?SSLMODE=require":                   "unknown TLS parameter",
		"postgres://u@db/x?sslmode=":                          "invalid sslmode",
		"postgres://u@db/x?sslmod=require":                    "unknown TLS parameter",
		"postgres://u@db/x?sslmode=require&sslmode=disable":   "different values",
		"postgres://u@db/x?connect_timeout=5s":                "invalid connect_timeout",
		"postgres://u@/x?host=db&port=99999":                  "invalid port",
		"postgres://u@/x?host=10.0.0.256":                     "invalid host",
		"postgres://u@db/x?target_session_attrs=read-writing": "invalid target_session_attrs",
	} {
		expectInit(t, cli.ExitUsage, want, url, "a")
	}
}

func TestInit_FilesInThePostgresURLNeedExistOnlyOnTheHosts(t *testing.T) {
	enter(t)
	const url = "postgres://u@[2001:db8::1]:5433/x?sslmode=verify-full&sslrootcert=/no/such/file"
	expectInit(t, cli.ExitDone, "", url, "1a.example.net")
}
