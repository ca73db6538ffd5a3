//go:build ci || soak

package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Two coordinators are restarted one after the other, while clients that retry
// safe requests write and read through both. No request fails.
func TestRollingRestartFailsNoRequest(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := harness.StartPair(t, func(i int, listen string) *harness.Process {
		return harness.StartConfiguredAt(t, fmt.Sprintf("coordinator-%d", i+1), dir, listen, harness.QuickRing)
	})
	l := startLoad(t, p.Coordinators)
	l.goesOn("with both coordinators")
	for i := range p.Coordinators {
		roll(p, i, l)
	}
	l.end()
}

// roll restarts a coordinator gracefully.
func roll(p *harness.Pair, i int, l *load) {
	p.T.Helper()
	if code := p.Coordinators[i].Terminate(); code != 0 {
		p.T.Errorf("coordinator %d ended with %d\n%s", i+1, code, p.Coordinators[i].Output())
	}
	l.goesOn(fmt.Sprintf("without coordinator %d", i+1))
	p.Restart[i]()
	// gRPC waits before it reconnects, longer each time. Until then, the
	// other coordinator is needed.
	harness.Eventually(p.T, 30*time.Second, func() error {
		const served = `coordinator_requests_total{method="WriteKeyValue",code="OK"}`
		if _, page := harness.HTTPGet(p.T, "http://"+p.Coordinators[i].Ops+"/metrics"); !strings.Contains(page, served) {
			return fmt.Errorf("coordinator %d has served no write since it is back", i+1)
		}
		return nil
	})
	l.goesOn(fmt.Sprintf("since coordinator %d is back", i+1))
}

// load represents clients that write and read through all coordinators and retry
// safe requests. If a request fails, the test fails.
type load struct {
	t       *testing.T
	done    atomic.Int64
	stop    context.CancelFunc
	workers sync.WaitGroup
}

func startLoad(t *testing.T, coordinators []*harness.Process) *load {
	t.Helper()
	all := manual.NewBuilderWithScheme("all")
	var addresses []resolver.Address
	for _, c := range coordinators {
		addresses = append(addresses, resolver.Address{Addr: c.GRPC})
	}
	all.InitialState(resolver.State{Addresses: addresses})
	conn, err := grpc.NewClient("all:///", grpc.WithResolvers(all), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	c, err := client.New([]*grpc.ClientConn{conn}, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })

	l := &load{t: t}
	ctx, stop := context.WithCancel(t.Context())
	l.stop = stop
	for w := range 8 {
		l.workers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				key := fmt.Sprintf("%d-%d", w, i%50)
				value := fmt.Sprint(i)
				// Not ctx, because requests in flight at the end should finish.
				if err := c.Put(t.Context(), key, []byte(value)); err != nil {
					t.Errorf("put %s: %v", key, err)
					return
				}
				got, err := c.Get(t.Context(), key)
				if err != nil || string(got) != value {
					t.Errorf("get %s: %q, %v, want %q", key, got, err, value)
					return
				}
				l.done.Add(2)
			}
		})
	}
	return l
}

// goesOn waits until more requests were served.
func (l *load) goesOn(what string) {
	l.t.Helper()
	before := l.done.Load()
	harness.Eventually(l.t, 10*time.Second, func() error {
		if n := l.done.Load() - before; n < 200 {
			return fmt.Errorf("%d requests %s", n, what)
		}
		return nil
	})
}

func (l *load) end() {
	l.t.Helper()
	l.stop()
	l.workers.Wait()
	l.t.Logf("%d requests", l.done.Load())
}

// Storage nodes are restarted one after another under load. No request fails.
func TestRollingRestartOfStorageNodesFailsNoRequest(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := harness.StartPair(t, func(i int, listen string) *harness.Process {
		return harness.StartConfiguredAt(t, fmt.Sprintf("coordinator-%d", i+1), dir, listen, harness.QuickRing)
	})
	l := startLoad(t, p.Coordinators)
	for i, old := range p.Storage {
		if code := old.Terminate(); code != 0 {
			t.Errorf("storage node %d ended with %d\n%s", i+1, code, old.Output())
		}
		p.Storage[i] = harness.StartProgram(t, harness.Program(), harness.ServingLine, "storage", "-id", fmt.Sprintf("storage-%d", i+1),
			"-data", old.Dir, "-listen", old.GRPC, "-ops-listen", "127.0.0.1:0", "-sync=false")
		p.Storage[i].Dir = old.Dir
		awaitHealthy(p)
		l.goesOn(fmt.Sprintf("since storage node %d was restarted", i+1))
	}
	l.end()
}

// awaitHealthy waits until both coordinators reach all storage nodes and have no pending hints.
func awaitHealthy(p *harness.Pair) {
	p.T.Helper()
	for _, c := range p.Coordinators {
		client := c.Dial()
		harness.Eventually(p.T, harness.StartTimeout, func() error {
			status, err := client.GetStatus(p.T.Context(), &pb.GetStatusRequest{})
			if err != nil {
				return err
			}
			for _, n := range status.GetNodes() {
				if !n.GetReachable() || n.GetHints() > 0 || n.GetDirtyRanges() > 0 {
					return fmt.Errorf("%s: %v", status.GetNodeId(), n)
				}
			}
			return nil
		})
	}
}
