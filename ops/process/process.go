package process

import (
	"context"
	"os"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

// process is what every kind of process has in common. It learns of failures that end it.
type process struct {
	*scope
	health      *health.Health
	rejections  rejections.Counter // of all listeners
	descriptors descriptors
	test        bool // it serves the tests of an application

	failed chan error     // holds the first failure
	reload chan os.Signal // holds a request to reload files
}

func newProcess(log hclog.Logger) *process {
	p := &process{
		health: health.New(dependencyLog(log)), descriptors: divide(maxDescriptors()),
		failed: make(chan error, 1), reload: make(chan os.Signal, 1),
	}
	p.scope = newScope(log, p.fail)
	return p
}

// testGrace is how long the connections that a test has left open delay the end.
const testGrace = 100 * time.Millisecond

// graceful returns the function that stops a server. After a test, nobody waits for responses,
// so requests are cut off soon, and that is no failure.
func (p *process) graceful(stop func(context.Context) error) func(context.Context) error {
	if !p.test {
		return stop
	}
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, testGrace)
		defer cancel()
		if err := stop(ctx); ctx.Err() == nil {
			return err
		}
		return nil
	}
}

// serve runs a server in the background. If it fails, the process ends.
func (p *process) serve(run func() error) {
	go func() { p.fail(run()) }()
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
	return p.first(err, p.graceful(stop)(grace))
}
