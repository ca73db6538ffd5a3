//go:build soak

package upgrade

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/drivers"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

const thisTree = "../../../.."

// application is one worker of the load. Its code stays the same when it moves from the old client to this tree's.
type application struct {
	t        *testing.T
	language string
	new      *drivers.Driver
	current  atomic.Pointer[drivers.Driver]
	counter  int
}

// startApplications adds an application in each language to the load. They begin with the old clients.
func startApplications(c *harness.Cluster, l *harness.Load) (all []*application) {
	for _, language := range []string{"go", "python", "typescript"} {
		a := &application{t: c.T, language: language}
		a.new = a.connect(c, thisTree)
		a.current.Store(a.connect(c, *oldTree))
		l.Run(1, 5*time.Millisecond, a.increment, a.query)
		all = append(all, a)
	}
	return all
}

// connect starts a driver with the client of a tree.
func (a *application) connect(c *harness.Cluster, tree string) *drivers.Driver {
	tree = must.Value(filepath.Abs(tree))(a.t)
	addresses := []string{c.Coordinators[0].HTTPListen, c.Coordinators[1].HTTPListen}
	var cmd *exec.Cmd
	switch a.language {
	case "go":
		addresses = []string{c.All().GRPC}
		source := must.Value(filepath.Abs("testdata/driver.go"))(a.t)
		program := filepath.Join(a.t.TempDir(), "driver")
		must.Succeed(a.t, drivers.Run(exec.Command("go", "-C", tree, "build", "-o", program, source)))
		cmd = exec.Command(program)
	case "python":
		cmd = drivers.PythonCommand(a.t, drivers.Python(a.t, "PAIRDB_TEST_PYTHON"), "blocking")
		cmd.Env = append(cmd.Env, "PYTHONPATH="+filepath.Join(tree, "rpc/clients/python/src"))
	case "typescript":
		bundle := drivers.BundleWith(a.t, filepath.Join(tree, "rpc/clients/typescript"), a.t.TempDir())
		cmd = exec.Command("node", bundle)
	}
	driver := drivers.Start(a.t, a.language, cmd)
	must.Succeed(a.t, a.callWith(driver, drivers.Request{Op: "connect", Addresses: addresses}).Err())
	return driver
}

// upgrade moves the application to this tree's client.
func (a *application) upgrade() { a.current.Store(a.new) }

func (a *application) call(r drivers.Request) drivers.Reply { return a.callWith(a.current.Load(), r) }

func (a *application) callWith(driver *drivers.Driver, r drivers.Request) drivers.Reply {
	ctx, cancel := context.WithTimeout(a.t.Context(), time.Minute)
	defer cancel()
	r.Tenant = "default"
	return driver.Call(ctx, r)
}

// increment is a step that leaves all retries to the client, and must take effect once.
func (a *application) increment(_, _ int) error {
	a.counter++
	reply := a.call(drivers.Request{Op: "increment", Key: "counter/" + a.language})
	if reply.Value != fmt.Sprint(a.counter) {
		return fmt.Errorf("increment %d in %s has got %+v", a.counter, a.language, reply)
	}
	return nil
}

// query is a step that changes the status of an order, and must find the order with an operator.
func (a *application) query(_, n int) error {
	key := "order/" + a.language
	state := fmt.Sprint(a.language, "-", n)
	reply := a.call(drivers.Request{Op: "put", Key: key, Value: fmt.Sprintf(`{"status": %q}`, state)})
	if reply.Err() != nil {
		return fmt.Errorf("the put in %s: %w", a.language, reply.Err())
	}
	reply = a.call(drivers.Request{Op: "query", Key: "order/", Value: state})
	if !slices.Equal(reply.Values, []string{key}) {
		return fmt.Errorf("the query in %s for %s has got %+v", a.language, state, reply)
	}
	return nil
}
