//go:build ci || soak

package commands

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// A full backup and two incremental ones are restored together.
func TestIncrementalBackups(t *testing.T) {
	t.Parallel()
	p := harness.StartDev(t)
	other := harness.StartDev(t)
	dir := t.TempDir()
	file := func(name string) string { return filepath.Join(dir, name) }
	on := func(p *harness.Process, stdin string, args ...string) string {
		t.Helper()
		stdout, stderr, code := harness.RunCommand(t, strings.NewReader(stdin), append(args, "-addr", p.GRPC)...)
		if code != 0 {
			t.Fatalf("%v: exit %d, %s%s", args, code, stdout, stderr)
		}
		return stdout + stderr
	}
	says := func(got string, parts ...string) {
		t.Helper()
		for _, part := range parts {
			if !strings.Contains(got, part) {
				t.Errorf("%q does not contain %q", got, part)
			}
		}
	}
	fails := func(part string, args ...string) {
		t.Helper()
		if _, stderr, code := other.Command(args...); code != 1 || !strings.Contains(stderr, part) {
			t.Errorf("%v: exit %d, %s, want %q", args, code, stderr, part)
		}
	}
	has := func(p *harness.Process, want map[string]string) {
		t.Helper()
		keys := strings.Fields(on(p, "", "keys"))
		slices.Sort(keys)
		if !slices.Equal(keys, slices.Sorted(maps.Keys(want))) {
			t.Errorf("the keys are %q, want %v", keys, want)
		}
		for key, value := range want {
			if got := on(p, "", "get", key); got != value {
				t.Errorf("%s is %q, want %q", key, got, value)
			}
		}
	}

	for _, key := range []string{"same", "changed", "deleted", "conditional", "deleted-late"} {
		on(p, "", "put", key, "1")
	}
	on(p, "", "tenant", "create", "gone")
	on(p, "", "put", "-tenant", "gone", "k", "v")
	full := file("full")
	second := file("second")
	third := file("third")
	says(on(p, "", "backup", "-out", full), "backed up 6 versions of 2 tenants")

	on(p, "", "put", "changed", "2")
	on(p, "", "delete", "deleted")
	on(p, "", "incr", "conditional", "4")
	on(p, "", "tenant", "delete", "-yes", "gone")
	on(p, "", "tenant", "create", "new")
	on(p, "", "put", "-tenant", "new", "k", "v")
	says(on(p, "", "backup", "-out", second, "-since", full), "backed up 4 versions of 2 tenants", "changed since")

	on(p, "", "put", "changed", "3")
	on(p, "", "put", "created", "3")
	on(p, "", "delete", "deleted-late")
	saved, err := os.ReadFile(second)
	if err != nil {
		t.Fatal(err)
	}
	streamed, _, code := harness.RunCommand(t, bytes.NewReader(saved), "backup",
		"-out", "-", "-since", "-", "-addr", p.GRPC)
	if code != 0 {
		t.Fatalf("backup of streams: exit %d", code)
	}
	if err := os.WriteFile(third, []byte(streamed), 0o600); err != nil {
		t.Fatal(err)
	}
	says(on(p, "", "restore", "-check", third), "3 versions of 2 tenants", "it continues the backup of")

	fails("which is missing", "restore", third)
	fails("which is missing", "restore", full, third)
	fails("which is "+second, "restore", full, third, second)
	fails("which is "+full, "restore", second, full)
	fails(full+" is named twice", "restore", full, full)
	fails("is a backup of all tenants, not of tenant", "backup", "-out", file("x"), "-since", full, "-tenant", "new")
	has(other, nil)

	want := map[string]string{"same": "1", "changed": "3", "conditional": "5", "created": "3"}
	says(on(other, streamed, "restore", full, second, "-"), "7 versions of 2 tenants: 7 written")
	has(other, want)
	if _, _, code := other.Command("tenant", "get", "gone"); code != 3 {
		t.Errorf("the tenant that was deleted in between: exit %d, want 3", code)
	}

	// A restore keeps the ids of changes, so the backups of the first cluster can undo them in the second.
	var contents format.Contents
	moment := func(path string) string {
		if err := json.Unmarshal([]byte(p.Run("restore", "-check", "-json", path)), &contents); err != nil {
			t.Fatal(err)
		}
		return archive.FormatMoment(time.UnixMilli(contents.Moment))
	}
	undo := []string{"undo", "-tenant", "default", "-from", moment(second), "-to", moment(third), second}
	other.Expect(1, "give -cluster "+contents.Cluster, append(undo, full, third)...)
	undo = append(undo, "-cluster", contents.Cluster)
	fails("which is missing", append(undo, third)...)
	says(on(other, streamed, append(undo, "-plan", full, "-")...), "2 to restore", "1 to delete")
	other.Expect(0, "1 restored", append(undo, full, third, "-prefix", "changed")...)
	want["changed"] = "2"
	has(other, want)
}

// A backup that cannot be incremental is a full one.
func TestIncrementalBackupsThatMustBeFull(t *testing.T) {
	t.Parallel()
	p := harness.StartDev(t)
	dir := t.TempDir()
	file := func(name string) string { return filepath.Join(dir, name) }
	ran := func(args ...string) string {
		t.Helper()
		stdout, stderr, code := p.Command(args...)
		if code != 0 {
			t.Fatalf("%v: exit %d, %s%s", args, code, stdout, stderr)
		}
		return stdout + stderr
	}
	ran("put", "a", "1")
	ran("backup", "-out", file("full"))
	ran("put", "b", "2")
	old := file("old")
	age(t, file("full"), old)
	for _, out := range []string{file("next"), "-"} {
		_, stderr, code := p.Command("backup", "-out", out, "-since", old)
		if code != 0 || !strings.Contains(stderr, "an incremental backup is not possible, "+
			"because the previous backup began ") || !strings.Contains(stderr, "; making a full backup") {
			t.Errorf("to %s: exit %d, %s", out, code, stderr)
		}
	}
	got := ran("restore", "-check", file("next"))
	if !strings.Contains(got, "2 versions") || strings.Contains(got, "continues") {
		t.Errorf("the backup is not full: %s", got)
	}
}

// age writes a copy of a backup that began two days earlier.
func age(t *testing.T, from, to string) {
	t.Helper()
	in, err := os.Open(from)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	var out bytes.Buffer
	r, err := format.NewReader(in)
	if err != nil {
		t.Fatal(err)
	}
	var w *format.Writer
	for err == nil {
		var b *format.Block
		if b, err = r.Next(); err != nil {
			break
		}
		switch b.Kind {
		case format.KindContents:
			w, err = format.NewWriter(&out, b.Contents)
		case format.KindTenant:
			err = w.Tenant(b.Tenant)
		case format.KindVersions:
			err = w.Versions(b.Versions)
		case format.KindTenantEnd:
			err = w.TenantEnd(b.TenantEnd.Gone)
		case format.KindEnd:
			err = w.End(regexp.MustCompile(`"at":\d+`).ReplaceAll(b.End.Mark, []byte(`"at":1700000000000`)))
		}
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	if err := os.WriteFile(to, out.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
}
