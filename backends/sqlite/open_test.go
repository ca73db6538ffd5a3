package sqlite

import (
	"bytes"
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gofrs/flock"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/conformance"
)

func TestOpenSettings(t *testing.T) {
	s := opened(t, Options{Path: filepath.Join(t.TempDir(), "m.db"), BusyTimeout: 1234 * time.Millisecond})
	for name, db := range map[string]*sql.DB{"read": s.db.read, "write": s.db.write} {
		for pragma, want := range map[string]string{
			"journal_mode":   "wal",
			"busy_timeout":   "1234",
			"foreign_keys":   "1",
			"synchronous":    "2",
			"application_id": "1347568706",
		} {
			var got string
			if err := db.QueryRow("PRAGMA " + pragma).Scan(&got); err != nil || got != want {
				t.Errorf("%s connection: %s is %s, %v; want %s", name, pragma, got, err, want)
			}
		}
	}
	if _, err := s.db.read.Exec("DELETE FROM tenants"); err == nil {
		t.Error("a read connection wrote")
	}
}

func TestOpenMakesMissingDirectories(t *testing.T) {
	dir := t.TempDir()
	for _, path := range []string{
		"a/b/c/m.db", "odd ?&=#%41:name/m?mode=ro&x=#1.db", "file:m.db", ":memory:", "'quoted\".db",
	} {
		path = filepath.Join(dir, path)
		closed(t, mustOpen(t, Options{Path: path}))
		if info, err := os.Stat(path); err != nil || info.Size() == 0 {
			t.Errorf("after opening %q there is no database there: %v", path, err)
		}
	}
}

func TestOpenRelativePath(t *testing.T) {
	t.Chdir(t.TempDir())
	s := opened(t, Options{Path: "m.db"})
	t.Chdir(t.TempDir())
	if _, err := s.CreateTenant(t.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 0); err != nil {
		t.Fatal(err)
	}
	identity, err := s.AcquireIdentity(t.Context(), "c1")
	if err != nil {
		t.Fatal(err)
	}
	if err := identity.Release(); err != nil {
		t.Error(err)
	}
}

// Processes that open the file by different names contend for the same node ids.
func TestOpenBySymbolicLink(t *testing.T) {
	real := filepath.Join(t.TempDir(), "m.db")
	links := t.TempDir()
	s := opened(t, Options{Path: real})
	identity, err := s.AcquireIdentity(t.Context(), "c1")
	if err != nil {
		t.Fatal(err)
	}
	for name, target := range map[string]string{"file.db": real, "dir": filepath.Dir(real)} {
		if err := os.Symlink(target, filepath.Join(links, name)); err != nil {
			t.Fatal(err)
		}
	}
	for _, path := range []string{filepath.Join(links, "file.db"), filepath.Join(links, "dir", "m.db")} {
		conformance.WantTaken(t, opened(t, Options{Path: path}), "c1")
	}
	if err := identity.Release(); err != nil {
		t.Error(err)
	}
}

func TestOpenRejectsWhatIsNotMetadata(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	write := func(name string, content []byte) string {
		if err := os.WriteFile(at(name), content, 0o600); err != nil {
			t.Fatal(err)
		}
		return at(name)
	}
	noise := make([]byte, 20_000)
	_, _ = rand.Read(noise) // never fails
	if err := syscall.Mkfifo(at("pipe"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(at("nowhere"), at("dangling")); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		what, path string
		want       []string
	}{
		{"empty path", "", []string{"path", "empty"}},
		{"directory", dir, []string{dir, "is a directory", "expected an SQLite database"}},
		{"pipe", at("pipe"), []string{at("pipe"), "not a regular file", "expected an SQLite database"}},
		{"link to nothing", at("dangling"), []string{at("dangling"), "no such file"}},
		{"below a file", filepath.Join(write("plain", nil), "m.db"), []string{at("plain"), "not a directory"}},
		{"short text", write("short", []byte("hello\n")), []string{at("short"), "expected an SQLite database"}},
		{"noise", write("noise", noise), []string{at("noise"), "expected an SQLite database"}},
		{
			"another application's", foreignDatabase(t, at("foreign.db")),
			[]string{at("foreign.db"), "another application", "expected PairDB metadata"},
		},
		{
			"newer", altered(t, at("newer.db"), "INSERT INTO pairdb_migrations VALUES (99, 77)"),
			[]string{at("newer.db"), "cluster version 77", "newer release"},
		},
		{
			"an unreleased build's", altered(t, at("early.db"), "DROP TABLE pairdb_migrations"),
			[]string{at("early.db"), "before 0.1.0", "empty database"},
		},
		{"NUL in the path", at("a\x00b"), []string{"invalid argument"}},
	} {
		t.Run(test.what, func(t *testing.T) {
			before, beforeErr := os.ReadFile(regular(test.path))
			s, err := Open(t.Context(), Options{Path: test.path})
			if err == nil {
				closed(t, s)
				t.Fatal("it was opened")
			}
			if errors.Is(err, coord.ErrMetadataUnavailable) {
				t.Errorf("trying again would not help, but the error says so: %v", err)
			}
			for _, part := range test.want {
				if !strings.Contains(err.Error(), part) {
					t.Errorf("%q does not say %q", err, part)
				}
			}
			after, err := os.ReadFile(regular(test.path))
			if !bytes.Equal(before, after) || (err == nil) != (beforeErr == nil) {
				t.Error("the file was changed")
			}
		})
	}
	if _, err := Open(t.Context(), Options{Path: at("m.db"), BusyTimeout: -1}); err == nil {
		t.Error("a negative busy timeout was accepted")
	}
}

// regular returns path if it is a regular file, and otherwise the empty path.
func regular(path string) string {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	return path
}

func foreignDatabase(t *testing.T, path string) string {
	t.Helper()
	execute(t, path, "CREATE TABLE albums (title TEXT)")
	return path
}

// altered returns metadata that a statement has changed.
func altered(t *testing.T, path, statement string) string {
	t.Helper()
	closed(t, mustOpen(t, Options{Path: path}))
	execute(t, path, statement)
	return path
}

func execute(t *testing.T, path, statement string) {
	t.Helper()
	db, err := connect(path, time.Second, 1, "_txlock", "immediate")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := db.Exec(statement); err != nil {
		t.Error(err)
	}
	if err := db.Close(); err != nil {
		t.Error(err)
	}
}

func TestOpenWaitsForAnotherSetUp(t *testing.T) {
	path := filepath.Join(t.TempDir(), "m.db")
	lock := flock.New(path + ".setup.lock")
	if locked, err := lock.TryLock(); !locked || err != nil {
		t.Fatal(locked, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err := Open(ctx, Options{Path: path})
	if !errors.Is(err, coord.ErrMetadataUnavailable) || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want ErrMetadataUnavailable and the deadline", err)
	}
	if err := lock.Unlock(); err != nil {
		t.Fatal(err)
	}
	closed(t, mustOpen(t, Options{Path: path}))
}

func TestOpenWithEndedContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := Open(ctx, Options{Path: filepath.Join(t.TempDir(), "m.db")})
	if !errors.Is(err, coord.ErrMetadataUnavailable) || !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want ErrMetadataUnavailable and Canceled", err)
	}
}

// Opening the file again does not change its tables.
func TestReopen(t *testing.T) {
	path := filepath.Join(t.TempDir(), "m.db")
	for i := range 3 {
		s := mustOpen(t, Options{Path: path})
		_, err := s.CreateTenant(t.Context(), coord.TenantSpec{ID: "shop", ReplicationFactor: 3}, 0)
		if err != nil && (i == 0 || !errors.Is(err, coord.ErrTenantExists)) {
			t.Error(err)
		}
		closed(t, s)
	}
}
