package workers

import (
	"testing"
	"testing/synctest"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

// Each test also shows that no goroutine outlives Close, because virtualtime.Test would fail.

func TestSuccessiveWorkSharesOneGoroutine(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var p Pool
		defer p.Close()
		done := 0
		for range 10 {
			p.Go(func() { done++ })
			synctest.Wait()
		}
		if done != 10 || len(p.idle) != 1 {
			t.Errorf("%d goroutines have done %d pieces of work, want 1 and 10", len(p.idle), done)
		}
	})
}

func TestWorkWaitsForNoOtherWork(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var p Pool
		defer p.Close()
		const pieces = 2 * maxIdle
		started := make(chan struct{}, pieces)
		proceed := make(chan struct{})
		for range pieces {
			p.Go(func() {
				started <- struct{}{}
				<-proceed
			})
		}
		synctest.Wait()
		close(proceed)
		if len(started) != pieces {
			t.Errorf("%d of %d pieces of work have started", len(started), pieces)
		}

		synctest.Wait()
		if len(p.idle) != maxIdle {
			t.Errorf("the pool keeps %d goroutines, want %d", len(p.idle), maxIdle)
		}
	})
}

func TestClosedAndNilPoolsStillWork(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		closed := new(Pool)
		closed.Close()
		for _, p := range []*Pool{closed, nil} {
			done := make(chan struct{})
			p.Go(func() { close(done) })
			<-done
		}
	})
}
