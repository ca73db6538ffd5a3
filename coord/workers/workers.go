// Package workers runs short pieces of blocking work concurrently, and reuses their goroutines.
//
// The invariant: work never waits for other work. A Pool is therefore no limit, and its user must bound the work.
//
// The command "go test ./coord/workers" tests this package.
package workers

import "sync"

// maxIdle limits the goroutines that a Pool keeps without work.
const maxIdle = 256

// Pool saves the start of a goroutine, and the growth of its stack, for each piece of work. The zero value is ready,
// and needs a call of Close. A nil *Pool reuses nothing. The methods are safe for concurrent use.
type Pool struct {
	mu     sync.Mutex
	idle   []chan func() // idle is a stack, so that the same few goroutines serve a low load.
	closed bool
}

// Go calls work in another goroutine, and returns at once. As with the go statement, a panic ends the process.
func (p *Pool) Go(work func()) {
	if worker := p.take(); worker != nil {
		worker <- work
		return
	}
	go p.serve(work)
}

// take returns the inbox of an idle goroutine, or nil.
func (p *Pool) take() chan func() {
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	last := len(p.idle) - 1
	if last < 0 {
		return nil
	}
	worker := p.idle[last]
	p.idle = p.idle[:last]
	return worker
}

// serve does work, and then further work for as long as the pool keeps this goroutine.
func (p *Pool) serve(work func()) {
	inbox := make(chan func(), 1)
	for work != nil {
		work()
		if !p.keep(inbox) {
			return
		}
		work = <-inbox
	}
}

// keep adds the inbox of a goroutine to the idle ones, and reports false if the goroutine must end instead.
func (p *Pool) keep(inbox chan func()) bool {
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || len(p.idle) == maxIdle {
		return false
	}
	p.idle = append(p.idle, inbox)
	return true
}

// Close makes each goroutine end as soon as it has no work, and does not wait for that. Go still works afterwards.
func (p *Pool) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for _, inbox := range p.idle {
		close(inbox)
	}
	p.idle = nil
}
