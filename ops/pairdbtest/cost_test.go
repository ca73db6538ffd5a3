package pairdbtest_test

import (
	"io"
	"os"
	"runtime"
	"testing"

	"go.uber.org/goleak"

	"github.com/pairdb/coordinator/ops/pairdbtest"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func memoryInUse() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapInuse + m.StackInuse)
}

func TestManyClustersAreSmallAndLeaveNothing(t *testing.T) {
	tier.Long(t)
	const most = 20 << 20
	clusters := int64(50)
	if virtualtime.RaceDetector {
		clusters = 3 // Under the race detector, the idle work of a few more clusters can saturate a small machine.
	}
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	t.Chdir(dir)
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	t.Run("all at once", func(t *testing.T) {
		before := memoryInUse()
		for range clusters {
			db := pairdbtest.Start(t)
			db.Reset()
			must.Succeed(t, db.Client.Put(t.Context(), "k", []byte("v")))
		}
		each := (memoryInUse() - before) / clusters
		t.Logf("%d clusters of %d KiB each", clusters, each>>10)
		if each > most {
			t.Errorf("a cluster uses %d bytes, want at most %d", each, most)
		}
		if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
			t.Errorf("the clusters have the files %v, %v", files, err)
		}
	})
}

// quiet is a benchmark without a log, whose clean-up can run early.
type quiet struct {
	testing.TB
	cleanUp func()
}

func (*quiet) Output() io.Writer  { return io.Discard }
func (q *quiet) Cleanup(f func()) { q.cleanUp = f }

func BenchmarkStartWriteStop(b *testing.B) {
	for b.Loop() {
		q := &quiet{TB: b}
		must.Succeed(b, pairdbtest.Start(q).Client.Put(b.Context(), "k", nil))
		q.cleanUp()
	}
}

func BenchmarkNewTenant(b *testing.B) {
	q := &quiet{TB: b}
	db := pairdbtest.Start(q)
	defer q.cleanUp()
	for b.Loop() {
		db.NewTenant()
	}
}

func BenchmarkReset(b *testing.B) {
	q := &quiet{TB: b}
	db := pairdbtest.Start(q)
	defer q.cleanUp()
	for b.Loop() {
		db.Reset()
	}
}
