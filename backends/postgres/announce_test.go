package postgres

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/postgrestest"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// After an outage, all coordinators renew their expired announcements at once.
func TestExpiredAnnouncementsAreRenewedWithoutDeadlock(t *testing.T) {
	s := opened(t, Options{URL: postgrestest.Shared(t).Database(t)})
	for round := 0; round < 10 && !t.Failed(); round++ {
		var all sync.WaitGroup
		for i := range 8 {
			all.Go(func() {
				self := coord.RunningCoordinator{Writer: coord.Writer{ID: fmt.Sprint("c", i), Incarnation: 1}}
				if err := s.Announce(t.Context(), self, 50*time.Millisecond); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		must.Eventually(t, "the announcements expire", func() bool {
			return len(must.Value(s.Coordinators(t.Context()))(t)) == 0
		})
	}
}
