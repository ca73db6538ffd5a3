package helm

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/pairdb/coordinator/ops/test/internal/drivers"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

// Draining all machines in turn, as fast as the disruption budgets allow, fails no request of the three clients.
func testDrain(n *namespace, shape string) {
	t := n.t
	python := drivers.PythonCommand(t, drivers.Python(t, "PAIRDB_TEST_PYTHON", "aiohttp"), "blocking")
	typescript := exec.Command("node", drivers.Bundle(t, t.TempDir()))
	r := startRelease(n, shape, 3, "")
	if shape == separate {
		r.awaitReady("coordinator", 2)
	}

	const pause = 100 * time.Millisecond
	db := r.admin.Client(client.Options{Tenant: "shop"})
	load := harness.NewLoad(t)
	load.Run(1, pause, load.OwnKeys(db))
	load.Run(1, pause, load.AutomaticIncrements(db))
	load.Run(1, pause, r.increments(drivers.Start(t, "python", python)))
	load.Run(1, pause, r.increments(drivers.Start(t, "typescript", typescript)))
	load.Await(3, patience)

	for _, machine := range slices.Clone(r.machines) {
		n.patch("/api/v1/nodes/"+machine, `{"spec": {"unschedulable": true}}`)
		r.addMachine()
		r.evict(fetch[corev1.PodList](n, "pods?fieldSelector=spec.nodeName="+machine).Items)
	}
	r.awaitNodes(3)
	load.Await(3, patience)
	load.Check(db)

	// The clients' retries outlast the short TTL of this test, but would not outlast a real one.
	if len(r.readyUnresolved) > 0 {
		t.Errorf("%q allowed the next eviction before anybody could reach them", r.readyUnresolved)
	}
}

// increments connects a client to the Service, and returns a step that must raise a counter exactly once.
func (r *running) increments(driver *drivers.Driver) harness.Step {
	call := func(request drivers.Request) drivers.Reply {
		request.Tenant = "shop"
		ctx, cancel := context.WithTimeout(r.t.Context(), patience)
		defer cancel()
		return driver.Call(ctx, request)
	}
	service := r.network.service("db-coordinator:8080").Address
	connect := drivers.Request{Op: "connect", Addresses: []string{service}, CA: r.admin.CA, TokenFile: r.tokenFile}
	must.Succeed(r.t, call(connect).Err())

	return func(_, n int) error {
		if reply := call(drivers.Request{Op: "increment", Key: driver.Name}); reply.Value != fmt.Sprint(n+1) {
			return fmt.Errorf("%s got %+v, want %d", driver.Name, reply, n+1)
		}
		return nil
	}
}
