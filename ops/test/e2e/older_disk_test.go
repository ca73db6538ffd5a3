package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/storage"
)

// describe asks a storage node for its description.
func (p *process) describe() (coord.NodeDescription, error) {
	client, err := storage.Dial(storage.Options{Address: p.grpc})
	if err != nil {
		return coord.NodeDescription{}, err
	}
	defer client.Close()
	return client.Describe(p.t.Context())
}

// copyDisks copies the data directories of storage nodes while they are stopped. It
// returns when the coordinator has raised the generations of the originals.
func (c *cluster) copyDisks(nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		before, err := c.storage[i].describe()
		if err != nil {
			c.t.Fatal(err)
		}
		c.storage[i].terminate()
		dir := c.storage[i].dir
		if err := os.CopyFS(dir+".copy", os.DirFS(dir)); err != nil {
			c.t.Fatal(err)
		}
		c.t.Cleanup(func() { os.RemoveAll(dir + ".copy") })
		c.restart(i)
		eventually(c.t, startTimeout, func() error {
			now, err := c.storage[i].describe()
			if err == nil && now.Generation <= before.Generation {
				err = fmt.Errorf("generation %d of %s is not raised", now.Generation, now.ID)
			}
			return err
		})
	}
}

// restoreDisks replaces the data directories by their copies.
func (c *cluster) restoreDisks(nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		c.storage[i].terminate()
	}
	for _, i := range nodes {
		dir := c.storage[i].dir
		if err := errors.Join(os.RemoveAll(dir), os.Rename(dir+".copy", dir)); err != nil {
			c.t.Fatal(err)
		}
		c.restart(i)
	}
}

// A storage node that continues from an older copy of its disk does not bring deleted
// values back. It is rebuilt from the others.
func TestOlderDiskIsRebuilt(t *testing.T) {
	c := startCluster(t, "")
	client := c.dial()
	if err := write(t, client, "k", "old", "all"); err != nil {
		t.Fatal(err)
	}
	c.copyDisks(0)
	eventually(t, startTimeout, func() error { return write(t, client, "k", "new", "all") })
	before, err := c.storage[0].describe()
	if err != nil {
		t.Fatal(err)
	}
	c.restoreDisks(0)
	eventually(t, time.Minute, func() error {
		if v, err := read(t, client, "k", "quorum"); err != nil || v != "new" {
			t.Fatalf("with an older disk: read %q, %v", v, err)
		}
		now, err := c.storage[0].describe()
		if err == nil && now.UUID == before.UUID {
			err = errors.New("the disk is not cleared yet")
		}
		return err
	})
	l, err := client.ListMigrations(t.Context(), &pb.ListMigrationsRequest{})
	if err != nil || len(l.GetMigrations()) != 1 {
		t.Fatalf("got migrations %v, error %v, want one", l.GetMigrations(), err)
	}
	awaitMigration(t, client, l.GetMigrations()[0].GetMigrationId(), "completed")
	eventually(t, startTimeout, func() error { return write(t, client, "other", "v", "all") })
	c.storage[1].kill() // the rebuilt node completes the quorum
	if v, err := read(t, client, "k", "quorum"); err != nil || v != "new" {
		t.Errorf("after the rebuild: read %q, %v", v, err)
	}
}

// Nothing is cleared if too few disks are up to date. Requests fail until an operator
// accepts the older ones.
func TestOlderDisksAreAccepted(t *testing.T) {
	c := startCluster(t, "")
	client := c.dial()
	if err := write(t, client, "k", "old", "all"); err != nil {
		t.Fatal(err)
	}
	c.copyDisks(0, 1)
	eventually(t, startTimeout, func() error { return write(t, client, "k", "new", "all") })
	file := filepath.Join(t.TempDir(), "full")
	if _, stderr, code := c.command("backup", "-out", file); code != 0 {
		t.Fatal(stderr)
	}
	c.restoreDisks(0, 1)
	eventually(t, startTimeout, func() error {
		_, err := read(t, client, "k", "quorum")
		if err == nil {
			t.Fatal("a quorum with two older disks answered")
		}
		if !strings.Contains(err.Error(), "storage-1: ") || !strings.Contains(err.Error(), "storage-2: ") || !strings.Contains(err.Error(), "accept-older") {
			return err
		}
		return nil
	})
	accept := []string{"node", "accept-older", "storage-1", "storage-2"}
	if _, stderr, code := c.command(accept...); code != 1 || !strings.Contains(stderr, "-yes") {
		t.Errorf("without a confirmation: exit %d, %q", code, stderr)
	}
	if _, err := read(t, client, "k", "quorum"); err == nil {
		t.Error("the disks were accepted without a confirmation")
	}
	if stdout, stderr, code := c.command(append(accept, "-yes")...); code != 0 || !strings.Contains(stdout, "storage-1, storage-2") {
		t.Fatalf("exit %d, %q, %q", code, stdout, stderr)
	}
	eventually(t, startTimeout, func() error { return write(t, client, "other", "v", "all") })
	if v, err := read(t, client, "k", "all"); err != nil || v != "new" {
		t.Errorf("read %q, %v: storage-3 has the newest value", v, err)
	}
	if _, stderr, code := c.command("backup", "-out", file+"2", "-since", file); code != 0 || !strings.Contains(stderr, "making a full backup") {
		t.Errorf("a backup since one that older disks do not have: exit %d, %q", code, stderr)
	}
}
