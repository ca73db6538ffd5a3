package redis

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/limit"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// The operations that run concurrently form a wave. The size of a reply is unknown until it
// has arrived, so waves start small and grow while their replies stay within waveBytes.
const (
	firstWave = 32
	maxWave   = 1024
	waveBytes = 4 << 20
)

// job is a command and its progress.
type job struct {
	command.Task
	group   *entry.Group // if it has several steps
	started int          // steps
	done    bool         // Reply is valid
	held    int          // bytes that count as memory of the client until the reply is sent
}

func newJob(t command.Task) job { return job{Task: t, done: len(t.Steps) == 0 && t.Serial == nil} }

// startedStep is a step in flight.
type startedStep struct {
	*command.Step
	job       *job
	operation *entry.Operation
}

// wave is the operations in flight. No two have the same key.
type wave struct {
	limit int // of steps
	steps []startedStep
	keys  map[string]struct{} // of all steps but the last
	left  atomic.Int64
	ended chan struct{}
}

// Ended implements entry.Waiter.
func (w *wave) Ended() {
	if w.left.Add(-1) == 0 {
		w.ended <- struct{}{}
	}
}

func (w *wave) has(key string) bool {
	_, found := w.keys[key]
	return found || len(w.steps) > 0 && w.steps[len(w.steps)-1].Key == key
}

func (w *wave) add(s startedStep) {
	if n := len(w.steps); n > 0 {
		w.reserve(w.steps[n-1].Key)
	}
	if s.Joint != nil {
		w.reserve(s.Joint.Keys()...)
	}
	if s.Script != nil && len(s.Script.Keys) > 0 {
		w.reserve(s.Script.Keys...)
	}
	w.steps = append(w.steps, s)
	w.left.Add(1)
}

func (w *wave) reserve(keys ...string) {
	if w.keys == nil {
		w.keys = map[string]struct{}{}
	}
	for _, key := range keys {
		w.keys[key] = struct{}{}
	}
}

// advance runs waves until the first job is done, and returns how many jobs at the start are.
// Commands for the same key run in their order.
func (c *connection) advance(jobs []job) (done int) {
	if j := &jobs[0]; !j.done && j.Serial != nil {
		j.Reply, j.done = j.Serial(c), true
		c.hold(j, j.Reply.Size())
	}
	for !jobs[0].done {
		c.wave.left.Store(1)
		for i := range jobs {
			if j := &jobs[i]; !j.done && (j.Serial != nil || !c.startSteps(j)) {
				break
			}
		}
		c.wave.Ended()
		<-c.wave.ended
		c.finishWave()
	}
	for done < len(jobs) && jobs[done].done {
		done++
	}
	return done
}

// startSteps adds steps of a job to the wave. It reports whether later jobs may follow.
func (c *connection) startSteps(j *job) bool {
	w := &c.wave
	switch next := &j.Steps[j.started]; {
	case len(w.steps) >= w.limit, next.Joint != nil && slices.ContainsFunc(next.Joint.Keys(), w.has):
		return false
	case next.Script != nil && (next.Script.Alone && len(w.steps) > 0 || slices.ContainsFunc(next.Script.Keys, w.has)):
		return false
	case w.has(next.Key):
		return len(j.Steps) == 1
	case j.Guard != nil && j.Guard() != nil:
		j.Reply, j.done = *j.Guard(), true
		return true
	case j.group == nil && len(j.Steps) == 1:
		c.start(j)
		return next.Script == nil || !next.Script.Alone
	case j.group == nil:
		var failure *entry.Failure
		if j.group, failure = c.admit(j.Steps); failure != nil {
			j.Reply, j.done = rejection(failure), true
			return true
		}
	}
	if len(w.steps) == 0 {
		time.Sleep(time.Until(j.group.Due()))
	}
	for range j.group.Width() {
		if len(w.steps) >= w.limit || w.has(j.Steps[j.started].Key) || len(w.steps) > 0 && time.Until(j.group.Due()) > 0 {
			break
		}
		if c.start(j); j.started == len(j.Steps) {
			return true
		}
	}
	return false
}

// admit validates and admits steps as one request.
func (c *connection) admit(steps []command.Step) (*entry.Group, *entry.Failure) {
	group, readOnly := c.server.opts.Gate.NewGroup(), true
	for i := range steps {
		r := c.request(&steps[i])
		group.Add(&r, steps[i].ReadOnly)
		readOnly = readOnly && steps[i].ReadOnly
	}
	err := group.Invalid()
	if err == nil {
		err = group.Admit(c.ctx, c.caller, c.tenant)
	}
	if err != nil {
		return nil, c.fail(err, readOnly)
	}
	return group, nil
}

// fail reports a command that is rejected before any of its operations has started.
func (c *connection) fail(err error, readOnly bool) *entry.Failure {
	call := entry.Call{Method: entry.WriteKey, Source: c, Tenant: c.tenant, Caller: c.caller, Began: time.Now()}
	if readOnly {
		call.Method = entry.ReadKey
	}
	return c.server.opts.Gate.Fail(&call, err)
}

func (c *connection) request(s *command.Step) entry.KeyRequest {
	r := entry.KeyRequest{Tenant: c.tenant, Key: s.Key, Value: s.Value, OtherBytes: s.Bytes, Delete: s.Deletes, Frees: s.Frees, Raw: true}
	if s.Write != nil {
		r.Value, r.TTL = s.Write.Value, s.Write.TTL
	}
	return r
}

// start starts the next step of a job.
func (c *connection) start(j *job) {
	gate, s := c.server.opts.Gate, &j.Steps[j.started]
	j.started++
	o := c.server.operations.Get().(*entry.Operation)
	o.Caller, o.Source, o.Began, o.Group = c.caller, c, time.Now(), j.group
	c.wave.add(startedStep{s, j, o})
	_ = gate.Enter(1) // a shutdown waits for the commands that were accepted before it
	switch r := c.request(s); {
	case s.Joint != nil:
		req := coord.TransactionRequest{Tenant: c.tenant, Reads: s.Joint.Reads, Writes: s.Joint.Writes, Run: s.Joint.Transaction}
		if s.Script != nil {
			req.Run, req.Expected = s.Script.Transaction, s.Script.Expected
		}
		gate.StartTransaction(c.ctx, o, &entry.Transaction{TransactionRequest: req, Bytes: s.Joint.Bytes, Raw: true}, &c.wave)
	case s.ReadOnly:
		gate.StartRead(c.ctx, o, &r, 0, "", &c.wave)
	case s.Write != nil:
		gate.StartWrite(c.ctx, o, &r, "", &c.wave)
	default:
		step := *s // the function may outlive the job
		gate.StartUpdate(c.ctx, o, &r, func(found coord.State, now time.Time) (coord.Mutation, any) {
			return step.Apply(&found, now)
		}, "", &c.wave)
	}
}

// finishWave takes the results of a wave that has ended.
func (c *connection) finishWave() {
	w, bytes, built := &c.wave, 0, 0
	for _, s := range w.steps {
		s.finish()
		size := s.Reply.Size()
		// A read has made room only for its value, and the reply for a collection can be much larger.
		if more := size - len(s.operation.Read.Value); more > limit.Large && s.ReadOnly && s.Script == nil {
			if c.memory.HasRoom(built + more) {
				built += more
			} else {
				s.Reply, size = rejection(c.fail(entry.ErrNoMemory, true)), 0
			}
		}
		s.continueScript()
		s.job.held += size
		bytes += size
	}
	c.memory.Hold(bytes)
	for _, s := range w.steps {
		s.operation.Release()
		c.server.operations.Put(s.operation)
		if !s.job.done {
			s.job.conclude()
		}
	}
	if n := len(w.steps); n > 0 {
		c.server.opts.Gate.Leave(n)
		w.limit = max(min(waveBytes/max(bytes/n, 1), max(w.limit, 2*n), maxWave), 1)
	}
	clear(w.steps)
	clear(w.keys)
	w.steps = w.steps[:0]
}

// conclude sets the reply of a job if all its steps have ended, or one has failed.
func (j *job) conclude() {
	var failure *entry.Failure
	if j.group != nil {
		failure = j.group.Failure()
	}
	switch {
	case failure != nil:
		j.Reply = rejection(failure)
	case j.started < len(j.Steps):
		return
	default:
		replies := make([]resp.Reply, 0, 8)
		for i := range j.Steps {
			replies = append(replies, j.Steps[i].Reply)
		}
		j.Reply = j.Result(replies)
	}
	j.end()
}

// end marks a job as done. None of its steps is in flight.
func (j *job) end() {
	if !j.done && j.group != nil {
		j.group.Release()
	}
	j.done = true
}

// finish sets the reply of a step whose operation has ended.
func (s startedStep) finish() {
	o := s.operation
	switch {
	case o.Failure != nil && errors.Is(o.Err, coord.ErrTransactionLimit) && (s.Script == nil || s.Script.Divisible):
		advised := *o.Failure
		advised.Message += pipelineAdvice
		s.Reply = rejection(&advised)
	case o.Failure != nil && o.Failure != entry.KeyNotFound:
		s.Reply = rejection(o.Failure)
	case s.ReadOnly:
		found := o.Read.State(o.Failure == nil)
		_, s.Reply = s.Apply(&found, o.Read.Now)
	case s.Write != nil:
		s.Reply = resp.OK()
	default:
		s.Reply = o.Response.(resp.Reply)
	}
}

// continueScript starts a job again if its scripts need another kind of operation.
func (s startedStep) continueScript() {
	if s.Script == nil {
		return
	}
	failure := s.operation.Failure
	if next := s.Script.Ended(s.Reply, failure != nil && failure != entry.KeyNotFound); next != nil {
		*s.Step, s.job.started = *next, 0
	}
}

// hold counts bytes as memory of the client until the job is dropped.
func (c *connection) hold(j *job, bytes int) {
	j.held += bytes
	c.memory.Hold(bytes)
}

// drop frees jobs whose replies were sent, or never will be.
func (c *connection) drop(jobs []job) {
	bytes := 0
	for i := range jobs {
		j := &jobs[i]
		if !j.done && len(j.Steps) > 0 && j.Steps[0].Script != nil { // it may hold memory between two stages
			j.Steps[0].Script.Ended(resp.Reply{}, true)
		}
		j.end()
		bytes += j.held
	}
	c.memory.Hold(-bytes)
	clear(jobs)
}
