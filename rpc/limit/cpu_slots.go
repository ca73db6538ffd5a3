package limit

import (
	"context"
	"runtime"
	"time"
)

// Costly work needs a CPU slot, which is the right to use one core. One tenant gets at most half of the cores, and all
// tenants together three quarters, so that cheap requests find a free core. Work queues for a slot of the tenant first,
// and then for a slot of the coordinator. The second queue thus holds only a few entries of each tenant, and serves the
// tenants in rotation.
func tenantCPUSlots() int { return max(runtime.GOMAXPROCS(0)/2, 1) }
func allCPUSlots() int    { return max(runtime.GOMAXPROCS(0)*3/4, 2) }

var errNoCPUSlot = reject(ErrOverloaded, defaultRetry,
	"too much work on large values, transactions and scripts is waiting for a core")

// AwaitCPUSlot waits until the tenant may do costly work. The wait fails with a *Rejection after three quarters of the
// time until the deadline, so that the client still learns that nothing has happened. After a success, the caller must
// call ReleaseCPUSlot, and must not wait for a client or another slot meanwhile.
func (a Account) AwaitCPUSlot(ctx context.Context, deadline time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, time.Until(deadline)/4*3)
	defer cancel()
	if take(ctx, a.tenant.cpuSlots) {
		if take(ctx, a.limiter.cpuSlots) {
			return nil
		}
		<-a.tenant.cpuSlots
	}
	a.limiter.shed.Add(1)
	return errNoCPUSlot
}

func take(ctx context.Context, slots chan<- struct{}) bool {
	if ctx.Err() != nil {
		return false
	}
	select {
	case slots <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// ReleaseCPUSlot gives back the slot from AwaitCPUSlot, so that other work can run.
func (a Account) ReleaseCPUSlot() {
	<-a.limiter.cpuSlots
	<-a.tenant.cpuSlots
}

// Compute implements coord.Scheduler. Every error is a *Rejection.
func (l *Limiter) Compute(ctx context.Context, id string, deadline time.Time, held int, work func()) error {
	memory := Reservation{Account: l.Account(id)}
	defer memory.Release()
	if err := memory.Grow(held); err != nil {
		return err
	}
	if err := memory.AwaitCPUSlot(ctx, deadline); err != nil {
		return err
	}
	defer memory.ReleaseCPUSlot()
	work()
	return nil
}
