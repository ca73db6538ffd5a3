//go:build ci || soak

package faults

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/internal/table"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ring"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// diskBytes is the size of a storage node's disk, most of which stays empty.
const diskBytes = 4 << 30

// mountDisks reports whether disks can be mounted.
func mountDisks(t *testing.T) error {
	dir := t.TempDir()
	if err := mountDisk(dir); err != nil {
		return err
	}
	return runTool("umount", dir)
}

// mountDisk mounts a disk in memory, on which a storage node is alone.
func mountDisk(dir string) error {
	return runTool("mount", "-t", "tmpfs", "-o", fmt.Sprintf("size=%d", diskBytes), "none", dir)
}

func runTool(name string, args ...string) error {
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, bytes.TrimSpace(out))
	}
	return nil
}

// fillDisk shrinks the disk of a storage node until it is practically full.
func fillDisk(s *server, hold func()) {
	disk := filepath.Dir(s.Dir)
	resize := func(bytes uint64) error {
		return runTool("mount", "-o", fmt.Sprintf("remount,size=%d", bytes), disk)
	}
	harness.Eventually(s.t, 10*time.Second, func() error { // it fails if more has been written since
		var usage syscall.Statfs_t
		must.Succeed(s.t, syscall.Statfs(disk, &usage))
		return resize((usage.Blocks-usage.Bfree)*uint64(usage.Bsize) + 1<<20)
	})
	hold()
	must.Succeed(s.t, resize(diskBytes))
}

// restoreOldDisk replaces the data of a storage node with an earlier copy, and waits until it
// is rebuilt.
func restoreOldDisk(s *server, hold func()) {
	before := s.await(func(coord.NodeDescription) error { return nil })
	old := s.t.TempDir()
	s.offline(true, func() { must.Succeed(s.t, os.CopyFS(old, os.DirFS(s.Dir))) })
	s.unharmed(func() {
		s.await(func(now coord.NodeDescription) error {
			// A generation that only one coordinator knows could be lost with it.
			topology, err := s.Topology()
			if n := topology.Node(now.ID); err == nil && (n == nil || n.Generation <= before.Generation) {
				err = fmt.Errorf("generation %d of %s is not raised and recorded", now.Generation, now.ID)
			}
			return err
		})
		hold()
	})
	s.offline(false, func() {
		must.Succeed(s.t, os.RemoveAll(s.Dir))
		must.Succeed(s.t, os.CopyFS(s.Dir, os.DirFS(old)))
	})
	s.await(func(now coord.NodeDescription) error {
		if now.UUID == before.UUID {
			return fmt.Errorf("the disk of %s is not cleared", now.ID)
		}
		return s.round.settled()
	})
}

// interceptDisks reports whether disks can be frozen and slowed.
func interceptDisks(*testing.T) error { return harness.CheckDisks() }

// slowDisk lasts until a coordinator's verdict names the disk, and then a little longer.
func slowDisk(s *server, hold func()) {
	namesDisk := func(f *pb.Finding) bool {
		return strings.Contains(f.GetWhat(), "too slow") && strings.Contains(f.GetWhat(), s.ID)
	}
	s.Disk.Slow(3*time.Second, func() {
		attempt := 0
		harness.Eventually(s.t, 2*time.Minute, func() error {
			ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Second)
			defer cancel()
			attempt++
			status, err := s.round.api(attempt%len(s.round.conns)).GetStatus(ctx, &pb.GetStatusRequest{})
			if err == nil && !slices.ContainsFunc(status.GetVerdict().GetFindings(), namesDisk) {
				err = fmt.Errorf("the verdict does not name the slow disk of %s: %v", s.ID, status.GetVerdict())
			}
			if err != nil {
				harness.Pause(ctx, time.Second) // Each status asks all nodes, which would add to the load.
			}
			return err
		})
		hold()
	})
}

// slowAllDisks makes each sync of every disk take a twentieth of the write timeout, for longer than that timeout.
// So no quorum can go around a slow disk.
func slowAllDisks(s *server, hold func()) {
	if running := s.round.slowDisks.TryLock(); !running {
		return // The other lane has this fault, and the delays would add up.
	}
	defer s.round.slowDisks.Unlock()

	timeout := 5 * time.Second
	if *faultsShape == "separate" {
		timeout = time.Second
	}
	var all sync.WaitGroup
	for _, node := range s.round.having(roleStorage) {
		all.Go(func() {
			node.Disk.Slow(timeout/20, func() {
				time.Sleep(timeout)
				hold()
			})
		})
	}
	all.Wait()
	s.unharmed(func() { time.Sleep(2 * timeout) }) // The clients catch up before the disks are slow again.
}

// freezeDisk lasts until the node reports that its disk is frozen, and then a little longer.
func freezeDisk(s *server, hold func()) {
	s.Disk.Freeze(func() {
		s.await(func(now coord.NodeDescription) error {
			if now.Stalled == 0 {
				return fmt.Errorf("%s does not report its frozen disk", now.ID)
			}
			return nil
		})
		hold()
	})
}

// pad writes enough records for damageTable to the storage nodes of a tenant.
func (r *round) pad(tenant string) {
	for i := range 20 * len(r.cluster.Nodes) {
		value := make([]byte, 800)
		rand.Read(value) // so that it cannot be compressed
		write := &pb.WriteKeyValueRequest{
			TenantId: tenant, Key: fmt.Sprint("padding-", i), Value: value, Consistency: "all",
		}
		harness.Eventually(r.t, harness.StartTimeout, func() error {
			ctx, cancel := context.WithTimeout(r.t.Context(), 10*time.Second)
			defer cancel()
			_, err := r.api(0).WriteKeyValue(ctx, write)
			return err
		})
	}
}

// damageTable restarts a storage node with a corrupt block of records, and waits until it is healed.
func damageTable(s *server, _ func()) {
	harness.Eventually(s.t, time.Minute, func() error {
		var err error
		s.offline(true, func() { err = corruptNewestTable(s.nodeDir()) }) // The start writes the log to a table.
		if err != nil {
			return err
		}
		// The node reads all records when it starts, but it may no longer use that block.
		noticed := s.Logged("is corrupt")
		for end := time.Now().Add(5 * time.Second); noticed() != nil && time.Now().Before(end); {
			time.Sleep(50 * time.Millisecond)
		}
		return noticed()
	})
	s.await(func(now coord.NodeDescription) error {
		if now.Damaged != nil || s.Logged("removed a damaged range")() != nil {
			return fmt.Errorf("%s has not removed its damage", now.ID)
		}
		return s.round.settled()
	})
}

// corruptNewestTable corrupts the newest table that has enough records.
func corruptNewestTable(dir string) error {
	names, _ := filepath.Glob(filepath.Join(dir, "*.sst")) // the pattern is valid
	failures := []error{errors.New("no table can be damaged")}
	for _, name := range slices.Backward(names) {
		content, err := os.ReadFile(name)
		if err == nil {
			_, err = table.Corrupt(content, ring.Token(mathrand.Uint64()))
		}
		if err == nil {
			return os.WriteFile(name, content, 0o600)
		}
		failures = append(failures, fmt.Errorf("%s: %w", name, err))
	}
	return errors.Join(failures...)
}
