package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

// process is what every kind of process has in common. It knows what must be
// closed at the end, and learns of failures that end it.
type process struct {
	log         hclog.Logger
	health      *health.Health
	rejections  rejections.Counter // of all listeners
	descriptors descriptors

	open   []resource     // in the order of opening
	failed chan error     // holds the first failure
	ended  chan struct{}  // closed by close
	reload chan os.Signal // holds a request to reload files
}

// resource is something that is open until the process ends.
type resource struct {
	name  string
	close func() error
}

func newProcess(log hclog.Logger) *process {
	return &process{
		log: log, health: health.New(dependencyLog(log)), descriptors: divide(maxDescriptors()),
		failed: make(chan error, 1), ended: make(chan struct{}), reload: make(chan os.Signal, 1),
	}
}

// onClose registers what closes a resource that was just opened.
func (p *process) onClose(name string, close func() error) {
	p.open = append(p.open, resource{name, close})
}

// onCloseWithin is onClose for a resource that needs a context to close, which
// ends after the timeout.
func (p *process) onCloseWithin(timeout time.Duration, name string, close func(context.Context) error) {
	p.onClose(name, func() error {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		return close(ctx)
	})
}

// serve runs a server in the background. If it fails, the process ends.
func (p *process) serve(run func() error) {
	go func() { p.fail(run()) }()
}

// watch ends the process when a component reports a failure that it cannot
// recover from.
func (p *process) watch(failed <-chan error) {
	go func() {
		select {
		case err := <-failed:
			p.fail(err)
		case <-p.ended:
		}
	}()
}

func (p *process) fail(err error) {
	if err == nil {
		return
	}
	select {
	case p.failed <- err:
	default:
		p.log.Error("another failure", "error", err)
	}
}

// run waits until ctx ends or something fails. Then readiness becomes false,
// and stop gets the timeout to let the requests in flight end.
func (p *process) run(ctx context.Context, timeout time.Duration, stop func(context.Context) error) error {
	var err error
	select {
	case <-ctx.Done():
	case err = <-p.failed:
	}
	p.health.Draining()
	p.log.Info("draining", "timeout", timeout.String())
	grace, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return p.first(err, stop(grace))
}

// close closes all resources, the last opened one first. It returns err, which
// is how the process ended, or else the first failure to close something.
func (p *process) close(err error) error {
	for i := len(p.open) - 1; i >= 0; i-- {
		r := p.open[i]
		if failure := r.close(); failure != nil {
			err = p.first(err, fmt.Errorf("close %s: %w", r.name, failure))
		}
	}
	close(p.ended)
	return err
}

// first returns the first of two errors and logs the second one, which is often
// a consequence. So a process that fails prints one error.
func (p *process) first(err, next error) error {
	if err == nil {
		return next
	}
	if next != nil && !errors.Is(next, err) {
		p.log.Error("another failure", "error", next)
	}
	return err
}
