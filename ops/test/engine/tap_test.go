package engine_test

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// tap intercepts the calls of a coordinator on keys. The newest rule that matches applies.
type tap struct {
	mu    sync.Mutex
	rules []*rule

	gates    atomic.Pointer[map[string]chan struct{}] // See tapped.Scan.
	ignorant atomic.Bool                              // See tapped.Catalog.
	short    atomic.Bool                              // short limits the pages of scans by name to one key.
	catalogs sync.Map
	buggy    atomic.Bool // See tap.panicInBatch.

	pauses atomic.Pointer[pauses] // See pausedStore.

	scanTime      atomic.Int64 // scanTime is the time.Duration that each scan by name takes.
	claimingScans atomic.Int64
	onReport      atomic.Pointer[func(coord.ReportRequest)]
}

type rule struct {
	tap     *tap
	matches match
	act     func(call *coord.Call, send func())
	calls   atomic.Int64
	hit     chan struct{} // closed by the first call
	lifted  chan struct{}
}

type match func(*coord.Call) bool

func anyCall(*coord.Call) bool    { return true }
func onRecord(c *coord.Call) bool { return coord.IsRecordKey(c.Key) }

// on matches the calls on a key that are of one of the kinds, or of any kind if there are none.
func on(key string, kinds ...coord.CallKind) match {
	isKey := func(k coord.RoundKey) bool { return k.Key == key }
	return func(c *coord.Call) bool {
		named := c.Key == key || (c.Round != nil && slices.ContainsFunc(c.Round.Keys, isKey))
		return named && (kinds == nil || slices.Contains(kinds, c.Kind))
	}
}

func (t *tap) install(o *engine.Options) {
	wall := o.Wall
	o.Wall = func() time.Time {
		t.panicInBatch()
		return wall()
	}
	if o.Idempotency != nil {
		o.Idempotency = pausedStore{o.Idempotency, t}
	}
	connect := o.Connect
	o.Connect = func(n coord.StorageNode) (coord.Replica, error) {
		r, err := connect(n)
		return tapped{r, t}, err
	}
}

type tapped struct {
	coord.Replica
	tap *tap
}

func (r tapped) Do(call *coord.Call) {
	r.tap.mu.Lock()
	rules := slices.Clone(r.tap.rules)
	r.tap.mu.Unlock()
	for _, rule := range slices.Backward(rules) {
		if rule.matches(call) {
			if rule.calls.Add(1) == 1 {
				close(rule.hit)
			}
			rule.act(call, func() { r.Replica.Do(call) })
			return
		}
	}
	r.Replica.Do(call)
}

func (t *tap) add(m match, act func(r *rule, call *coord.Call, send func())) *rule {
	r := &rule{tap: t, matches: m, hit: make(chan struct{}), lifted: make(chan struct{})}
	r.act = func(call *coord.Call, send func()) { act(r, call, send) }
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rules = append(t.rules, r)
	return r
}

// lift removes the rule, and sends the calls that it holds.
func (r *rule) lift() {
	r.tap.mu.Lock()
	defer r.tap.mu.Unlock()
	if i := slices.Index(r.tap.rules, r); i >= 0 {
		r.tap.rules = slices.Delete(r.tap.rules, i, i+1)
		close(r.lifted)
	}
}

// heal lifts all rules.
func (t *tap) heal() {
	t.mu.Lock()
	rules := slices.Clone(t.rules)
	t.mu.Unlock()
	for _, r := range rules {
		r.lift()
	}
}

// await waits for the first call, if that comes within a few seconds, and a little longer.
func (r *rule) await() {
	select {
	case <-r.hit:
	case <-time.After(3 * time.Second):
	}
	time.Sleep(5 * time.Millisecond)
}

// count only counts calls.
func (t *tap) count(m match) *rule {
	return t.add(m, func(_ *rule, _ *coord.Call, send func()) { send() })
}

// reject makes calls fail without effect.
func (t *tap) reject(m match) *rule {
	return t.add(m, func(_ *rule, call *coord.Call, _ func()) { call.Finish(coord.ErrReplicaRejected) })
}

// hold delays calls until the rule is lifted.
func (t *tap) hold(m match) *rule { return t.delay(m, time.Hour) }

// delay delays calls, at most until the rule is lifted.
func (t *tap) delay(m match, d time.Duration) *rule {
	return t.add(m, func(r *rule, call *coord.Call, send func()) {
		go func() {
			select {
			case <-r.lifted:
			case <-time.After(d):
			case <-time.After(time.Until(call.Deadline)):
				call.Finish(coord.ErrReplicaUnavailable)
				return
			}
			send()
		}()
	})
}

// loseResponses lets calls take effect, and then fail.
func (t *tap) loseResponses(m match) *rule {
	return t.add(m, func(_ *rule, call *coord.Call, send func()) {
		call.Caller = loser{call.Caller}
		send()
	})
}

type loser struct{ coord.Caller }

func (l loser) Done(call *coord.Call) {
	call.Err = coord.ErrReplicaUnavailable
	l.Caller.Done(call)
}

// holdResponses lets calls take effect, and delays their responses until the rule is lifted.
func (t *tap) holdResponses(m match) *rule {
	return t.add(m, func(r *rule, call *coord.Call, send func()) {
		call.Caller = holder{call.Caller, r.lifted}
		send()
	})
}

type holder struct {
	coord.Caller
	lifted <-chan struct{}
}

func (h holder) Done(call *coord.Call) {
	go func() {
		<-h.lifted
		h.Caller.Done(call)
	}()
}

// stall sends calls, but stops the goroutine that sends the nth until the rule is lifted.
func (t *tap) stall(m match, nth int64) *rule {
	return t.add(m, func(r *rule, _ *coord.Call, send func()) {
		stop := r.calls.Load() == nth
		send()
		if stop {
			<-r.lifted
		}
	})
}
