//go:build ci || soak

package faults

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// fault is one way in which a server can be disturbed.
type fault struct {
	name  string
	roles role // that it can hit
	// network means that the fault hits only what is behind the links of a server.
	network bool
	// serving means that the server answers meanwhile, only later than usual.
	serving bool
	// congests means that the counter and the accounts get more changes than they can take, one commit after another.
	congests bool
	// orderly means that a coordinator completes the operations in flight.
	orderly bool
	// rebuilds means that the fault needs another build of the program, which takes minutes.
	rebuilds bool
	// unseats means that a storage node loses its vote until it is rebuilt. Only one such fault is
	// in effect at a time, because an operator would have to decide about two.
	unseats bool
	// long means that the fault lasts several seconds, so that runs of less than a round omit it.
	long bool
	// lacks returns what the machine lacks for the fault. It may be nil.
	lacks func(t *testing.T) error
	// strike disturbs the server, calls hold, and then restores the server.
	strike func(s *server, hold func())
}

const (
	anyProcess = roleStorage | roleCoordinator
	anyStore   = roleRedis | rolePostgres
	anyServer  = anyProcess | anyStore
)

// allFaults in the order in which the table lists them.
var allFaults = []fault{
	{name: "kill", roles: anyProcess, strike: crash},
	{name: "pause", roles: anyProcess, strike: suspend},
	{name: "restart", roles: anyProcess, orderly: true, strike: restartQuickly},
	{name: "store", roles: anyStore, strike: crash},
	{name: "standby", roles: rolePostgres, strike: promoteStandby},
	{name: "cut", roles: anyServer, network: true, strike: onLinks(cutLink)},
	{name: "silent", roles: anyServer, network: true, long: true, strike: onLinks(silenceLink)},
	{name: "slow", roles: anyServer, network: true, serving: true, strike: onLinks(slowLink)},
	{name: "full", roles: roleStorage, lacks: mountDisks, strike: fillDisk},
	{name: "clock", roles: anyProcess, orderly: true, rebuilds: true, strike: shiftClock},
	{name: "descriptors", roles: anyProcess, orderly: true, strike: exhaustDescriptors},
	{name: "old-disk", roles: roleStorage, unseats: true, strike: restoreOldDisk},
	{name: "frozen", roles: roleStorage, long: true, lacks: interceptDisks, strike: freezeDisk},
	{name: "slow-disk", roles: roleStorage, long: true, lacks: interceptDisks, strike: slowDisk},
	{
		name: "all-slow", roles: roleStorage, serving: true, congests: true, long: true,
		lacks: interceptDisks, strike: slowAllDisks,
	},
	{name: "damage", roles: roleStorage, unseats: true, strike: damageTable},
	{name: "log", roles: anyProcess, orderly: true, long: true, lacks: reachLogs, strike: stallLog},
}

// crash ends the server as a crash does.
func crash(s *server, hold func()) {
	s.kill()
	hold()
	s.start()
}

func suspend(s *server, hold func()) {
	s.Pause()
	hold()
	s.Resume()
}

// restartQuickly restarts the server three times, each time as soon as it is up.
func restartQuickly(s *server, _ func()) {
	for range 3 {
		s.restart()
	}
}

// promoteStandby replaces Postgres by a standby that has missed a tenant with a key.
func promoteStandby(s *server, hold func()) {
	r := s.round
	var promote func()
	s.unharmed(func() {
		promote = r.cluster.Postgres.LaggingStandby(s.t)
		r.addTenant()
		hold()
	})
	promote()
}

// addTenant creates a tenant with the key "k", through whichever coordinator works.
func (r *round) addTenant() {
	id := fmt.Sprint("tenant-", time.Now().UnixNano())
	attempt := 0
	harness.Eventually(r.t, time.Minute, func() error {
		ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
		defer cancel()
		attempt++
		api := r.api(attempt % len(r.conns))
		_, _ = api.CreateTenant(ctx, &pb.CreateTenantRequest{TenantId: id}) // the write shows whether it exists
		_, err := api.WriteKeyValue(ctx, &pb.WriteKeyValueRequest{TenantId: id, Key: "k"})
		return err
	})
	r.tenants = append(r.tenants, id)
}

func cutLink(link *harness.Link, hold func()) {
	link.Cut()
	hold()
	link.Mend()
}

// silenceLink lasts longer than an operation may take.
func silenceLink(link *harness.Link, hold func()) {
	link.Silence(func() {
		time.Sleep(slowAfter)
		hold()
	})
}

func slowLink(link *harness.Link, hold func()) {
	link.Slow(20 * time.Millisecond)
	hold()
	link.Slow(0)
}

// onLinks returns a strike that disturbs all links of a server at once.
func onLinks(disturb func(link *harness.Link, hold func())) func(*server, func()) {
	return func(s *server, hold func()) {
		var all sync.WaitGroup
		for _, link := range s.links {
			all.Go(func() { disturb(link, hold) })
		}
		all.Wait()
	}
}

// shiftClock runs the server for a while with a clock that is two hours ahead. The clocks
// of most storage nodes stay right.
func shiftClock(s *server, hold func()) {
	if s.role.has(roleStorage) {
		s.round.shifted.Lock()
		defer s.round.shifted.Unlock()
	}
	s.restart(s.skewed)
	hold()
	s.restart()
}

// buildSkewed builds the program with a time.Now that is two hours ahead. A static Go
// program asks the kernel for the time, so no library can change its clock.
func buildSkewed(t *testing.T) (program string) {
	t.Helper()
	program = harness.Program() + "-skewed"
	if _, err := os.Stat(program); err == nil {
		return program
	}
	root, err := exec.Command("go", "env", "GOROOT").Output()
	must.Succeed(t, err)
	source := filepath.Join(strings.TrimSpace(string(root)), "src", "time", "time.go")
	text, err := os.ReadFile(source)
	must.Succeed(t, err)
	const now = "func Now() Time {\n\tsec, nsec, mono := runtimeNow()\n"
	before, after, found := strings.Cut(string(text), now)
	if !found {
		t.Fatalf("time.Now in %s is not as expected", source)
	}
	changed := filepath.Join(t.TempDir(), "time.go")
	overlay := filepath.Join(t.TempDir(), "overlay.json")
	replace, err := json.Marshal(map[string]map[string]string{"Replace": {source: changed}})
	must.Succeed(t, err)
	must.Succeed(t, os.WriteFile(changed, []byte(before+now+"\tsec += 2 * 60 * 60\n"+after), 0o600))
	must.Succeed(t, os.WriteFile(overlay, replace, 0o600))
	must.Succeed(t, harness.Build(program, "-overlay", overlay))
	return program
}

// exhaustDescriptors restarts the server with few file descriptors, and opens more
// connections than that.
func exhaustDescriptors(s *server, hold func()) {
	const allowed = 128
	s.restart("/bin/sh", "-c", fmt.Sprintf(`ulimit -n %d; exec "$0" "$@"`, allowed), harness.Program())
	for range 2 * allowed {
		if conn, err := net.DialTimeout("tcp", s.GRPC, time.Second); err == nil {
			defer conn.Close()
		}
	}
	hold()
	s.restart()
}

// reachLogs reports whether logs can be stalled.
func reachLogs(*testing.T) error { return harness.CheckLogs() }

// stallLog restarts the server with a log of all requests, which nobody reads for longer than an operation may take.
func stallLog(s *server, hold func()) {
	flags := s.Flags
	s.Flags = slices.Concat(flags, []string{"-log-level", "debug"})
	s.restart()
	s.Flags = flags

	s.unharmed(func() {
		s.StallLog(func() {
			time.Sleep(slowAfter)
			hold()
			if s.role.has(roleCoordinator) {
				// The clients would hide a coordinator that hangs, because they turn to the others.
				api := s.Dial()
				harness.Eventually(s.t, 2*time.Minute, func() error {
					return harness.Write(s.t, api, "stalled-log", s.name, "quorum")
				})
			}
		})
	})
	s.restart()
}

// await waits until the description of a storage node passes the check.
func (s *server) await(check func(coord.NodeDescription) error) (d coord.NodeDescription) {
	s.t.Helper()
	harness.Eventually(s.t, 2*time.Minute, func() (err error) {
		if d, err = s.Describe(); err == nil {
			err = check(d)
		}
		return err
	})
	return d
}
