//go:build soak

package topology

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// copyDisks copies the data directories of storage nodes while they are stopped. It
// returns when the coordinator has raised the generations of the originals.
func copyDisks(c *harness.Cluster, nodes ...int) {
	c.T.Helper()
	for _, i := range nodes {
		before, err := c.Nodes[i].Describe()
		if err != nil {
			c.T.Fatal(err)
		}
		c.Nodes[i].Terminate()
		dir := c.Nodes[i].Dir
		if err := os.CopyFS(dir+".copy", os.DirFS(dir)); err != nil {
			c.T.Fatal(err)
		}
		c.T.Cleanup(func() { os.RemoveAll(dir + ".copy") })
		c.Nodes[i].Start()
		harness.Eventually(c.T, harness.StartTimeout, func() error {
			now, err := c.Nodes[i].Describe()
			if err == nil && now.Generation <= before.Generation {
				err = fmt.Errorf("generation %d of %s is not raised", now.Generation, now.ID)
			}
			return err
		})
	}
}

// restoreDisks replaces the data directories by their copies.
func restoreDisks(c *harness.Cluster, nodes ...int) {
	c.T.Helper()
	for _, i := range nodes {
		c.Nodes[i].Terminate()
	}
	for _, i := range nodes {
		dir := c.Nodes[i].Dir
		if err := errors.Join(os.RemoveAll(dir), os.Rename(dir+".copy", dir)); err != nil {
			c.T.Fatal(err)
		}
		c.Nodes[i].Start()
	}
}

// A storage node that continues from an older copy of its disk does not bring deleted
// values back. It is rebuilt from the others.
func TestOlderDiskIsRebuilt(t *testing.T) {
	t.Parallel()
	c := startCluster(t, "")
	client := c.Dial()
	if err := harness.Write(t, client, "k", "old", "all"); err != nil {
		t.Fatal(err)
	}
	copyDisks(c, 0)
	harness.Eventually(t, harness.StartTimeout, func() error { return harness.Write(t, client, "k", "new", "all") })
	before, err := c.Nodes[0].Describe()
	if err != nil {
		t.Fatal(err)
	}
	restoreDisks(c, 0)
	harness.Eventually(t, time.Minute, func() error {
		if v, err := harness.Read(t, client, "k", "quorum"); err != nil || v != "new" {
			t.Fatalf("with an older disk: read %q, %v", v, err)
		}
		now, err := c.Nodes[0].Describe()
		if err == nil && now.UUID == before.UUID {
			err = errors.New("the disk is not cleared yet")
		}
		return err
	})
	l, err := client.ListMigrations(t.Context(), &pb.ListMigrationsRequest{})
	if err != nil || len(l.GetMigrations()) != 1 {
		t.Fatalf("got migrations %v, error %v, want one", l.GetMigrations(), err)
	}
	harness.AwaitMigration(t, client, l.GetMigrations()[0].GetMigrationId(), "completed")
	harness.Eventually(t, harness.StartTimeout, func() error { return harness.Write(t, client, "other", "v", "all") })
	c.Nodes[1].Kill() // the rebuilt node completes the quorum
	if v, err := harness.Read(t, client, "k", "quorum"); err != nil || v != "new" {
		t.Errorf("after the rebuild: read %q, %v", v, err)
	}
}

// Nothing is cleared if too few disks are up to date. Requests fail until an operator
// accepts the older ones.
func TestOlderDisksAreAccepted(t *testing.T) {
	t.Parallel()
	c := startCluster(t, "")
	client := c.Dial()
	if err := harness.Write(t, client, "k", "old", "all"); err != nil {
		t.Fatal(err)
	}
	copyDisks(c, 0, 1)
	harness.Eventually(t, harness.StartTimeout, func() error { return harness.Write(t, client, "k", "new", "all") })
	file := filepath.Join(t.TempDir(), "full")
	if _, stderr, code := c.Command("backup", "-out", file); code != 0 {
		t.Fatal(stderr)
	}
	restoreDisks(c, 0, 1)
	harness.Eventually(t, harness.StartTimeout, func() error {
		_, err := harness.Read(t, client, "k", "quorum")
		if err == nil {
			t.Fatal("a quorum with two older disks answered")
		}
		if !strings.Contains(err.Error(), "storage-1: ") || !strings.Contains(err.Error(), "storage-2: ") ||
			!strings.Contains(err.Error(), "accept-older") {
			return err
		}
		return nil
	})
	accept := []string{"node", "accept-older", "storage-1", "storage-2"}
	if _, stderr, code := c.Command(accept...); code != 1 || !strings.Contains(stderr, "-yes") {
		t.Errorf("without a confirmation: exit %d, %q", code, stderr)
	}
	if _, err := harness.Read(t, client, "k", "quorum"); err == nil {
		t.Error("the disks were accepted without a confirmation")
	}
	stdout, stderr, code := c.Command(append(accept, "-yes")...)
	if code != 0 || !strings.Contains(stdout, "storage-1, storage-2") {
		t.Fatalf("exit %d, %q, %q", code, stdout, stderr)
	}
	harness.Eventually(t, harness.StartTimeout, func() error { return harness.Write(t, client, "other", "v", "all") })
	if v, err := harness.Read(t, client, "k", "all"); err != nil || v != "new" {
		t.Errorf("read %q, %v: storage-3 has the newest value", v, err)
	}
	if _, stderr, code := c.Command("backup", "-out", file+"2", "-since", file); code != 0 ||
		!strings.Contains(stderr, "making a full backup") {
		t.Errorf("a backup since one that older disks do not have: exit %d, %q", code, stderr)
	}
}
