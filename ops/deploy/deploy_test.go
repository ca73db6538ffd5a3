package deploy

import (
	"context"
	"crypto/tls"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/cli"
	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/certs"
)

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.FromSlash(path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Without cert-manager, the documented command creates certificates for the names at
// which pods reach each other.
func TestCertificatesOfPods(t *testing.T) {
	hosts := regexp.MustCompile(`certs -dev certs -hosts '(\S+)'`).FindStringSubmatch(read(t, "helm/values.yaml"))
	if hosts == nil {
		t.Fatal("values.yaml does not say how to create certificates")
	}
	dir := t.TempDir()
	d, err := certs.WriteDev(dir, strings.Split(hosts[1], ","))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"ca", "server", "server-key", "coordinator", "coordinator-key", "storage", "storage-key"} {
		if _, err := os.Stat(filepath.Join(dir, name+".pem")); err != nil {
			t.Error(err)
		}
	}
	for host, files := range map[string][2]string{
		"pairdb-coordinator":                         {d.ServerCert, d.ServerKey},
		"pairdb-coordinator.pairdb.svc":              {d.ServerCert, d.ServerKey},
		"pairdb-storage-0.pairdb-storage.pairdb.svc": {d.StorageCert, d.StorageKey},
	} {
		pair, err := tls.LoadX509KeyPair(files[0], files[1])
		if err != nil {
			t.Fatal(err)
		}
		if err := pair.Leaf.VerifyHostname(host); err != nil {
			t.Error(err)
		}
	}
}

// placeholders match variables that systemd replaces.
var placeholders = regexp.MustCompile(`\$[({]\w+[)}]|%i`)

func TestStorageNodesStartWithFlagsThatExist(t *testing.T) {
	unit := strings.ReplaceAll(read(t, "systemd/pairdb-storage@.service"), "\\\n", "")
	line := regexp.MustCompile(`(?m)^ExecStart=\S*/coordinator (storage .*)$`).FindStringSubmatch(unit)
	if line == nil {
		t.Fatal("the unit starts no storage node")
	}
	args := strings.Fields(line[1])
	for i := range args {
		if placeholders.FindString(args[i]) == args[i] {
			args[i] = "x:1" // perhaps an address
		}
		args[i] = placeholders.ReplaceAllString(args[i], "x")
	}
	var said strings.Builder
	var node config.StorageProcess
	if code := cli.Run(t.Context(), args, cli.Env{Stderr: &said, Storage: func(_ context.Context, n config.StorageProcess) error {
		node = n
		return nil
	}}); code != cli.ExitDone {
		t.Fatal(said.String())
	}
	if !node.Sync || node.Join.Coordinator == "" || node.OpsListen == "" || node.Advertise == "" {
		t.Errorf("got %+v", node)
	}
}

func TestCoordinatorsStartWithFlagsThatExist(t *testing.T) {
	for where, pattern := range map[string]string{
		"systemd/pairdb-coordinator.service": `(?m)^ExecStart=\S+/coordinator (-config) (\S+)$`,
		"Dockerfile":                         `(?m)^CMD \["(-config)", "(\S+)"\]$`,
	} {
		m := regexp.MustCompile(pattern).FindStringSubmatch(read(t, where))
		if m == nil {
			t.Errorf("%s: no command line", where)
			continue
		}
		var said strings.Builder
		if code := cli.Run(t.Context(), m[1:], cli.Env{Stderr: &said, Coordinator: func(context.Context, config.Source) error { return nil }}); code != cli.ExitDone {
			t.Errorf("%s: %s", where, said.String())
		}
	}
}

func TestImageIsCheckedByItsOwnProgram(t *testing.T) {
	m := regexp.MustCompile(`(?s)HEALTHCHECK .*CMD \["/coordinator", (.*?)\]`).FindStringSubmatch(read(t, "Dockerfile"))
	if m == nil {
		t.Fatal("the image has no health check")
	}
	args := strings.Split(strings.ReplaceAll(strings.ReplaceAll(m[1], `"`, ""), " ", ""), ",")
	var said strings.Builder
	t.Setenv("COORDINATOR_OPS", "http://127.0.0.1:1")
	env := cli.Env{Stdout: &said, Stderr: &said}
	// Nothing listens there. This must be the error, not invalid flags.
	if code := cli.Run(t.Context(), args, env); code != cli.ExitFailed || !strings.Contains(said.String(), "connection refused") {
		t.Errorf("%q: exit %d, %s", args, code, said.String())
	}
}

// The unit of storage nodes passes each file with a variable that exists, and systemd
// provides the file.
func TestStorageUnitPassesCertificates(t *testing.T) {
	unit := read(t, "systemd/pairdb-storage@.service")
	var help strings.Builder
	cli.Run(t.Context(), []string{"storage", "-h"}, cli.Env{Stdout: &help, Stderr: &help})
	passed := regexp.MustCompile(`([A-Z_]+)=%d/(\S+)`).FindAllStringSubmatch(unit, -1)
	if len(passed) != 6 {
		t.Errorf("%d files are passed", len(passed))
	}
	for _, m := range passed {
		if !strings.Contains(help.String(), "$"+m[1]) {
			t.Errorf("storage nodes do not read %s", m[1])
		}
		if !strings.Contains(unit, "\nLoadCredential="+m[2]+":/") {
			t.Errorf("the unit does not load %s", m[2])
		}
	}
}

// systemd considers some signals a clean end, after which only "always" restarts.
func TestUnitsAlwaysRestart(t *testing.T) {
	for _, unit := range []string{"systemd/pairdb-coordinator.service", "systemd/pairdb-storage@.service"} {
		for _, line := range []string{"\nRestart=always\n", "\nStartLimitIntervalSec=0\n"} {
			if !strings.Contains(read(t, unit), line) {
				t.Errorf("%s lacks %q", unit, strings.TrimSpace(line))
			}
		}
	}
}
