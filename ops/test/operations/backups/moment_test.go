//go:build ci || soak

package backups

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

const accounts, balance = 2000, 100

func startCluster(t *testing.T) *harness.Cluster {
	synced := []string{"-sync=true"}
	return harness.StartCluster(t, harness.Shape{Coordinators: 1, Nodes: 3, Embedded: true, NodeFlags: synced})
}

func TestBackupsHaveTheRightTotal(t *testing.T) {
	t.Parallel()
	testTotals(t, 3)
}

// testTotals restores backups that were made under transfers. Each export loses a storage node.
func testTotals(t *testing.T, backups int) {
	c := startCluster(t)
	source := shell{T: t}.at(c.Coordinators[0].Process)
	api := c.Dial()
	var lines strings.Builder
	for i := range accounts {
		fmt.Fprintf(&lines, `{"key":"%s%d","value":"%d"}`+"\n", harness.Account, i, balance)
	}
	source.feed(lines.String(), "load", "-")
	// The tenant ballast is exported first and does not fit into a pipe, so the test decides when the export goes on.
	source.run("tenant", "create", "ballast")
	source.feed(strings.Repeat("b", 2<<20), "put", "-tenant", "ballast", "k", "-")

	l := harness.NewLoad(t)
	l.Run(4, 0, l.Transfers(c.Client(client.Options{}), accounts).Excusing(func(error) bool { return true }))
	var files []string
	for range backups {
		l.Await(3, harness.StartTimeout)
		harness.Eventually(t, harness.StartTimeout, func() error { return harness.Write(t, api, "probe", "0", "all") })
		files = append(files, source.backUpWithout(c.Nodes[0]))
		c.Nodes[0].Start()
	}
	// A backup has the receipts of all transfers so far. If they went on, each restore would lengthen the next.
	l.Stop()

	for round, file := range files {
		dev := harness.StartDev(t)
		target := shell{T: t}.at(dev)
		target.with("TMPDIR="+t.TempDir()).feed(file, "restore", "-tenant", "default", "-")
		if total := dev.Total(); total != accounts*balance {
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
func (s shell) backUpWithout(node *harness.Member) string {
	var stderr bytes.Buffer
	cmd := s.command("backup", "-out", "-")
	cmd.Stderr = &stderr
	pipe, err := cmd.StdoutPipe()
	must.Succeed(s.T, err)
	must.Succeed(s.T, cmd.Start())
	out := bufio.NewReader(pipe)
	if _, err := out.Peek(1); err == nil { // The first byte follows the snapshot.
		node.Kill()
	}
	file, err := io.ReadAll(out)
	must.Succeed(s.T, err)
	if err := cmd.Wait(); err != nil {
		s.Fatalf("backup: %v\n%s", err, &stderr)
	}
	return string(file)
}

// A tenant that cannot be read neither stops the others, nor loses its earlier backups, nor counts as a success.
func TestTenantThatCannotBeRead(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	location := t.TempDir()
	source := shell{T: t}.at(c.Coordinators[0].Process)
	source.run("tenant", "create", "cache", "-rf", "1")
	source.run("put", "-tenant", "cache", "k", "cached")
	source.run("put", "k", "first")
	source.run("backup", "-out", location)
	recorded := harness.Metric(t, c.Coordinators[0].Process, lastBackup)
	source.run("put", "k", "second")
	c.Nodes[0].Kill()
	source.fails("the backup lacks 1 tenant that could not be read: cache", "backup", "-out", location, "-keep", "1ns")
	if at := harness.Metric(t, c.Coordinators[0].Process, lastBackup); at != recorded {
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
