package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

const (
	requestTimeout = time.Second
	// maxAttempts keeps the retries of a request well within IdempotencyTTL.
	maxAttempts = 5
)

// Workload starts clients, and returns a check of what they observed. The check
// runs after the replicas have converged, and reports violations with Errorf.
// A cluster runs each kind of workload at most once.
type Workload func(*Cluster) (check func())

// clients is the state of a cluster's workloads.
type clients struct {
	stopping  atomic.Bool
	active    sync.WaitGroup
	observers []*process
	checks    []func()
	history   history
	tags      []string // tags are the hash tags of the keys, with their braces (see Tags).

	backupChecks []backupCheck
	stamped      sync.Map // stamped has a request that has succeeded, for each stamp.

	lastID, succeeded, failed atomic.Int64
}

// Start starts workloads.
func (c *Cluster) Start(workloads ...Workload) {
	for _, w := range workloads {
		c.clients.checks = append(c.clients.checks, w(c))
	}
}

// checkBackups adds a check of each backup that the workload Backups takes.
func (c *Cluster) checkBackups(check backupCheck) {
	c.clients.backupChecks = append(c.clients.backupChecks, check)
}

// Client calls step again and again until Stop, after random pauses of up to pause.
func (c *Cluster) Client(pause time.Duration, step func()) {
	c.clients.active.Go(func() {
		for time.Sleep(upTo(c.Rand, pause)); !c.clients.stopping.Load(); time.Sleep(upTo(c.Rand, pause)) {
			step()
		}
	})
}

// observe runs f until the cluster closes.
func (c *Cluster) observe(f func(context.Context)) {
	p := newProcess()
	c.clients.observers = append(c.clients.observers, p)
	p.calls.Go(func() { f(p.ctx) })
}

func (cl *clients) stopObservers() {
	for _, p := range cl.observers {
		p.kill()
		p.calls.Wait()
	}
}

// Stop stops all clients except watches, and waits for their requests.
func (c *Cluster) Stop() {
	c.clients.stopping.Store(true)
	c.clients.active.Wait()
}

// Requests returns how many requests of the workloads have succeeded and failed.
func (c *Cluster) Requests() (succeeded, failed int64) {
	return c.clients.succeeded.Load(), c.clients.failed.Load()
}

// Verify stops the clients, ends all faults, waits until the replicas converge,
// and checks what the workloads observed.
func (c *Cluster) Verify() { c.verifyAfter(c.Converge) }

// VerifyMajorities is like Verify, for a cluster without hints and anti-entropy. A replica may stay stale there, but a
// majority must hold each key, and a former replica must drop its copies.
func (c *Cluster) VerifyMajorities() { c.verifyAfter(c.awaitMajorities) }

func (c *Cluster) verifyAfter(settle func()) {
	c.Stop()
	c.Heal()
	settle()
	c.Recount()

	for _, check := range c.clients.checks {
		check()
	}
	for _, violation := range c.clients.history.violations() {
		c.Errorf("%s", violation)
	}
}

// uniqueID returns a name that no other request has.
func (c *Cluster) uniqueID() string { return fmt.Sprint("v", c.clients.lastID.Add(1)) }

// outcome is what a client knows about the effect of its request.
type outcome string

const (
	succeeded  outcome = "ok"
	notApplied outcome = "not_applied"
	inDoubt    outcome = "in_doubt"
)

// outcomeOf counts a request that has ended, and returns its outcome.
func (c *Cluster) outcomeOf(err error) outcome {
	if err == nil {
		c.clients.succeeded.Add(1)
		return succeeded
	}
	c.clients.failed.Add(1)
	if failure, ok := errors.AsType[*coord.WriteError](err); ok && failure.Outcome != coord.InDoubt {
		return notApplied
	}
	return inDoubt
}

// attempt is a request with all its retries.
type attempt struct {
	called, returned time.Duration
	outcome          outcome
	path             string // the coordinators that were used, and their errors
}

func (a attempt) String() string {
	return fmt.Sprintf("%.6f-%.6f %s via%s", a.called.Seconds(), a.returned.Seconds(), a.outcome, a.path)
}

// cutAt returns what the client would know after a power failure at a moment.
func (a attempt) cutAt(moment time.Duration) attempt {
	switch {
	case a.called > moment:
		a.outcome = notApplied
	case a.returned >= moment:
		a.outcome = inDoubt
	}
	return a
}

// backupAt returns the read that a backup amounts to.
func backupAt(moment time.Duration) attempt { return attempt{moment, moment, succeeded, " the backup"} }

// errFinal marks a failure that a client does not retry.
var errFinal = errors.New("the failure is final")

// send sends a request to a random coordinator. If it is idempotent, send
// retries it through the next ones.
func (c *Cluster) send(idempotent bool, request func(context.Context, *engine.Coordinator) error) attempt {
	return c.sendFrom(c.Rand.IntN(len(c.Coordinators)), requestTimeout, idempotent, request)
}

func (c *Cluster) sendFrom(
	first int, timeout time.Duration, idempotent bool, request func(context.Context, *engine.Coordinator) error,
) attempt {
	a := attempt{called: c.Now(), outcome: notApplied}
	for i := range maxAttempts {
		co := c.Coordinators[(first+i)%len(c.Coordinators)]
		ctx, cancel := context.WithTimeout(c.ctx, timeout)
		err := co.Call(ctx, request)
		cancel()
		a.path += " " + co.ID
		if result := c.outcomeOf(err); result == succeeded {
			a.outcome = succeeded
			// A client retries after a success, too, if the response was lost.
			if !idempotent || c.Rand.IntN(4) > 0 {
				break
			}
		} else {
			a.path += fmt.Sprintf(" (%v)", err)
			if a.outcome == notApplied {
				a.outcome = result
			}
			if !idempotent || errors.Is(err, errFinal) {
				break
			}
		}
		time.Sleep(upTo(c.Rand, 100*time.Millisecond))
	}
	a.returned = c.Now()
	return a
}

// idempotencyKey returns id for half of the requests, and none for the others.
func (c *Cluster) idempotencyKey(id string) string {
	if c.Rand.IntN(2) == 0 {
		return ""
	}
	return id
}

// update sends a conditional update whose response is a string.
func (c *Cluster) update(key, id string, f func(found string) (coord.Mutation, string)) (response string, a attempt) {
	req := coord.UpdateRequest{
		Tenant: Tenant, Key: key, NeedsValue: true, IdempotencyKey: c.idempotencyKey(id),
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) { return f(string(found.Value)) },
		Encode: func(response any) []byte { return []byte(response.(string)) },
		Decode: func(b []byte) (any, error) { return string(b), nil },
	}
	responded := false
	req.Stamp = c.stamp(req.IdempotencyKey)
	a = c.send(req.IdempotencyKey != "", c.recorded(req.Stamp, func(ctx context.Context, e *engine.Coordinator) error {
		result, err := e.Writes.Update(ctx, coord.Free{}, req)
		if err != nil {
			return err
		}
		if responded && result.Response != response {
			c.Errorf("update %s of key %s got the response %q, and its retry %q", id, key, response, result.Response)
		}
		response = result.Response.(string)
		responded = true
		return nil
	}))
	return response, a
}

// read returns the value of a key, which is empty if the key does not exist.
func read(ctx context.Context, e *engine.Coordinator, key string) (string, error) {
	result, err := e.Locks.Read(ctx, coord.Free{}, coord.ReadRequest{Tenant: Tenant, Key: key})
	if errors.Is(err, coord.ErrKeyNotFound) {
		return "", nil
	}
	return string(result.Value), err
}

// Get reads a key of Tenant at quorum. The value is empty if the key does not exist.
func (c *Cluster) Get(key string) string {
	value, err := read(c.ctx, c.Engine(), key)
	c.Must(err)
	return value
}

// Put writes a key of Tenant at quorum. An empty value deletes the key.
func (c *Cluster) Put(key, value string) {
	req := coord.WriteRequest{Tenant: Tenant, Key: key, Value: []byte(value), Delete: value == ""}
	c.Must(WriteAsClient(c.ctx, c.Engine(), req))
}

// WriteAsClient runs a plain write as the ports do, and so obeys unique indexes.
func WriteAsClient(ctx context.Context, e *engine.Coordinator, req coord.WriteRequest) error {
	_, err := AttemptWrite(ctx, e, req)
	return err
}

// AttemptWrite is WriteAsClient with the result.
func AttemptWrite(ctx context.Context, e *engine.Coordinator, req coord.WriteRequest) (coord.WriteResult, error) {
	w := &writeWaiter{done: make(chan error, 1)}
	e.Writes.StartWrite(ctx, coord.Free{}, req, w)
	err := <-w.done
	return w.result, err
}

// writeWaiter receives the result of a write.
type writeWaiter struct {
	result coord.WriteResult
	done   chan error
}

func (w *writeWaiter) Written(result coord.WriteResult, err error) {
	w.result = result
	w.done <- err
}

func (*writeWaiter) Found(coord.ReadResult, error) {}

// Fill writes a value to the keys prefix0, prefix1, ..., and returns the keys.
func (c *Cluster) Fill(prefix string, count int, value string) []string {
	keys := numbered(prefix, count)
	for _, key := range keys {
		c.Put(key, value)
	}
	return keys
}

func numbered(prefix string, count int) (keys []string) {
	for i := range count {
		keys = append(keys, fmt.Sprint(prefix, i))
	}
	return keys
}
