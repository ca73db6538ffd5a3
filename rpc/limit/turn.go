package limit

import (
	"context"
	"runtime"
	"time"
)

// Costly work runs in turns. One tenant gets at most half of the cores, and all tenants together three quarters, so
// that cheap requests find a free core. Work queues for a turn of the tenant first, and then for a turn of the
// coordinator. The second queue thus holds only a few entries of each tenant, and serves the tenants in rotation.
func tenantTurns() int { return max(runtime.GOMAXPROCS(0)/2, 1) }
func allTurns() int    { return max(runtime.GOMAXPROCS(0)*3/4, 2) }

var errNoTurn = reject(ErrOverloaded, defaultRetry,
	"too much work on large values, transactions and scripts is waiting for a core")

// AwaitTurn waits until the tenant may do costly work. The wait fails with a *Rejection after three quarters of the
// time until the deadline, so that the client still learns that nothing has happened. After a success, the caller must
// call EndTurn, and must not wait for a client or another turn meanwhile.
func (a Account) AwaitTurn(ctx context.Context, deadline time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, time.Until(deadline)/4*3)
	defer cancel()
	if take(ctx, a.tenant.turns) {
		if take(ctx, a.limiter.turns) {
			return nil
		}
		<-a.tenant.turns
	}
	a.limiter.shed.Add(1)
	return errNoTurn
}

func take(ctx context.Context, turns chan<- struct{}) bool {
	if ctx.Err() != nil {
		return false
	}
	select {
	case turns <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// EndTurn ends the costly CPU work that AwaitTurn has permitted, so that other work can run.
func (a Account) EndTurn() {
	<-a.limiter.turns
	<-a.tenant.turns
}

// Compute implements coord.Scheduler. Every error is a *Rejection.
func (l *Limiter) Compute(ctx context.Context, id string, deadline time.Time, held int, work func()) error {
	memory := Reservation{Account: l.Account(id)}
	defer memory.Release()
	if err := memory.Grow(held); err != nil {
		return err
	}
	if err := memory.AwaitTurn(ctx, deadline); err != nil {
		return err
	}
	defer memory.EndTurn()
	work()
	return nil
}
