package systemd

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestSystemdAcceptsAllUnits(t *testing.T) {
	if _, err := exec.LookPath("systemd-analyze"); err != nil && os.Getenv("CI") != "true" {
		t.Skip("systemd-analyze is not installed")
	}
	units, _ := filepath.Glob("pairdb*")
	dir := t.TempDir()
	args := []string{"verify"}
	for _, name := range units {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		// The program of a unit must exist.
		unit := strings.ReplaceAll(string(text), "/usr/local/bin/coordinator", "/bin/sh")
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(unit), 0o644); err != nil {
			t.Fatal(err)
		}
		args = append(args, path)
	}
	// A wrong setting is only a warning. The machine's own units may have warnings too.
	out, err := exec.Command("systemd-analyze", args...).CombinedOutput()
	if err != nil || strings.Contains(string(out), "pairdb") {
		t.Errorf("systemd-analyze verify %s: %v\n%s", units, err, out)
	}
}
