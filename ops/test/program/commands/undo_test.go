//go:build ci || soak

package commands

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// momentOf returns the moment in the output of backup -json.
func momentOf(t *testing.T, output string) string {
	t.Helper()
	var result struct{ Moment time.Time }
	must.Succeed(t, json.Unmarshal([]byte(output), &result))
	return archive.FormatMoment(result.Moment)
}

// undoSite is a cluster with the tenant shop, and a directory for its backups.
type undoSite struct {
	harness.Endpoint
	store string
}

func newUndoSite(t *testing.T, rule string) undoSite {
	s := undoSite{harness.StartDev(t).Endpoint, t.TempDir() + "/"}
	s.Run("tenant", "create", "shop", "-partition-by", rule)
	return s
}

func (s undoSite) backUp(flags ...string) string {
	return momentOf(s.T, s.Run(append([]string{"backup", "-json", "-out", s.store}, flags...)...))
}

func (s undoSite) undo(from, to string, flags ...string) []string {
	return append([]string{"undo", s.store, "-tenant", "shop", "-from", from, "-to", to}, flags...)
}

func (s undoSite) file(text string) string {
	path := filepath.Join(s.T.TempDir(), "keys.jsonl")
	must.Succeed(s.T, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// orderKey is so long that the lines of one request fill a pipe.
func orderKey(i int) string { return fmt.Sprintf("order/{%d}/%0400d", i%50, i) }

// load writes a value to a range of orders, and returns a file that names them.
func (s undoSite) load(first, end int, value string) string {
	var lines strings.Builder
	for i := first; i < end; i++ {
		fmt.Fprintf(&lines, `{"key":%q,"value":%q}`+"\n", orderKey(i), value)
	}
	path := s.file(lines.String())
	s.Run("load", "-tenant", "shop", path)
	return path
}

func (s undoSite) values() map[string]string {
	values := map[string]string{}
	for line := range strings.Lines(s.Run("dump", "-tenant", "shop")) {
		var record struct{ Key, Value string }
		must.Succeed(s.T, json.Unmarshal([]byte(line), &record))
		values[record.Key] = record.Value
	}
	return values
}

// killHalfway kills an undo that has written its first keys, and waits for the reader of its output.
func (s undoSite) killHalfway(args []string) {
	cmd := exec.Command(harness.Program(), slices.Concat(args, []string{"-json", "-addr", s.GRPC})...)
	cmd.Env = append(os.Environ(), s.Env()...)
	output, err := cmd.StdoutPipe()
	must.Succeed(s.T, err)
	must.Succeed(s.T, cmd.Start())
	_, err = output.Read(make([]byte, 1))
	must.Succeed(s.T, err)
	must.Succeed(s.T, cmd.Process.Kill())
	_ = cmd.Wait() // The process was killed.
}

func TestUndoOfBadWritesAmongGoodOnes(t *testing.T) {
	t.Parallel()
	for rule, bad := range map[string]int{"key": 1000, "tag": coord.MaxTransactionKeys + 1, "tenant": 1001} {
		t.Run(rule, func(t *testing.T) {
			s := newUndoSite(t, rule)
			s.load(100, bad+300, "first")
			s.backUp()
			s.load(500, 600, "second")
			from := s.backUp()
			s.load(bad, bad+200, "good")
			want := s.values()
			keys := []string{"-keys", s.load(0, 400, "bad"), "-keys", s.load(400, bad, "bad")}
			to := s.backUp()
			damaged := s.values()

			undo := s.undo(from, to, keys...)
			plan := fmt.Sprint(bad-100, " to restore\n      100 to delete\n        0 in conflict\n      200 left alone")
			s.Expect(0, plan, append(undo, "-plan")...)
			s.killHalfway(undo)
			if bad > coord.MaxTransactionKeys {
				s.Expect(1, "TENANT_CLOSED", "get", "-tenant", "shop", "-timeout", "1s", orderKey(0))
			} else if !maps.Equal(s.values(), want) {
				t.Fatal("the undo has reported a key, but not written all")
			}
			lines := s.Run(append(undo, "-json")...)
			if n := strings.Count(lines, "\n"); n != bad || !maps.Equal(s.values(), want) {
				t.Fatalf("wrong values after an undo of %d keys", n)
			}

			s.Run("put", "-tenant", "shop", "later", "good")
			damaged["later"] = "good"
			s.Expect(0, fmt.Sprint(bad, " restored"), s.undo(to, s.backUp("-full"), "-keys", s.file(lines))...)
			if !maps.Equal(s.values(), damaged) {
				t.Error("wrong values after the undo of the undo")
			}
		})
	}
}

func TestUndoWiderThanItsPeriodOnlyShowsItsPlan(t *testing.T) {
	t.Parallel()
	s := newUndoSite(t, "key")
	from := s.backUp()
	s.Run("put", "-tenant", "shop", "cart", "bad")
	end := archive.FormatMoment(time.Now())
	s.Run("put", "-tenant", "shop", "order", "good")
	to := s.backUp()

	plan, _, code := s.Command(s.undo(from, end)...)
	if code != 1 || !strings.Contains(plan, "-tenant shop -from "+from+" -to "+to) || len(s.values()) != 2 {
		t.Fatalf("exit %d, with the keys %v, and the plan:\n%s", code, s.values(), plan)
	}
	s.Expect(0, "2 deleted", s.undo(from, to)...)
}

// The test runs the page's command, compares the plan, and runs the command that the plan suggests.
func TestUndoAsDocumented(t *testing.T) {
	t.Parallel()
	s := newUndoSite(t, "key")
	put := func(value string, keys ...string) {
		for _, key := range keys {
			s.Run("put", "-tenant", "shop", key, value)
		}
	}
	put("2 apples", "cart/ann", "cart/bob")
	from := s.backUp()
	put("null", "cart/ann", "cart/bob", "cart/undefined")
	put("paid", "order/1")
	to := s.backUp()
	put("1 pear", "cart/bob")

	page, err := os.ReadFile("../../../docs/operations/undo.md")
	must.Succeed(t, err)
	text := strings.NewReplacer("s3://backups/pairdb/ -identity key.txt", s.store,
		"2026-03-01T12:00:00Z", from, "2026-03-01T12:20:00Z", to).Replace(string(page))
	command := regexp.MustCompile(`coordinator (undo .*)`)
	plan, _, code := s.Command(strings.Fields(command.FindStringSubmatch(text)[1])...)
	varying := regexp.MustCompile(`\d{4}-\S+Z|\(\S+ later\)|'?-addr\S+|\s`)
	if code != 1 || !strings.Contains(varying.ReplaceAllString(text, ""), varying.ReplaceAllString(plan, "")) {
		t.Fatalf("exit %d, with another plan than on the page:\n%s", code, plan)
	}

	before := s.values()
	lines, summary, code := s.Command(s.undo(from, to, "-json")...)
	if !strings.Contains(summary, from) || !strings.Contains(summary, "1 in conflict") {
		t.Errorf("with -json, standard error lacks the summary: %s", summary)
	}
	if code != 1 || strings.Count(lines, `"planned":true`) != 4 || !maps.Equal(s.values(), before) {
		t.Fatalf("a conflict has not stopped the undo: exit %d, %s", code, lines)
	}
	next := strings.ReplaceAll(command.FindStringSubmatch(plan)[1], "'", "")
	s.Expect(1, "1 conflict; the other keys are undone", strings.Fields(next)...)
	want := map[string]string{"cart/ann": "2 apples", "cart/bob": "1 pear", "order/1": "paid"}
	if got := s.values(); !maps.Equal(got, want) {
		t.Errorf("the keys are %v", got)
	}
}

func TestUndoRefusals(t *testing.T) {
	t.Parallel()
	s := newUndoSite(t, "key")
	from := s.backUp()
	s.Run("put", "-tenant", "shop", "k", "bad")
	to := s.backUp()
	s.Expect(2, "needs -from and -to", "undo", s.store, "-tenant", "shop", "-from", from)
	s.Expect(2, "needs -tenant", "undo", s.store, "-from", from, "-to", to)
	s.Expect(2, "must be before", s.undo(to, from)...)
	s.Expect(1, "want a later one", s.undo(to, to)...)
	s.Expect(1, "as old as -from", s.undo("2001-01-01T00:00:00Z", to)...)
	s.Expect(1, "make a backup now", s.undo(from, "2201-01-01T00:00:00Z")...)

	s.Run("tenant", "delete", "-yes", "shop")
	s.Expect(3, "restore -into", s.undo(from, to)...)
	s.Run("tenant", "create", "shop")
	s.Expect(1, "created again; restore -into", s.undo(from, to)...)
	for _, plan := range []bool{true, false} {
		_, err := s.Dial().UndoChanges(t.Context(), &pb.UndoChangesRequest{
			TenantId: "shop", Keyspace: "shop", Plan: plan, Changes: []*pb.UndoChange{{Key: "k"}},
		})
		if status.Code(err) != codes.NotFound {
			t.Errorf("plan %t in the former keyspace: %v", plan, err)
		}
	}

	objects, err := filepath.Glob(s.store + "*.backup")
	must.Succeed(t, err)
	data, err := os.ReadFile(objects[0])
	must.Succeed(t, err)
	data[len(data)-1]++
	must.Succeed(t, os.WriteFile(objects[0], data, 0o600))
	s.Expect(1, filepath.Base(objects[0]), s.undo(from, to)...)
}
