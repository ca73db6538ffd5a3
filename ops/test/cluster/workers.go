package cluster

import "sync"

// keptWorkers is the number of goroutines that wait for messages.
const keptWorkers = 32

// workers carries the messages of a network. It keeps some goroutines, because a new one must first grow its stack,
// which is a large part of the cost of a message.
type workers struct {
	tasks    chan func()
	stopped  chan struct{}
	inFlight sync.WaitGroup
}

func startWorkers() *workers {
	w := &workers{tasks: make(chan func()), stopped: make(chan struct{})}
	for range keptWorkers {
		go w.serve()
	}
	return w
}

func (w *workers) serve() {
	for {
		select {
		case task := <-w.tasks:
			w.run(task)
		case <-w.stopped:
			return
		}
	}
}

// start runs a task concurrently. The task never waits for a free worker.
func (w *workers) start(task func()) {
	w.inFlight.Add(1)
	select {
	case w.tasks <- task:
	default:
		go w.run(task)
	}
}

func (w *workers) run(task func()) {
	defer w.inFlight.Done()
	task()
}

// stop waits for all tasks, and ends the goroutines.
func (w *workers) stop() {
	w.inFlight.Wait()
	close(w.stopped)
}
