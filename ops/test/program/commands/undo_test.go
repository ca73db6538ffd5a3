//go:build ci || soak

package commands

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// A backup undoes a mistake: restore -as-new writes old values over newer ones. The
// backup passes through standard streams.
func TestRestoreUndoesAMistake(t *testing.T) {
	p := harness.StartDev(t)
	ran := func(stdin string, args ...string) string {
		t.Helper()
		stdout, stderr, code := harness.RunCommand(t, strings.NewReader(stdin), append(args, "-addr", p.GRPC)...)
		if code != 0 {
			t.Fatalf("%v: exit %d, %s%s", args, code, stdout, stderr)
		}
		return stdout
	}
	says := func(got string, parts ...string) {
		t.Helper()
		for _, part := range parts {
			if !strings.Contains(got, part) {
				t.Errorf("%q does not contain %q", got, part)
			}
		}
	}
	has := func(key, want string) {
		t.Helper()
		if value, _, code := p.Command("get", key); (code == 0 && value != want) || (code == 3 && want != "") {
			t.Errorf("%s is %q (exit %d), want %q", key, value, code, want)
		}
	}
	for _, key := range []string{"cart/deleted", "cart/overwritten", "cart/same", "other/deleted", "cart/lives"} {
		ran("", "put", key, "old")
	}
	ran("", "put", "-ttl", "1h", "cart/ends", "old")
	ran("", "put", "-ttl", "1s", "cart/ended", "old")
	ran("", "put", "cart/gone", "old")
	ran("", "delete", "cart/gone")
	saved := ran("", "backup", "-out", "-")

	ran("", "delete", "cart/deleted")
	ran("", "delete", "cart/ends")
	ran("", "delete", "other/deleted")
	ran("", "put", "cart/overwritten", "garbage")
	ran("", "put", "cart/created", "new")
	ran("", "put", "cart/gone", "new")
	harness.Eventually(t, harness.StartTimeout, func() error {
		if value, _, code := p.Command("get", "cart/ended"); code != 3 {
			return fmt.Errorf("the value %q has not expired: exit %d", value, code)
		}
		return nil
	})

	// A key that was created again is left alone with -deleted.
	says(ran(saved, "restore", "-as-new", "-all-tenants", "-deleted", "-prefix", "cart/", "-plan", "-"),
		"2 would be written, 1 kept because they exist")
	// Without -as-new, what is newer stays, and the message says how to replace it.
	says(ran(saved, "restore", "-"), ": 0 written, 5 kept because they are newer, ", "restore -as-new")
	has("cart/deleted", "")
	has("cart/overwritten", "garbage")

	planned := ran(saved, "restore", "-as-new", "-all-tenants", "-prefix", "cart/", "-plan", "-")
	says(planned, "3 would be written", "default cart/deleted: deleted\n", "default cart/overwritten: changed at ",
		"default cart/ends: deleted\n")
	has("cart/deleted", "")
	has("cart/overwritten", "garbage")

	says(ran(saved, "restore", "-as-new", "-all-tenants", "-prefix", "cart/", "-"),
		"3 written, 2 already there, 2 skipped")
	for key, want := range map[string]string{
		"cart/deleted": "old", "cart/overwritten": "old", "cart/same": "old", "cart/ends": "old",
		"cart/created": "new", "cart/gone": "new", "cart/ended": "", "other/deleted": "",
	} {
		has(key, want)
	}
	says(ran("", "get", "-json", "cart/ends"), `"expires_at_ms"`)
	says(ran(saved, "restore", "-as-new", "-all-tenants", "-prefix", "cart/", "-"),
		"0 written, 5 already there, 2 skipped")

	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	for _, damaged := range []string{"no backup", saved[:len(saved)-1], saved + "x"} {
		_, stderr, code := harness.RunCommand(t, strings.NewReader(damaged), "restore",
			"-as-new", "-all-tenants", "-", "-addr", p.GRPC)
		if code != 1 || !strings.Contains(stderr, "standard input") {
			t.Errorf("restore of a damaged stream: exit %d, %s", code, stderr)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("temporary files are left: %v, %v", left, err)
	}
	_, stderr, code := p.Command("restore", "-plan", "file")
	if code != 2 || !strings.Contains(stderr, "-plan needs -as-new") {
		t.Errorf("a plan without -as-new: exit %d, %s", code, stderr)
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
	for _, into := range [][]string{{"copy"}, {"empty"}, {"live", "-create=false"}} {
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

	// The tenant copy fails, and comes before shop.
	p.Run("backup", "-out", dir)
	p.Run("tenant", "delete", "-yes", "copy")
	p.Run("delete", "-tenant", "shop", "k0")
	_, stderr, code := p.Command("restore", dir, "-as-new", "-all-tenants", "-create=false")
	if code != 1 || !strings.Contains(stderr, `"copy" of the backup does not exist`) ||
		!strings.Contains(stderr, "1 tenant could not be restored completely: copy") {
		t.Errorf("exit %d, %s", code, stderr)
	}
	p.Run("get", "-tenant", "shop", "k0")
}
