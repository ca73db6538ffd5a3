//go:build ci || soak

package backups

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const accounts, balance = 2000, 100

func TestBackupsHaveTheRightTotal(t *testing.T) {
	t.Parallel()
	testTotals(t, 3)
}

// testTotals restores backups that were made under transfers. Each export loses a storage node.
func testTotals(t *testing.T, backups int) {
	c := harness.StartCluster(t, "", "-sync=true")
	source, client := shell{T: t}.at(c.Process), c.Dial()
	var lines strings.Builder
	for i := range accounts {
		fmt.Fprintf(&lines, `{"key":"%d","value":"%d"}`+"\n", i, balance)
	}
	source.feed(lines.String(), "load", "-")
	// The tenant ballast is exported first and does not fit into a pipe, so the test decides when the export goes on.
	source.run("tenant", "create", "ballast")
	source.feed(strings.Repeat("b", 2<<20), "put", "-tenant", "ballast", "k", "-")

	var transfers atomic.Int64
	var tellers sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer tellers.Wait()
	defer stop()
	for range 4 {
		tellers.Go(func() {
			for ctx.Err() == nil {
				from := rand.N(accounts)
				_, err := client.Transact(ctx, &pb.TransactRequest{TenantId: "default", Then: []*pb.Step{
					{Kind: pb.Step_KIND_INCREMENT, Key: strconv.Itoa(from), Delta: -7},
					{Kind: pb.Step_KIND_INCREMENT, Key: strconv.Itoa((from + 1 + rand.N(accounts-1)) % accounts), Delta: 7},
				}})
				if err == nil {
					transfers.Add(1)
				}
			}
		})
	}
	for round := range backups {
		before := transfers.Load()
		harness.Eventually(t, harness.StartTimeout, func() error {
			if transfers.Load() < before+10 {
				return fmt.Errorf("only %d transfers have succeeded", transfers.Load())
			}
			return harness.Write(t, client, "probe", "0", "all")
		})
		file := source.backUpWithout(c.Storage[0])
		c.Restart(0, "-sync=true")
		dev := harness.StartDev(t)
		target := shell{T: t}.at(dev)
		target.with("TMPDIR="+t.TempDir()).feed(file, "restore", "-tenant", "default", "-")
		if total := target.total(); total != accounts*balance {
			t.Errorf("backup %d has a total of %d, want %d", round+1, total, accounts*balance)
		}
		dev.Kill()
	}
}

// feed runs a command that must succeed, with text as the standard input.
func (s shell) feed(text string, args ...string) {
	s.Helper()
	cmd := s.command(args...)
	cmd.Stdin = strings.NewReader(text)
	if out, err := cmd.CombinedOutput(); err != nil {
		s.Fatalf("%v: %v\n%s", args, err, out)
	}
}

// backUpWithout returns a backup during whose export a storage node was killed.
func (s shell) backUpWithout(node *harness.Process) string {
	var stderr bytes.Buffer
	cmd := s.command("backup", "-out", "-")
	cmd.Stderr = &stderr
	pipe, err := cmd.StdoutPipe()
	must(s.T, err)
	must(s.T, cmd.Start())
	out := bufio.NewReader(pipe)
	if _, err := out.Peek(1); err == nil { // The first byte follows the snapshot.
		node.Kill()
	}
	file, err := io.ReadAll(out)
	must(s.T, err)
	if err := cmd.Wait(); err != nil {
		s.Fatalf("backup: %v\n%s", err, &stderr)
	}
	return string(file)
}

// total returns the sum of all accounts, whose keys are numbers.
func (s shell) total() (total int) {
	for lines := json.NewDecoder(strings.NewReader(s.run("dump"))); lines.More(); {
		var record struct{ Key, Value string }
		must(s.T, lines.Decode(&record))
		if _, err := strconv.Atoi(record.Key); err == nil {
			amount, err := strconv.Atoi(record.Value)
			must(s.T, err)
			total += amount
		}
	}
	return total
}

// A tenant that cannot be read neither stops the others, nor loses its earlier backups, nor counts as a success.
func TestTenantThatCannotBeRead(t *testing.T) {
	t.Parallel()
	c, location := harness.StartCluster(t, "", "-sync=true"), t.TempDir()
	source := shell{T: t}.at(c.Process)
	source.run("tenant", "create", "cache", "-rf", "1")
	source.run("put", "-tenant", "cache", "k", "cached")
	source.run("put", "k", "first")
	source.run("backup", "-out", location)
	recorded := harness.Metric(t, c.Process, lastBackup)
	source.run("put", "k", "second")
	c.Storage[0].Kill()
	source.fails("the backup lacks 1 tenant that could not be read: cache", "backup", "-out", location, "-keep", "1ns")
	if at := harness.Metric(t, c.Process, lastBackup); at != recorded {
		t.Errorf("the incomplete backup has counted: %v, and before %v", at, recorded)
	}
	complete := source.expect(location, "full full")[0]

	target := shell{T: t}.at(harness.StartDev(t))
	advice := "-at " + complete.Time.Format(time.RFC3339Nano)
	target.fails(advice, "restore", location, "-tenant", "cache")
	target.fails(advice, "restore", location, "-check")
	target.fails(advice, "restore", location)
	target.fails("TENANT_NOT_FOUND", "get", "-tenant", "cache", "k")
	target.run("restore", location, "-tenant", "cache", "-at", complete.Time.Format(time.RFC3339Nano))
	if got := target.run("get", "k") + " " + target.run("get", "-tenant", "cache", "k"); got != "second cached" {
		t.Errorf("restored %q", got)
	}

	source.run("tenant", "delete", "-yes", "cache")
	source.run("backup", "-out", location)
	target.fails(advice, "restore", location, "-tenant", "cache")
}
