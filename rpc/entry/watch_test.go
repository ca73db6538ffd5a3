package entry

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
)

func TestOnlyASlowSendEndsAWatch(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var stalled time.Time
		err := newTraffic(nil).Stream(t.Context(), func(ctx context.Context, sending func(bool)) error {
			for range 5 {
				sending(true)
				time.Sleep(sendTimeout - time.Second)
				sending(false)
				time.Sleep(sendTimeout + 7*time.Second)
			}
			stalled = time.Now()
			sending(true)
			<-ctx.Done()
			return nil
		})
		if !errors.Is(err, coord.ErrOverloaded) || time.Since(stalled) != sendTimeout {
			t.Errorf("%v after the client has stalled, the watch ends with %v", time.Since(stalled), err)
		}
	})
}
