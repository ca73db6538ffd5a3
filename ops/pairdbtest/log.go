package pairdbtest

import (
	"io"
	"sync"
	"testing"
)

// testLog writes to the output of a test until the test ends, after which that output would panic. A cluster can log
// later, because its shutdown does not wait for a health probe that hangs.
type testLog struct {
	mu  sync.Mutex
	out io.Writer
}

func newTestLog(t testing.TB) *testLog {
	l := &testLog{out: t.Output()}
	t.Cleanup(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.out = io.Discard
	})
	return l
}

func (l *testLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.out.Write(line)
}
