package process

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// scope is a set of resources that are closed together. A scope is not safe for concurrent use.
type scope struct {
	log       hclog.Logger
	onFailure func(error)
	open      []resource    // open lists the resources in the order of opening.
	ended     chan struct{} // ended is closed when all resources are closed.
}

func newScope(log hclog.Logger, onFailure func(error)) *scope {
	return &scope{log: log, onFailure: onFailure, ended: make(chan struct{})}
}

// resource is something that stays open until the scope is closed.
type resource struct {
	name  string
	close func() error
}

// onClose registers the function that closes a newly opened resource.
func (s *scope) onClose(name string, close func() error) {
	s.open = append(s.open, resource{name, close})
}

// onCloseWithin is like onClose, and passes the closing function a context with the timeout.
func (s *scope) onCloseWithin(timeout time.Duration, name string, close func(context.Context) error) {
	s.onClose(name, func() error {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		return close(ctx)
	})
}

// background runs a task in a goroutine. Closing the scope ends the task's context, and waits for the task.
func (s *scope) background(task func(context.Context)) {
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { task(ctx) })
	s.onClose("background task", func() error {
		stop()
		running.Wait()
		return nil
	})
}

// watch ends the process if a component sends a fatal error on the channel before the scope is closed.
func (s *scope) watch(failed <-chan error) {
	go func() {
		select {
		case err := <-failed:
			s.onFailure(err)
		case <-s.ended:
		}
	}()
}

// close closes all resources in the reverse order of opening. err is the failure that has ended the
// scope, or nil. The result is err, or else the first failure to close a resource.
func (s *scope) close(err error) error {
	for _, r := range slices.Backward(s.open) {
		if failure := r.close(); failure != nil {
			err = s.first(err, fmt.Errorf("close %s: %w", r.name, failure))
		}
	}
	close(s.ended)
	return err
}

// first returns the first of two errors that is not nil. A second error is only logged, because a second error is
// often a consequence. So a process that fails prints one error.
func (s *scope) first(err, next error) error {
	if err == nil {
		return next
	}
	if next != nil && !errors.Is(next, err) {
		s.log.Error("another failure", "error", next)
	}
	return err
}
