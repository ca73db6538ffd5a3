//go:build ci || soak

package commands

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

func TestRestoreFromStandardInput(t *testing.T) {
	p := harness.StartDev(t)
	p.Run("put", "k", "old")
	saved, _, _ := p.Command("backup", "-out", "-")
	p.Run("put", "k", "new")
	stdout, stderr, code := p.Feed(strings.NewReader(saved), "restore", "-merge", "-")
	if code != 0 || !strings.Contains(stdout, "0 written, 1 kept because they are newer") {
		t.Errorf("exit %d, %s%s", code, stdout, stderr)
	}
	p.Expect(0, "new", "get", "k")

	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	for _, damaged := range []string{"no backup", saved[:len(saved)-1], saved + "x"} {
		_, stderr, code := harness.RunCommand(t, strings.NewReader(damaged), "restore", "-", "-addr", p.GRPC)
		if code != 1 || !strings.Contains(stderr, "standard input") {
			t.Errorf("restore of a damaged stream: exit %d, %s", code, stderr)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("temporary files are left: %v, %v", left, err)
	}
}

func TestRestoreIntoAnotherTenant(t *testing.T) {
	t.Parallel()
	p := harness.StartDev(t)
	dir := t.TempDir() + "/"
	for _, tenant := range []string{"shop", "live", "empty"} {
		p.Run("tenant", "create", tenant)
	}
	p.Run("put", "-tenant", "live", "own", "1")
	for _, value := range []string{"full", "incremental"} {
		for i := range 4 {
			p.Run("put", "-tenant", "shop", fmt.Sprint("k", i), value)
		}
		p.Run("backup", "-out", dir)
	}
	p.Run("put", "-tenant", "shop", "k0", "later")
	if _, stderr, code := p.Command("restore", dir, "-tenant", "shop", "-into", "live"); code != 1 ||
		!strings.Contains(stderr, "not empty") {
		t.Errorf("into a live tenant: exit %d, %s", code, stderr)
	}
	for _, into := range [][]string{{"copy"}, {"empty"}, {"live", "-merge"}} {
		out := p.Run(append([]string{"restore", dir, "-tenant", "shop", "-into"}, into...)...)
		if !strings.Contains(out, "4 versions of 1 tenant: 4 written") {
			t.Errorf("into %v: %s", into, out)
		}
		for i := range 4 {
			if got := p.Run("get", "-tenant", into[0], fmt.Sprint("k", i)); got != "incremental" {
				t.Errorf("k%d of %s is %q", i, into[0], got)
			}
		}
	}
	if got := p.Run("get", "-tenant", "shop", "k0"); got != "later" {
		t.Errorf("the live tenant has %q", got)
	}

	// Deleted tenants stay deleted, also if another customer has the id by now.
	p.Run("backup", "-out", dir)
	p.Run("tenant", "delete", "-yes", "copy")
	p.Run("tenant", "delete", "-yes", "shop")
	p.Run("tenant", "create", "shop")
	_, stderr, code := p.Command("restore", "-merge", dir)
	if code != 0 || !strings.Contains(stderr, `skipping tenant "copy"`) ||
		!strings.Contains(stderr, `skipping tenant "shop"`) {
		t.Errorf("exit %d, %s", code, stderr)
	}
	p.Expect(3, "", "get", "-tenant", "shop", "k0")
}
