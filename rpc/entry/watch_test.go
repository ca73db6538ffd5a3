package entry

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/virtualtime"
)

func TestOnlyASlowSendEndsAWatch(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var sending sendTimer
		var stalled time.Time
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		err := sending.supervise(func() error {
			for range 5 {
				sending.set(time.Now())
				time.Sleep(watchSendTimeout - time.Second)
				sending.set(time.Time{})
				time.Sleep(watchSendTimeout + 7*time.Second)
			}
			stalled = time.Now()
			sending.set(stalled)
			<-ctx.Done()
			return nil
		})
		if !errors.Is(err, coord.ErrOverloaded) || time.Since(stalled) != watchSendTimeout {
			t.Errorf("%v after the client has stalled, the watch ends with %v", time.Since(stalled), err)
		}
	})
}
