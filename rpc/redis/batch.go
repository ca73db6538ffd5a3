package redis

import (
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// startedStep is a step and its operation, which holds the memory of the reply.
type startedStep struct {
	*command.Step
	operation *entry.Operation
}

// barrier waits for operations that run concurrently.
type barrier struct {
	left  atomic.Int64
	ended chan struct{}
}

// Ended implements entry.Waiter.
func (b *barrier) Ended() {
	if b.left.Add(-1) == 0 {
		b.ended <- struct{}{}
	}
}

// execute runs tasks, and sets their replies.
func (c *connection) execute(tasks []command.Task) {
	for i := range tasks {
		t := &tasks[i]
		if t.Serial != nil {
			c.runSteps()
			t.Reply = t.Serial()
			continue
		}
		for j := range t.Steps {
			c.steps = append(c.steps, &t.Steps[j])
		}
	}
	c.runSteps()
	for i := range tasks {
		if t := &tasks[i]; len(t.Steps) > 0 {
			replies := make([]resp.Reply, 0, 8)
			for j := range t.Steps {
				replies = append(replies, t.Steps[j].Reply)
			}
			t.Reply = t.Result(replies)
		}
	}
}

// runSteps runs the steps in c.steps: those of different keys concurrently, and those of the
// same key one after another.
func (c *connection) runSteps() {
	for left := c.steps; len(left) > 0; {
		later := left[:0]
		c.barrier.left.Store(1)
		first := len(c.held)
		busy := map[string]struct{}(nil)
		if len(left) > 1 {
			busy = make(map[string]struct{}, len(left))
		}
		for _, s := range left {
			if _, taken := busy[s.Key]; taken {
				later = append(later, s)
				continue
			}
			if busy != nil {
				busy[s.Key] = struct{}{}
			}
			c.barrier.left.Add(1)
			c.held = append(c.held, startedStep{s, c.start(s)})
		}
		c.barrier.Ended()
		<-c.barrier.ended
		for _, s := range c.held[first:] {
			s.finish()
		}
		left = later
	}
	c.steps = c.steps[:0]
}

// start starts the operation of a step.
func (c *connection) start(s *command.Step) *entry.Operation {
	gate := c.server.opts.Gate
	o := c.server.operations.Get().(*entry.Operation)
	o.Caller, o.Source, o.Began = c.caller, c, time.Now()
	r := entry.KeyRequest{Tenant: c.tenant, Key: s.Key, Value: s.Value, Delete: s.Deletes, Frees: s.Frees}
	if err := gate.Enter(1); err != nil {
		o.Method = entry.WriteKey
		if s.ReadOnly {
			o.Method = entry.ReadKey
		}
		gate.Reject(o, &r, err, &c.barrier)
		return o
	}
	switch {
	case s.ReadOnly:
		gate.StartRead(c.ctx, o, &r, 0, "", &c.barrier)
	case s.Write != nil:
		r.Value, r.TTL = s.Write.Value, s.Write.TTL
		gate.StartWrite(c.ctx, o, &r, "", &c.barrier)
	default:
		run := s.Run
		gate.StartUpdate(c.ctx, o, &r, func(found coord.State, now time.Time) (coord.Mutation, any) {
			return apply(run, &found, now)
		}, "", &c.barrier)
	}
	return o
}

func apply(run command.Func, found *coord.State, now time.Time) (coord.Mutation, any) {
	update, reply := run(found, now)
	return update, reply
}

// finish sets the reply of a step whose operation has ended.
func (s startedStep) finish() {
	o := s.operation
	switch {
	case o.Failure != nil && o.Failure != entry.KeyNotFound:
		s.Reply = rejection(o.Failure)
	case s.ReadOnly:
		found := coord.State{}
		if o.Failure == nil {
			found = coord.State{Exists: true, Value: o.Read.Value, Expires: o.Read.Expires, Change: o.Read.Change}
		}
		_, s.Reply = s.Run(&found, o.Read.Now)
	case s.Write != nil:
		s.Reply = resp.OK()
	default:
		s.Reply = o.Response.(resp.Reply)
	}
}

// release frees the memory of replies that were sent.
func (c *connection) release() {
	for _, s := range c.held {
		s.operation.Release()
		*s.operation = entry.Operation{}
		c.server.operations.Put(s.operation)
		c.server.opts.Gate.Leave(1)
	}
	clear(c.held)
	c.held = c.held[:0]
}
