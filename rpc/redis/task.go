package redis

import (
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
)

// function is what a command does to one key. It is pure, because it may run several times.
type function func(found *coord.State, now time.Time) (coord.Mutation, reply)

// task is one command of a client.
type task struct {
	answer reply // if the task has no steps, or when it has run
	steps  []step
	// join makes one answer of those of the steps. Nil stands for that of the only step.
	join func(answers []reply) reply
	// alone is set instead of steps for a command that needs more than the values of keys.
	// It runs after all commands before it.
	alone func() reply
}

// step is the part of a command that concerns one key.
type step struct {
	key      string
	run      function
	readOnly bool   // run changes nothing
	write    *plan  // the step only writes this value; run does the same
	deletes  bool   // run does not need the value
	frees    bool   // run stores no more than the key has, so a full quota permits it
	value    []byte // that run may store, if the client has sent one

	operation *entry.Operation
	answer    reply
}

// plan is a value to write, whatever the key holds.
type plan struct {
	value []byte
	ttl   time.Duration
}

func refused(text string) task { return task{answer: failure(text)} }

func answered(r reply) task { return task{answer: r} }

// onKey is a command for a single key.
func onKey(s step) task { return task{steps: []step{s}} }

// result makes the answer of a task from those of its steps.
func (t *task) result(answers []reply) reply {
	for i := range answers {
		if answers[i].failed() {
			return answers[i]
		}
	}
	if t.join == nil {
		return answers[0]
	}
	return t.join(answers)
}

// wave waits for operations that run concurrently.
type wave struct {
	left  atomic.Int64
	ended chan struct{}
}

// Ended implements entry.Waiter.
func (w *wave) Ended() {
	if w.left.Add(-1) == 0 {
		w.ended <- struct{}{}
	}
}

// execute runs tasks, and sets their answers.
func (c *connection) execute(tasks []task) {
	for i := range tasks {
		t := &tasks[i]
		if t.alone != nil {
			c.runSteps()
			t.answer = t.alone()
			continue
		}
		for j := range t.steps {
			c.steps = append(c.steps, &t.steps[j])
		}
	}
	c.runSteps()
	for i := range tasks {
		if t := &tasks[i]; len(t.steps) > 0 {
			answers := make([]reply, 0, 8)
			for j := range t.steps {
				answers = append(answers, t.steps[j].answer)
			}
			t.answer = t.result(answers)
		}
	}
}

// runSteps runs the steps in c.steps: those of different keys concurrently, and those of the
// same key one after another.
func (c *connection) runSteps() {
	for left := c.steps; len(left) > 0; {
		later := left[:0]
		c.wave.left.Store(1)
		started := c.started[:0]
		busy := map[string]struct{}(nil)
		if len(left) > 1 {
			busy = make(map[string]struct{}, len(left))
		}
		for _, s := range left {
			if _, taken := busy[s.key]; taken {
				later = append(later, s)
				continue
			}
			if busy != nil {
				busy[s.key] = struct{}{}
			}
			c.wave.left.Add(1)
			c.start(s)
			started = append(started, s)
		}
		c.wave.Ended()
		<-c.wave.ended
		for _, s := range started {
			s.finish()
		}
		c.held = append(c.held, started...)
		left, c.started = later, started
	}
	c.steps = c.steps[:0]
}

// start starts the operation of a step.
func (c *connection) start(s *step) {
	gate := c.server.opts.Gate
	o := c.server.operations.Get().(*entry.Operation)
	s.operation, o.Caller, o.Source, o.Began = o, c.caller, c, time.Now()
	r := entry.KeyRequest{Tenant: c.tenant, Key: s.key, Value: s.value, Delete: s.deletes, Frees: s.frees}
	if err := gate.Enter(1); err != nil {
		o.Method = entry.WriteKey
		if s.readOnly {
			o.Method = entry.ReadKey
		}
		gate.Refuse(o, &r, err, &c.wave)
		return
	}
	switch {
	case s.readOnly:
		gate.StartRead(c.ctx, o, &r, 0, "", &c.wave)
	case s.write != nil:
		r.Value, r.TTL = s.write.value, s.write.ttl
		gate.StartWrite(c.ctx, o, &r, "", &c.wave)
	default:
		run := s.run
		gate.StartUpdate(c.ctx, o, &r, func(found coord.State, now time.Time) (coord.Mutation, any) {
			return apply(run, &found, now)
		}, "", &c.wave)
	}
}

func apply(run function, found *coord.State, now time.Time) (coord.Mutation, any) {
	update, answer := run(found, now)
	return update, answer
}

// finish sets the answer of a step whose operation has ended.
func (s *step) finish() {
	o := s.operation
	switch {
	case o.Failure != nil && o.Failure != entry.KeyNotFound:
		s.answer = refusal(o.Failure)
	case s.readOnly:
		found := coord.State{}
		if o.Failure == nil {
			found = coord.State{Exists: true, Value: o.Read.Value, Expires: o.Read.Expires, Change: o.Read.Change}
		}
		_, s.answer = s.run(&found, o.Read.Now)
	case s.write != nil:
		s.answer = ok
	default:
		s.answer = o.Answer.(reply)
	}
}

// release gives up the memory of answers that were sent.
func (c *connection) release() {
	for _, s := range c.held {
		s.operation.Release()
		*s.operation = entry.Operation{}
		c.server.operations.Put(s.operation)
		c.server.opts.Gate.Leave(1)
		s.operation = nil
	}
	clear(c.held)
	c.held = c.held[:0]
}
