package harness

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// MakeCerts creates certificates with the command line, and returns a function that names
// one of the files.
func MakeCerts(t *testing.T) func(name string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "certs")
	if out, stderr, code := RunCommand(t, nil, "certs", "-dev", dir); code != 0 || !strings.Contains(out, "ca.pem") {
		t.Fatalf("certs -dev: exit %d\n%s%s", code, out, stderr)
	}
	return func(name string) string { return filepath.Join(dir, name+".pem") }
}

// CopyFile copies a file.
func CopyFile(t *testing.T, from, to string) {
	t.Helper()
	text, err := os.ReadFile(from)
	if err := errors.Join(err, os.WriteFile(to+".new", text, 0o600), os.Rename(to+".new", to)); err != nil {
		t.Fatal(err)
	}
}

// writeFile returns the path of a new temporary file.
func writeFile(t *testing.T, name, text string) string {
	path := filepath.Join(t.TempDir(), name)
	must.Succeed(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}
