package process

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/go-hclog"
)

// scope is resources that are closed together. It is not safe for concurrent use.
type scope struct {
	log       hclog.Logger
	onFailure func(error)
	open      []resource    // in the order of opening
	ended     chan struct{} // closed by close
}

func newScope(log hclog.Logger, onFailure func(error)) *scope {
	return &scope{log: log, onFailure: onFailure, ended: make(chan struct{})}
}

// resource is something that is open until its scope ends.
type resource struct {
	name  string
	close func() error
}

// onClose registers what closes a resource that was just opened.
func (s *scope) onClose(name string, close func() error) {
	s.open = append(s.open, resource{name, close})
}

// onCloseWithin is onClose for a resource that needs a context to close, which
// ends after the timeout.
func (s *scope) onCloseWithin(timeout time.Duration, name string, close func(context.Context) error) {
	s.onClose(name, func() error {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		return close(ctx)
	})
}

// watch ends the process when a component reports a failure that it cannot
// recover from.
func (s *scope) watch(failed <-chan error) {
	go func() {
		select {
		case err := <-failed:
			s.onFailure(err)
		case <-s.ended:
		}
	}()
}

// close closes all resources, the last opened one first. It returns err, which
// is how the scope ended, or else the first failure to close something.
func (s *scope) close(err error) error {
	for i := len(s.open) - 1; i >= 0; i-- {
		r := s.open[i]
		if failure := r.close(); failure != nil {
			err = s.first(err, fmt.Errorf("close %s: %w", r.name, failure))
		}
	}
	close(s.ended)
	return err
}

// first returns the first of two errors and logs the second one, which is often
// a consequence. So a process that fails prints one error.
func (s *scope) first(err, next error) error {
	if err == nil {
		return next
	}
	if next != nil && !errors.Is(next, err) {
		s.log.Error("another failure", "error", next)
	}
	return err
}
