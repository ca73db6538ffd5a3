//go:build ci || soak

package commands

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

// save makes a backup, and returns its file.
func (s undoSite) save(out string, flags ...string) string {
	var result struct{ File string }
	output := s.Run(append([]string{"backup", "-json", "-out", out}, flags...)...)
	must.Succeed(s.T, json.Unmarshal([]byte(output), &result))
	return result.File
}

// catchUp restores the tenant shop, which must then be as in the source.
func (s undoSite) catchUp(source undoSite, versions int, args ...string) {
	s.T.Helper()
	var result struct{ Versions int }
	output := s.Run(append([]string{"restore", "-json", "-tenant", "shop"}, args...)...)
	must.Succeed(s.T, json.Unmarshal([]byte(output), &result))
	if same := maps.Equal(s.values(), source.values()); !same || result.Versions != versions {
		s.T.Fatalf("%v: sent %d versions, want %d; same values: %t", args, result.Versions, versions, same)
	}
}

func TestRestoreSinceAFile(t *testing.T) {
	t.Parallel()
	source := newUndoSite(t, "tag")
	target := newUndoSite(t, "tag")
	source.load(0, 300, "first")
	full := source.save(source.store + "full")
	source.load(0, 20, "second")
	second := source.save(source.store+"second", "-since", full)
	source.load(297, 302, "third")
	source.Run("delete", "-tenant", "shop", orderKey(100))
	source.Run("tenant", "create", "new")
	source.Run("put", "-tenant", "new", "k", "created")
	third := source.save(source.store+"third", "-since", second)
	other := source.save(source.store + "other")

	target.Expect(1, "was not restored here", "restore", "-since", full, full, second)
	target.Expect(1, "was not restored here", "restore", "-since", full, second, "-tenant", "shop", "-into", "typo")
	target.Run("restore", full)
	target.Expect(1, "must name the backup", "restore", "-since", second, third, "-tenant", "shop")
	target.Expect(1, "which is missing", "restore", second)
	target.Expect(1, "does not continue", "restore", "-since", full, third)
	target.Expect(1, "does not continue", "restore", "-since", other, full, second)
	target.Expect(2, "leave out -since", "restore", "-check", "-since", full, second)
	target.Expect(0, "no later backup", "restore", "-since", full, full)

	target.Expect(0, "20 versions", "restore", "-since", full, second)
	target.catchUp(source, 6, "-since", second, full, second, third)
	target.Expect(0, "1 version of 2 tenants: 1 written", "restore", "-since", second, third)
	target.Expect(0, "created", "get", "-tenant", "new", "k")

	target.Run("restore", full, "-tenant", "shop", "-into", "copy")
	target.Expect(0, "26 written", "restore", "-since", full, second, third, "-tenant", "shop", "-into", "copy")

	source.Run("tenant", "delete", "-yes", "new")
	source.Run("tenant", "create", "new")
	target.Expect(1, "created again", "restore", "-since", third, source.save(source.store+"fourth", "-since", third))
}

func TestRestoreSinceInAStore(t *testing.T) {
	t.Parallel()
	source := newUndoSite(t, "key")
	target := newUndoSite(t, "key")
	store := source.store
	source.load(0, 300, "first")
	full := source.save(store)
	source.load(0, 20, "second")
	second := source.save(store)
	target.Expect(0, second, "restore", store)
	target.Expect(1, "is not a backup in", "restore", store, "-since", "other")

	// The third backup passes over the second, as an hourly one passes over minute backups.
	manifest := strings.TrimSuffix(second, ".backup") + ".json"
	must.Succeed(t, os.Rename(manifest, manifest+".hidden"))
	source.load(18, 21, "third")
	source.Run("delete", "-tenant", "shop", orderKey(0))
	third := source.save(store)
	must.Succeed(t, os.Rename(manifest+".hidden", manifest))
	source.load(50, 52, "fourth")
	fourth := source.save(store)

	// The full backup is not even read.
	intact, err := os.ReadFile(full)
	must.Succeed(t, err)
	must.Succeed(t, os.WriteFile(full, make([]byte, len(intact)), 0o600))
	target.catchUp(source, 6, store, "-since", second)
	target.catchUp(source, 2, store, "-merge", "-since", filepath.Base(third))
	must.Succeed(t, os.WriteFile(full, intact, 0o600))

	source.Run("delete", "-tenant", "shop", orderKey(1))
	source.save(store, "-full")
	target.catchUp(source, 1, store, "-since", fourth)
}
