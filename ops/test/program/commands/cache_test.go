//go:build soak

package commands

import (
	"crypto/rand"
	"flag"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

var (
	cacheRate  = flag.Int("e2e.cache-rate", 100, "writes per second of TestCacheStaysWithinQuota")
	cacheValue = flag.Int("e2e.cache-value", 990, "bytes of a value of TestCacheStaysWithinQuota")
	cacheTime  = flag.Duration("e2e.cache-time", time.Minute, "duration of TestCacheStaysWithinQuota")
)

// A tenant writes new keys with a TTL at a fixed rate, and its quota is twice its live size.
// The log has its size by the quota and on disk.
func TestCacheStaysWithinQuota(t *testing.T) {
	const ttl, keyBytes, workers = 10, 10, 64 // ttl in seconds
	live := int64(*cacheRate * ttl * (keyBytes + *cacheValue))
	p := harness.StartDev(t, "-data", t.TempDir())
	p.Run("tenant", "set-limits", "default", "-stored-bytes", fmt.Sprint(2*live))
	c := p.Client(client.Options{})

	// Writes that are over a second late are dropped, because catching up would raise the live size.
	due := make(chan int, *cacheRate)
	var written atomic.Int64
	var writers sync.WaitGroup
	for range workers {
		writers.Go(func() {
			for n := range due {
				value := make([]byte, *cacheValue)
				rand.Read(value) // so that it cannot be compressed
				_, err := c.Write(t.Context(), client.WriteRequest{
					Key: fmt.Sprintf("%0*d", keyBytes, n), Value: value, TTL: ttl * time.Second,
				})
				if err != nil {
					t.Errorf("write %d: %v", n, err)
					return
				}
				written.Add(1)
			}
		})
	}
	began := time.Now()
	writers.Go(func() {
		defer close(due)
		for n := 0; time.Since(began) < *cacheTime && !t.Failed(); time.Sleep(10 * time.Millisecond) {
			for ; n < int(time.Since(began).Seconds()*float64(*cacheRate)); n++ {
				select {
				case due <- n:
				default:
				}
			}
		}
	})
	defer writers.Wait()

	api := p.Dial()
	var counted, onDisk int64 // the highest
	for second := 1; time.Since(began) < *cacheTime && !t.Failed(); second++ {
		time.Sleep(time.Until(began.Add(time.Duration(second) * time.Second)))
		limits, err := api.GetTenantLimits(t.Context(), &pb.GetTenantLimitsRequest{TenantId: "default"})
		if err != nil {
			t.Fatal(err)
		}
		tables, all := filesSize(p.Dir)
		counted = max(counted, limits.GetStoredBytes())
		onDisk = max(onDisk, all)
		if second%60 == 0 {
			t.Logf("after %d s: %d bytes counted; three nodes have %d bytes of files, %d of them tables",
				second, limits.GetStoredBytes(), all, tables)
		}
	}
	writers.Wait()
	t.Logf("%d values in %v; %d bytes live; at most %d counted, and %d in files",
		written.Load(), time.Since(began).Round(time.Millisecond), live, counted, onDisk)
	if counted < live/2 || counted > 2*live {
		t.Errorf("at most %d bytes were counted, want between half and twice the %d live ones", counted, live)
	}
}

// filesSize returns the bytes of the storage nodes' tables, and of all their files, in the directory of dev mode.
func filesSize(dir string) (tables, all int64) {
	nodes, _ := filepath.Glob(filepath.Join(dir, "storage*")) // the pattern is valid
	for _, node := range nodes {
		_ = filepath.WalkDir(node, func(path string, entry fs.DirEntry, err error) error {
			if err != nil {
				return nil // compactions remove files
			}
			if info, err := entry.Info(); err == nil && !info.IsDir() {
				all += info.Size()
				if ext := filepath.Ext(path); ext == ".sst" || ext == ".blob" {
					tables += info.Size()
				}
			}
			return nil
		})
	}
	return tables, all
}
