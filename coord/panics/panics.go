// Package panics turns a panic into an error, so that a bug fails one request instead of all requests of a process.
//
// If the process ended instead, the client's retries would stop one coordinator after another. To the replicas, an
// abandoned request looks like a crashed coordinator, which the protocol tolerates anyway.
//
// Every goroutine that works on a request uses this package; ops/test/repository/layout checks that. The error must
// reach a log: as the request's failure, which clients see as INTERNAL, or in a report. A write is then in doubt.
// Work that could corrupt stored state by going on, such as a storage node's committer, must not recover.
package panics

import (
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
)

// Work is the kind of work under which panics are logged and counted, where no failed request carries them.
const Work = "recover from a panic"

// Error is a recovered panic. It wraps no other error, so a panic is never taken for an expected failure.
type Error struct {
	Value any    // Value is the argument of panic.
	Stack []byte // Stack is the trace of the goroutine that has panicked.
}

func (e *Error) Error() string { return fmt.Sprintf("panic: %v\n%s", e.Value, e.Stack) }

func newError(value any) *Error {
	if resumed, ok := value.(*Error); ok {
		return resumed
	}
	return &Error{Value: value, Stack: debug.Stack()}
}

// Catch stops a panic, and stores it in err. Catch must be the deferred function itself.
func Catch(err *error) {
	if value := recover(); value != nil {
		*err = newError(value)
	}
}

// Handle stops a panic, and passes it to handle. Handle must be the deferred function itself.
func Handle(handle func(error)) {
	if value := recover(); value != nil {
		handle(newError(value))
	}
}

// Try calls work, and returns its panic or nil.
func Try(work func()) (err error) {
	defer Catch(&err)
	work()
	return nil
}

// Guard returns a function that calls work, and returns its error or its panic.
func Guard(work func() error) func() error {
	return func() (err error) {
		defer Catch(&err)
		return work()
	}
}

// Resume continues the panic of another goroutine in the calling one, if err is such a panic. Unlike an error, a panic
// cannot be mistaken for the failure of one replica, which a quorum would hide.
func Resume(err error) {
	if recovered, ok := err.(*Error); ok {
		panic(recovered)
	}
}

// Group is a sync.WaitGroup that passes a panic of its goroutines to the one that waits. The zero value is ready.
type Group struct {
	running sync.WaitGroup
	first   atomic.Pointer[Error]
}

// Go calls work in a new goroutine.
func (g *Group) Go(work func()) {
	g.running.Go(func() {
		defer Handle(func(err error) { g.first.CompareAndSwap(nil, err.(*Error)) })
		work()
	})
}

// Wait waits for all goroutines, and then resumes the first panic, if there was one.
func (g *Group) Wait() {
	g.running.Wait()
	if first := g.first.Load(); first != nil {
		panic(first)
	}
}
