//go:build soak

package upgrade

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/drivers"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

// storedUsers is the number of indexed documents that no worker changes.
func storedUsers() int { return *storedKeys/10 + 1 }

func userKey(i int) string { return fmt.Sprint("user/", i) }

// userValue has a time without a zone, which an index from before cluster version 9 holds as text.
func userValue(i int) string {
	return fmt.Sprintf(`{"email": "%d@example.com", "joined": "2026-05-01 12:00:00"}`, i)
}

// storeUsers loads the users, and declares their indexes with the command line of a program.
func storeUsers(through harness.Endpoint, program string) {
	load(through.T, through, storedUsers(), userKey, userValue)
	for _, index := range []string{"user/ joined", "-unique user/ email"} {
		args := strings.Fields("index create -tenants * -addr " + through.GRPC + " " + index)
		must.Succeed(through.T, drivers.Run(exec.Command(program, args...)))
	}
}

// awaitRebuild waits until the indexes are rebuilt and checked. All users must then be found by their time as an
// instant, which only the new entries allow.
func awaitRebuild(c *harness.Cluster, l *harness.Load) {
	began := time.Now()
	before := l.Done.Load()
	for _, m := range c.Coordinators {
		harness.Eventually(c.T, 30*time.Minute, func() error {
			l.Await(5, time.Minute) // The rebuild may stall no worker.
			stdout, stderr, code := m.Command("status")
			if code != 0 || strings.Contains(stdout, "is rebuilding") || strings.Contains(stdout, "not passed") {
				return fmt.Errorf("the rebuild has not ended:\n%s%s", stdout, stderr)
			}
			return nil
		})
	}
	c.T.Logf("%d operations ran during the rebuild, which took %v", l.Done.Load()-before, time.Since(began))

	joined := client.Query{Prefix: "user/", Where: client.Where{"joined": "2026-05-01T12:00:00Z"}}
	found := must.Value(c.Client(client.Options{}).Count(c.T.Context(), joined))(c.T)
	if found != storedUsers() {
		c.T.Errorf("the rebuilt index finds %d of %d users", found, storedUsers())
	}
}

// contest lets the workers compete for a few addresses under the unique index. It notices a duplicate at once, because
// a check at the end would miss one that has been deleted since.
type contest struct {
	t              *testing.T
	client         *client.Client
	holders        [4]atomic.Int64 // Each address has the number of its worker plus 1, or 0.
	taken, refused atomic.Int64
}

// compete is a step that must fail to take the address of a stored user. It then frees one of the few addresses if
// the worker holds it, and otherwise tries to take it.
func (c *contest) compete(worker, _ int) error {
	ctx := c.t.Context()
	copied := userValue(rand.N(storedUsers()))
	err := c.client.Put(ctx, fmt.Sprint("user/copy-", worker), []byte(copied))
	if !errors.Is(err, client.ErrNotUnique) {
		return fmt.Errorf("a copy of the stored user %s: got %v, want ErrNotUnique", copied, err)
	}

	address := rand.N(len(c.holders))
	holder := &c.holders[address]
	me := int64(worker + 1)
	// An attempt that is in doubt may take effect later. With a key of its own, it cannot free another address.
	key := fmt.Sprint("user/rival-", worker, "-", address)
	if holder.Load() == me {
		holder.Store(0)
		return c.client.Delete(ctx, key)
	}

	err = c.client.Put(ctx, key, fmt.Appendf(nil, `{"email": "wanted-%d@example.com"}`, address))
	if errors.Is(err, client.ErrNotUnique) {
		c.refused.Add(1)
		return nil
	}
	if err != nil {
		return err
	}
	c.taken.Add(1)
	other := holder.Swap(me)
	if other != 0 {
		return fmt.Errorf("%s has got the address that worker %d holds", key, other-1)
	}
	return nil
}

// check expects that addresses have changed hands, and that the cluster finds no duplicate.
func (c *contest) check(through harness.Endpoint) {
	c.t.Logf("unique values were taken %d times, and refused %d times", c.taken.Load(), c.refused.Load())
	if c.taken.Load() <= int64(len(c.holders)) || c.refused.Load() == 0 {
		c.t.Error("the workers have not competed")
	}
	c.t.Log(through.Run("index", "check", "-tenant", "default"))
}
