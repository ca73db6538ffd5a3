package redis

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/limit"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// These constants limit how many operations of one command run concurrently, in one round. The size of a reply is
// unknown in advance, so rounds start small, and grow while the replies of a round stay within roundBytes.
const (
	firstRound = 32
	maxRound   = 1024
	roundBytes = 4 << 20
)

// job is a parsed Redis command and the progress of its operations on keys (command.Step), such as MGET's reads.
type job struct {
	command.Task
	writes bool // writes is set if the command may change keys.
	// group applies the tenant's limits to a command that runs key by key, and is nil for any other.
	group *entry.Group
	// together, unless nil, has the results of all operations of a command that only reads.
	together *entry.Together
	// refusal is the last failure of one of the operations, or nil.
	refusal *entry.Failure
	started int          // started counts the command's operations that have started.
	replies []resp.Reply // replies collects the replies of the command's operations, which Task.Join combines.
	done    bool         // done is set when the command has ended, so that Task.Reply is final.
	// cost estimates the CPU work of each of the command's operations, as bytes of arguments to handle.
	cost int
	// held is how many bytes the command counts against the tenant's memory limit until its reply is sent.
	held int
}

func newJob(t command.Task) job { return job{Task: t, done: len(t.Steps) == 0 && t.Serial == nil} }

// executor runs the parsed commands of one connection, in order.
type executor struct {
	*session
	operations *sync.Pool // operations holds *entry.Operation values.
	round      round
	sizing     sizing
}

// round is a set of operations of one command that run concurrently, each on different keys.
// The connection waits for all operations of a round before starting the next round.
type round struct {
	limit int // limit is how many operations of the connection may run concurrently.
	steps []runningStep
	// keys are the running operations' keys. The newest Step.Key is left out, so a lone GET needs no map.
	keys  map[string]struct{}
	left  atomic.Int64 // left counts the connection's running operations, plus 1 while more are being started.
	ended chan struct{}
}

// runningStep is one operation in flight of a Redis command, such as one read of an MGET. job is the
// command, and operation receives the result.
type runningStep struct {
	*command.Step
	job       *job
	operation *entry.Operation
}

// Ended implements entry.Waiter.
func (r *round) Ended() {
	if r.left.Add(-1) == 0 {
		r.ended <- struct{}{}
	}
}

func (r *round) has(key string) bool {
	_, found := r.keys[key]
	return found || (len(r.steps) > 0 && r.steps[len(r.steps)-1].Key == key)
}

func (r *round) add(s runningStep) {
	if n := len(r.steps); n > 0 {
		r.occupy(r.steps[n-1].Key)
	}
	r.steps = append(r.steps, s)
	r.left.Add(1)
}

func (r *round) occupy(key string) {
	if r.keys == nil {
		r.keys = map[string]struct{}{}
	}
	r.keys[key] = struct{}{}
}

// advance runs the first of the parsed commands in jobs, and maybe some that follow it. The result is the number of
// leading commands that are done.
func (e *executor) advance(jobs []job) (done int) {
	if !jobs[0].done {
		e.runFirst(jobs)
	}
	for done < len(jobs) && jobs[done].done {
		done++
	}
	return done
}

// runFirst ends the first command. No later command takes effect before it.
func (e *executor) runFirst(jobs []job) {
	j := &jobs[0]
	switch {
	case j.Guard != nil && j.Guard() != nil:
		j.Reply = *j.Guard()
		j.done = true
	case e.halt.stops(j):
		e.refuseHalted(j)
	case j.Serial != nil:
		if fault := panics.Try(func() { j.Reply = j.Serial(e) }); fault != nil {
			j.Reply = e.internalError(fault)
		}
		j.done = true
		e.hold(j, j.Reply.Size())
	default:
		if ran := e.runPipelined(jobs); !ran {
			e.runAlone(j)
		}
	}
}

// refuseHalted ends a command that must not overtake a failed one.
func (e *executor) refuseHalted(j *job) {
	refusal := e.halt.refusal
	if refusal.Code == entry.ResourceExhausted {
		e.gate.Rejections().Add(rejections.Redis, rejections.Reason(refusal.Reason))
	}
	j.settle(rejection(refusal), true)
}

// runAlone runs one command on keys to its end.
func (e *executor) runAlone(j *job) {
	if len(j.Steps) > 1 {
		if ran := e.runAtomically(j); ran {
			return
		}
		if ran := e.readTogether(j); ran {
			return
		}
		j.group = e.admit(j)
	}
	e.runSteps(j)
}

// runSteps runs the operations of a command in rounds, until it is done.
func (e *executor) runSteps(j *job) {
	for !j.done {
		e.round.left.Store(1)
		e.startSteps(j)
		e.round.Ended()
		<-e.round.ended
		e.finishRound(j)
	}
}

// startSteps starts as many of the command's next operations as can run concurrently, and at least one.
func (e *executor) startSteps(j *job) {
	if j.group == nil {
		e.startNext(j)
		return
	}

	r := &e.round
	for range min(j.group.Width(), r.limit, len(j.Steps)-j.started) {
		if r.has(j.Steps[j.started].Key) || !e.takeRate(j.group) {
			return
		}
		e.startNext(j)
	}
}

// takeRate reports whether the tenant's rates let a group's next operation start. It waits for that only if no
// operation is in flight, whose reply the wait would delay.
func (e *executor) takeRate(group *entry.Group) bool {
	for {
		wait, _ := group.Take() // A group with the pace limit.Whole gets no error.
		if wait == 0 || len(e.round.steps) > 0 {
			return wait == 0
		}
		time.Sleep(wait)
	}
}

// admit validates the operations of one command, and checks them against the tenant's limits as one request.
// If the result is nil, the command has ended with a rejection.
func (e *executor) admit(j *job) *entry.Group {
	group, readOnly := e.groupOf(j)
	err := group.Invalid()
	if err == nil {
		err = group.Admit(e.ctx)
	}
	if err != nil {
		e.refuse(j, err, readOnly)
		return nil
	}
	return group
}

// groupOf validates the operations of a command.
func (e *executor) groupOf(j *job) (_ *entry.Group, readOnly bool) {
	group := e.gate.NewGroup(e.caller, e.tenant, limit.Whole)
	readOnly = true
	for _, s := range j.Steps {
		r := e.request(s.Key, s.Op.(command.KeyOp))
		_, reads := s.Op.(*command.Read)
		group.Add(&r, reads)
		readOnly = readOnly && reads
	}
	return group, readOnly
}

// refuse ends a command of which no operation has started.
func (e *executor) refuse(j *job, err error, readOnly bool) {
	failure := e.fail(err, readOnly)
	e.halt.note(failure, j.writes, 0)
	j.Reply = rejection(failure)
	j.done = true
}

func (e *executor) request(key string, op command.KeyOp) entry.KeyRequest {
	r := op.Request()
	r.Tenant = e.tenant
	r.Key = key
	r.Raw = true
	return r
}

// startNext starts the next operation of command j, concurrently with the command's other operations in flight.
func (e *executor) startNext(j *job) {
	s := &j.Steps[j.started]
	j.started++
	o := e.newOperation()
	o.Group = j.group
	o.Together = j.together
	e.round.add(runningStep{s, j, o})
	e.start(o, s.Key, s.Op, j.cost)
}

// newOperation returns an operation that counts as in flight until executor.release.
func (e *executor) newOperation() *entry.Operation {
	o := e.operations.Get().(*entry.Operation)
	o.Caller = e.caller
	o.Source = e
	o.Began = time.Now()
	_ = e.gate.Traffic.Enter(1) // A shutdown waits for the commands that were already accepted.
	return o
}

func (e *executor) release(o *entry.Operation) {
	o.Release()
	e.operations.Put(o)
	e.gate.Traffic.Leave(1)
}

// start begins to execute op without waiting. When o has the result, entry.Gate calls e.round.Ended.
func (e *executor) start(o *entry.Operation, key string, op command.Op, cost int) {
	switch op := op.(type) {
	case *command.Read:
		e.gate.StartRead(e.ctx, o, new(e.request(key, op)), 0, "", &e.round)
	case *command.Put:
		e.gate.StartWrite(e.ctx, o, new(e.request(key, op)), "", &e.round)
	case *command.Update:
		r := e.request(key, op)
		r.Cost = cost
		e.gate.StartUpdate(e.ctx, o, &r, func(found coord.State, now time.Time) (coord.Mutation, any) {
			return op.Apply(&found, now)
		}, "", &e.round)
	case *command.Transaction:
		op.Tenant = e.tenant
		op.Raw = true
		op.Cost = cost
		e.gate.StartTransaction(e.ctx, o, (*entry.Transaction)(op), &e.round)
	case *command.MultiKey:
		e.start(o, key, op.Transaction(), cost)
	case *command.Script:
		e.start(o, key, op.Op, cost+op.Cost)
	}
}

// finishRound passes the results of the concurrent operations that have just ended to their command j.
func (e *executor) finishRound(j *job) {
	r := &e.round
	bytes := 0
	built := 0
	for _, s := range r.steps {
		reply := e.replyTo(s)
		size := reply.Size()
		// A read has reserved memory only for the stored value, but the reply for a collection can be much larger.
		if _, reads := s.Op.(*command.Read); reads && size-len(s.operation.Read.Value) > limit.Large {
			if more := size - len(s.operation.Read.Value); e.memory.HasRoom(built + more) {
				built += more
			} else {
				j.refusal = e.fail(limit.ErrNoMemory, true)
				reply = rejection(j.refusal)
				size = 0
			}
		}
		e.chargeReply(size, len(s.operation.Read.Value))
		if s.failed() {
			e.halt.note(s.operation.Failure, j.writes, time.Since(s.operation.Began))
			j.refusal = s.operation.Failure
		}
		s.deliver(reply)
		bytes += size
	}
	e.hold(j, bytes)
	n := len(r.steps)
	r.limit = max(min(roundBytes/max(bytes/n, 1), max(r.limit, 2*n), maxRound), 1)

	for _, s := range r.steps {
		e.release(s.operation)
	}
	clear(r.steps)
	clear(r.keys)
	r.steps = r.steps[:0]
	j.conclude()
}

// chargeReply charges the tenant's byte rate for a reply that is much larger than the bytes which it has counted.
func (e *executor) chargeReply(size, counted int) {
	if more := size - counted; more > limit.Large {
		e.gate.Limiter().Meter(e.tenant).Spend(coord.Work{Bytes: more})
	}
}

// conclude sets the command's reply if all of its operations have ended, or one has failed.
func (j *job) conclude() {
	var failure *entry.Failure
	if j.group != nil {
		failure = j.group.Failure()
	} else if j.together != nil {
		failure = j.refusal // EXISTS would count the key as absent.
	}
	switch {
	case failure != nil:
		j.Reply = rejection(failure)
	case j.started < len(j.Steps):
		return
	case j.Join != nil:
		j.Reply = j.Result(j.replies)
	}
	j.end()
}

// end marks a command as done. No operation of the command may be running.
func (j *job) end() {
	if !j.done && j.group != nil {
		j.group.Release()
	}
	j.done = true
}

// replyTo computes the reply for an operation that has ended, in a CPU slot if that is costly.
func (e *executor) replyTo(s runningStep) (reply resp.Reply) {
	defer panics.Handle(func(fault error) { reply = e.internalError(fault) })
	if s.costly() {
		return s.replyInCPUSlot(e)
	}
	return s.reply()
}

// reply returns the Redis reply for an operation that has ended.
func (s runningStep) reply() resp.Reply {
	if !s.failed() {
		return s.Op.Reply(s.operation)
	}
	failure := *s.operation.Failure
	script, ok := s.Op.(*command.Script)
	if errors.Is(s.operation.Err, coord.ErrTransactionLimit) && (!ok || script.Divisible) {
		failure.Message += pipelineAdvice
	}
	return rejection(&failure)
}

// costly reports whether the operation is a read whose reply takes much work to compute.
func (s runningStep) costly() bool {
	op := s.Op
	cost := s.job.cost
	if script, ok := op.(*command.Script); ok {
		op = script.Op
		cost = cost + script.Cost
	}
	if found := &s.operation.Read; found.Type != coord.TypeString {
		cost += len(found.Value)
	}
	_, reads := op.(*command.Read)
	return reads && cost > coord.CheapBytes && !s.failed()
}

func (s runningStep) replyInCPUSlot(e *executor) (reply resp.Reply) {
	if failed := e.compute(s.operation.Began, func() { reply = s.reply() }); failed != nil {
		return *failed
	}
	return reply
}

func (s runningStep) failed() bool {
	return s.operation.Failure != nil && s.operation.Failure != entry.KeyNotFound
}

// deliver gives the operation's reply to its command. If a script or MULTI block must run again, for example as a
// transaction, the command starts over with that operation instead.
func (s runningStep) deliver(reply resp.Reply) {
	j := s.job
	if script, ok := s.Op.(*command.Script); ok {
		if next := script.Ended(reply, s.failed()); next != nil {
			*s.Step = *next
			j.started = 0
			return
		}
	}
	if j.Join == nil {
		j.Reply = reply
	} else {
		j.replies = append(slices.Grow(j.replies, len(j.Steps)-len(j.replies)), reply)
	}
}

// hold counts more bytes against the client's memory limit, until executor.drop frees command j.
func (e *executor) hold(j *job, bytes int) {
	j.held += bytes
	e.memory.Hold(bytes)
}

// drop frees the commands whose replies were sent, or never will be.
func (e *executor) drop(jobs []job) {
	bytes := 0
	for i := range jobs {
		j := &jobs[i]
		if script := j.Script(); !j.done && script != nil { // An unfinished script frees its memory in Ended.
			script.Ended(resp.Reply{}, true)
		}
		j.end()
		bytes += j.held
	}
	e.memory.Hold(-bytes)
	clear(jobs)
}
