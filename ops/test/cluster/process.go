package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// process is one lifetime of a coordinator or storage node. It counts the calls
// in progress, because nothing may use an engine or node after its Close.
type process struct {
	ctx    context.Context // ends when the process is killed
	cancel context.CancelFunc
	mu     sync.Mutex
	calls  sync.WaitGroup
}

func newProcess() *process {
	p := new(process)
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// run calls f with a context that also ends with the process. It reports
// false, without calling f, if the process is dead.
func (p *process) run(ctx context.Context, f func(context.Context)) bool {
	p.mu.Lock()
	if p.dead() {
		p.mu.Unlock()
		return false
	}
	p.calls.Add(1)
	p.mu.Unlock()
	defer p.calls.Done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	f(ctx)
	return true
}

func (p *process) dead() bool { return p.ctx.Err() != nil }

func (p *process) kill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cancel()
}

// clock is the wall clock of a machine.
type clock struct {
	skew   atomic.Int64
	jumped atomic.Int64 // jumped is when the skew has last changed, in Unix nanoseconds.
	behind atomic.Int64 // behind is an error that is no fault, and so outlasts Cluster.Heal.
}

func (k *clock) now() time.Time {
	return time.Now().Add(time.Duration(k.skew.Load() - k.behind.Load())).Round(0)
}

// set reports whether the skew has changed.
func (k *clock) set(skew time.Duration) bool {
	changed := k.skew.Swap(int64(skew)) != int64(skew)
	if changed {
		k.jumped.Store(time.Now().UnixNano())
	}
	return changed
}

// steadySince reports whether the clock has not jumped since a time, and is off by at most some skew.
func (k *clock) steadySince(t time.Time, most time.Duration) bool {
	return k.jumped.Load() < t.UnixNano() && time.Duration(k.skew.Load()).Abs() <= most
}

// sleep reports false if ctx ended first.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
