package lua

import (
	"errors"
	"iter"
	"slices"
)

// Coroutine is a Lua thread. A goroutine runs the thread from the first resume until the thread or the script ends.
type Coroutine struct {
	status   string
	function *Function
	values   []Value // values are passed in by Resume, and out by Yield or return.
	cause    any     // cause is the value of the panic that has ended the coroutine, if any.
	next     func() (struct{}, bool)
	yield    func(struct{}) bool
	stop     func()
}

// coroutineBytes is about what an idle goroutine occupies.
const coroutineBytes = 16 << 10

var errStopped = errors.New("the run has ended")

// Status returns what coroutine.status returns.
func (c *Coroutine) Status() string { return c.status }

// Coroutines creates the coroutines of one execution of a script,
// and switches the Lua interpreter (Machine) between them.
type Coroutines struct {
	m *Machine
	// started lists the coroutines that have a goroutine, which must be stopped when the script ends.
	started []*Coroutine
}

// New returns a suspended coroutine, or nil if the function is written in Go.
func (cs *Coroutines) New(f *Function) *Coroutine {
	if f.code == nil {
		return nil
	}
	cs.m.Allocate(coroutineBytes)
	return &Coroutine{status: "suspended", function: f}
}

// Running returns the current coroutine, or nil in the main program.
func (cs *Coroutines) Running() *Coroutine { return cs.m.coroutine }

// Resume continues a coroutine, and returns the values that the coroutine yields or returns, or the raised error.
func (cs *Coroutines) Resume(c *Coroutine, args []Value) ([]Value, *Error) {
	if c.status != "suspended" {
		return nil, &Error{Value: "cannot resume " + c.status + " coroutine"}
	}
	m := cs.m
	resumer := cs.m.thread
	m.Spend(errorSteps + len(args))
	if c.next == nil {
		c.next, c.stop = iter.Pull(func(yield func(struct{}) bool) {
			c.yield = yield
			m.thread = thread{coroutine: c, frame: frame{depth: resumer.depth}}
			c.cause = try(func() { c.values = m.Call(c.function, c.values...) })
		})
		cs.started = append(cs.started, c)
	}
	resumer.coroutine.become("normal")
	c.status = "running"
	c.values = args
	if _, alive := c.next(); !alive {
		c.status = "dead"
	}
	m.thread = resumer
	resumer.coroutine.become("running")
	if raised, ok := c.cause.(*Error); ok {
		return nil, raised
	} else if c.cause != nil {
		panic(c.cause)
	}
	return c.values, nil
}

func (c *Coroutine) become(status string) {
	if c != nil {
		c.status = status
	}
}

// Yield suspends the current coroutine, and returns the arguments of the next Resume. Only Lua
// functions may be on the coroutine's call stack.
func (cs *Coroutines) Yield(values []Value) []Value {
	m := cs.m
	own := cs.m.thread
	c := own.coroutine
	m.Spend(len(own.callers) + len(values))
	if c == nil || own.site == nil ||
		slices.ContainsFunc(own.callers[2:], func(f frame) bool { return f.site == nil }) {
		m.failHere("attempt to yield across metamethod/C-call boundary")
	}
	c.status = "suspended"
	c.values = values
	if !c.yield(struct{}{}) {
		Abort(errStopped)
	}
	m.thread = own
	return c.values
}
