package client

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func TestLeaseNoticesThatTheMachineHasSlept(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := &Lease{end: momentOf(time.Now().Add(time.Hour))}
		l.ctx, l.cancel = context.WithCancelCause(t.Context())
		go l.expire()
		synctest.Wait()
		l.mu.Lock()
		l.end.wall = l.end.wall.Add(-time.Hour) // An hour has passed on the wall clock alone.
		l.mu.Unlock()
		time.Sleep(time.Second)
		synctest.Wait()
		if err := context.Cause(l.Context()); !errors.Is(err, ErrLeaseLost) {
			t.Errorf("a second after the sleep: %v", err)
		}
	})
}
