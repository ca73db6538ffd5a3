package logging

import (
	"bufio"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

func entries(t *testing.T, path string) []AuditEntry {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var all []AuditEntry
	for scan := bufio.NewScanner(f); scan.Scan(); {
		var e AuditEntry
		if err := json.Unmarshal(scan.Bytes(), &e); err != nil {
			t.Fatalf("line %q: %v", scan.Text(), err)
		}
		all = append(all, e)
	}
	return all
}

func TestAuditLog(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.jsonl")
	l, err := OpenAudit(path)
	if err != nil {
		t.Fatal(err)
	}
	var fallback strings.Builder
	log := must.Value(New(Options{Level: "error", Format: "text", Output: &fallback}))(t)
	record := func(file *AuditFile, e AuditEntry) error { return NewAudit(log, file).Record(e)(t.Context()) }
	want := AuditEntry{
		Time: time.Unix(1, 5).UTC(), Subject: "line\nbreak", Operation: "DeleteTenant", Target: "a\"b", Outcome: "ok",
	}
	var wait sync.WaitGroup
	for range 100 {
		wait.Go(func() {
			if err := record(l, want); err != nil {
				t.Error(err)
			}
		})
	}
	wait.Wait()
	// Another program rotates the file.
	if err := os.Rename(path, path+".1"); err != nil {
		t.Fatal(err)
	}
	if err := l.Reload(); err != nil {
		t.Fatal(err)
	}
	if err := record(l, want); err != nil {
		t.Fatal(err)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if err := record(l, want); err != nil || !strings.Contains(fallback.String(), "DeleteTenant") {
		t.Errorf("to a closed file: %v, and the log has %q", err, &fallback)
	}
	// Existing entries are kept.
	if l, err = OpenAudit(path); err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if err := record(l, want); err != nil {
		t.Fatal(err)
	}
	for file, n := range map[string]int{path + ".1": 100, path: 2} {
		got := entries(t, file)
		if len(got) != n {
			t.Errorf("%s holds %d entries, want %d", file, len(got), n)
		}
		for _, e := range got {
			if e != want {
				t.Fatalf("entry %+v, want %+v", e, want)
			}
		}
		if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("mode of %s is %v, %v", file, info.Mode(), err)
		}
	}
	if _, err := OpenAudit(filepath.Join(path, "x")); err == nil {
		t.Error("a path below a file is opened")
	}
}

func TestAuditIgnoresTheLevelAndLeavesIt(t *testing.T) {
	var out strings.Builder
	log, err := New(Options{Level: "error", Format: "text", Output: &out})
	if err != nil {
		t.Fatal(err)
	}
	NewAudit(log, nil).Record(AuditEntry{})
	log.Info("chatter")
	log.Flush()
	if got := out.String(); !strings.Contains(got, "audit") || strings.Contains(got, "chatter") {
		t.Errorf("the log has %q, want only the audit entry", got)
	}
}
