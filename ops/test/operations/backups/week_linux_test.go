//go:build soak

package backups

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

var weekKeys = flag.Int("keys", 200_000, "number of keys in TestWeekOfBackups")

const (
	days      = 7
	maxMemory = 150 << 20
)

// valueOn returns the value of a key on a day, or "" if it does not exist. Each day after the first
// changes one key in 50, deletes one in 1,000 and adds one in 100.
func valueOn(key, day int) string {
	if key >= keysOn(day) {
		return ""
	}
	changed := 0
	if key%50 <= day {
		changed = key % 50
	}
	if deleted := key%1000 - 10; key < *weekKeys && deleted > 0 && deleted <= day {
		return ""
	}
	return fmt.Sprintf("%d %098d", changed, key)
}

func keysOn(day int) int { return *weekKeys + day*(*weekKeys/100) }

// Seven backups succeed. Before two of them, one is killed and one loses its server.
func TestWeekOfBackups(t *testing.T) {
	const location = "s3://" + bucket + "/week/"
	s := startServer(t)
	dev := harness.StartDev(t)
	source := s.at(dev)
	recipient, identity := newKey(t)
	nightly := []string{"backup", "-out", location, "-recipient", recipient, "-keep", "30d"}
	for day := range days {
		change(source, dev.Dial(), day)
		switch full := append(nightly[:len(nightly):len(nightly)], "-full"); day { // so that there are several parts
		case 2:
			s.killMidway(source.command(full...))
		case 4:
			process := s.process.Process
			s.intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				if midway(r) {
					process.Kill()
					panic(http.ErrAbortHandler)
				}
				next.ServeHTTP(w, r)
			})
			source.fails("write "+location, full...)
			s.intercept(nil)
			s.start()
		}
		measure(t, source.command(nightly...))
	}
	dev.Kill()
	for day, e := range s.expect(location, "full"+strings.Repeat(" incremental", days-1)) {
		t.Run(fmt.Sprint("day ", day), func(t *testing.T) {
			target := shell{t, s.env}.at(harness.StartDev(t, "-data", t.TempDir()))
			measure(t, target.command("restore", location, "-identity", identity,
				"-at", e.Time.Add(time.Nanosecond).Format(time.RFC3339Nano)))
			compare(target, day)
		})
	}
}

func TestTwentyBackupsHaveTheRightTotal(t *testing.T) { testTotals(t, 20) }

// change makes the changes of a day.
func change(s shell, client pb.CoordinatorServiceClient, day int) {
	load := s.command("load", "-")
	in, err := load.StdinPipe()
	must.Succeed(s.T, err)
	must.Succeed(s.T, load.Start())
	lines := bufio.NewWriter(in)
	for key := range keysOn(day) {
		switch value := valueOn(key, day); {
		case day > 0 && value == valueOn(key, day-1):
		case value == "":
			_, err := client.DeleteKeyValue(s.Context(),
				&pb.DeleteKeyValueRequest{TenantId: "default", Key: strconv.Itoa(key)})
			must.Succeed(s.T, err)
		default:
			fmt.Fprintf(lines, `{"key":"%d","value":"%s"}`+"\n", key, value)
		}
	}
	must.Succeed(s.T, errors.Join(lines.Flush(), in.Close(), load.Wait()))
}

// measure runs a command, and checks its peak resident memory.
func measure(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	began := time.Now()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	}
	peak := int64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss) << 10
	t.Logf("%d MiB, %v: %s", peak>>20, time.Since(began).Round(time.Millisecond), bytes.TrimSpace(out))
	if peak >= maxMemory {
		t.Errorf("%s has used %d MiB", cmd.Args[1], peak>>20)
	}
}

// compare checks that the cluster has exactly the keys of a day.
func compare(s shell, day int) {
	dump := s.command("dump")
	out, err := dump.StdoutPipe()
	must.Succeed(s.T, err)
	must.Succeed(s.T, dump.Start())
	found := make([]bool, keysOn(day))
	for lines := json.NewDecoder(out); lines.More(); {
		var record struct {
			Key   int `json:",string"`
			Value string
		}
		must.Succeed(s.T, lines.Decode(&record))
		if want := valueOn(record.Key, day); want == "" || record.Value != want {
			s.Fatalf("key %d is %q, want %q", record.Key, record.Value, want)
		}
		found[record.Key] = true
	}
	must.Succeed(s.T, dump.Wait())
	for key := range found {
		if !found[key] && valueOn(key, day) != "" {
			s.Fatalf("key %d is missing", key)
		}
	}
}
