//go:build soak

package scenarios

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/drivers"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

// oldRelease is the commit of 0.2.0, the last release that cannot gather calls.
const oldRelease = "58bb3270"

var oldProgram = flag.String("scenarios.old", "", "the program of release 0.2.0; default: built from the history")

func buildOldRelease(t *testing.T) string {
	if *oldProgram != "" {
		return *oldProgram
	}
	dir := t.TempDir()
	const script = `git -C ../../../.. archive "$1" | tar -xC "$2" && go -C "$2" build -buildvcs=false -o coordinator .`
	must(t, drivers.Run(exec.Command("sh", "-c", script, "sh", oldRelease, dir)))
	return filepath.Join(dir, "coordinator")
}

// Concurrent calls keep their conditions and idempotency keys if one of two coordinators runs release 0.2.0.
func TestCallsBesideAnOldCoordinator(t *testing.T) {
	t.Parallel()
	clients := overHTTP(startDrivers(t))
	c := harness.StartCluster(t, harness.Shape{Coordinators: 2, Nodes: 3, HTTP: true, Program: buildOldRelease(t)})
	c.Coordinators[1].Launcher = []string{harness.Program()}
	c.Coordinators[1].Restart()
	newGroup(t, c, clients, "mixed").each(t, func(t *testing.T, s *session) {
		upstream := fmt.Sprintf("server %s max_fails=0; server %s max_fails=0;", s.addresses[0], s.addresses[1])
		shared, log := startNginx(t, c, upstream)
		for i, addresses := range [][]string{s.addresses[:1], s.addresses, shared} {
			s.addresses = addresses
			for round := range 20 {
				s.reconnect(t) // A new client tries to gather again.
				s.compete(t, fmt.Sprint("order/", i, "/", round))
			}
		}
		s.checkCounters(t)
		requests, err := os.ReadFile(log)
		must(t, err)
		gathers := s.driver.Name == "typescript" || s.driver.Name == "python asyncio"
		for _, status := range []string{"200", "404"} {
			if gathers && !strings.Contains(string(requests), `/batch/calls HTTP/1.1" `+status) {
				t.Errorf("no gathered request got the status %s", status)
			}
		}
	})
}

// A coordinator of release 0.2.0 fails the new options of listings. Its storage nodes serve them through a new one.
func TestListingsBesideTheOldRelease(t *testing.T) {
	t.Parallel()
	clients := startDrivers(t)
	c := harness.StartCluster(t, harness.Shape{Coordinators: 2, Nodes: 3, HTTP: true, Program: buildOldRelease(t)})
	c.Coordinators[1].Launcher = []string{harness.Program()}
	c.Coordinators[1].Restart()
	newGroup(t, c, clients, "listings").each(t, func(t *testing.T, s *session) {
		for i := range 40 {
			s.do(t, drivers.Request{Op: "create", Key: fmt.Sprint("z", i%2, "/", i), Value: "abc"})
		}
		refusal := "INVALID_REQUEST" // The HTTP API refuses unknown query parameters.
		if s.driver.grpc {
			refusal = "UPGRADE_UNFINISHED"
		}
		for i, address := range s.addresses {
			s.addresses = []string{address}
			s.reconnect(t)
			s.do(t, drivers.Request{Op: "keys"})
			for ending, r := range map[string]drivers.Request{
				"z0/ z1/":   {Op: "keys", Value: "/"},
				"z1/7 z1/9": {Op: "keys", Key: "z1/5"},
				"3":         {Op: "stat", Key: "z1/1"},
			} {
				got := next(s.start(r, 1))
				if i == 0 && got.Reason != refusal || i == 1 && !strings.HasSuffix(got.Value, ending) {
					t.Errorf("coordinator %d, %+v: %+v", i, r, got)
				}
			}
		}
	})
}

// Release 0.2.0 refuses ranges and lease comparisons, and the error says why.
func TestRangesAtAnOldCoordinator(t *testing.T) {
	t.Parallel()
	clients := startDrivers(t)
	c := harness.StartCluster(t, harness.Shape{Coordinators: 2, Nodes: 3, HTTP: true, Program: buildOldRelease(t)})
	newGroup(t, c, clients, "ranges").each(t, func(t *testing.T, s *session) {
		for r, lacks := range map[*drivers.Request]string{
			{Op: "list", Key: counter}:                      "range",
			{Op: "commit", Key: counter, Value: "if empty"}: "range",
			{Op: "commit", Key: counter, Value: "if lease"}: "lease",
			{Op: "commit", Key: counter, Value: "clear"}:    "range",
		} {
			if s.driver.grpc {
				lacks = "upgrade the coordinator"
			}
			got := next(s.start(*r, 1))
			refused := got.Rejected("INVALID_REQUEST") || r.Op == "list" && got.Reason == "INVALID_REQUEST"
			if !refused || !strings.Contains(strings.ToLower(got.Error), lacks) {
				t.Errorf("%s %s: %+v", r.Op, r.Value, got)
			}
		}
		s.checkCounters(t)
	})
}

// compete creates a key several times at once beside increments, and loses the responses once the key exists.
// Without its condition, more than one call would succeed. Without its idempotency key, none would.
func (s *session) compete(t *testing.T, key string) {
	s.beforeResponses(func() {
		if value, _ := s.read(t, key); value != "" {
			s.beforeResponses(nil)
			s.breakConnections()
		}
	})
	var calls []<-chan drivers.Reply
	for i := range 2 * workers {
		calls = append(calls, s.start(drivers.Request{Op: "create", Key: key, Value: fmt.Sprint(i)}, 1))
	}
	s.incrementAtOnce(t)
	var winners []string
	for i, call := range calls {
		if r := next(call); !r.Rejected("CONDITION_NOT_MET") {
			must(t, r.Err())
			winners = append(winners, fmt.Sprint(i))
		}
	}
	if value, err := s.read(t, key); len(winners) != 1 || winners[0] != value {
		t.Fatalf("the calls %v have created %s, which holds %q, %v", winners, key, value, err)
	}
}
