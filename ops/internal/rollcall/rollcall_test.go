package rollcall

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/rpc/storage"
)

// settle is enough virtual time for a reconnection and the rounds that follow.
const settle = 7 * time.Second

// emptyReplica has just enough for a connection.
type emptyReplica struct{ coord.Replica }

func (emptyReplica) Heartbeat() coord.Heartbeat { return coord.Heartbeat{Incarnation: 1} }
func (emptyReplica) Do(call *coord.Call)        { call.Finish(nil) }
func (r emptyReplica) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if _, ok := req.(coord.DescribeRequest); ok {
		return coord.NodeDescription{}, nil
	}
	return r.Replica.Ask(ctx, h, req)
}

// site has the nodes n1 to n3, and coordinators that reach them over the real protocol.
type site struct {
	*testing.T
	storeDown bool
	calls     atomic.Int64 // calls counts the roll calls, and the reads of the store.
	servers   map[string]*storage.Server
	listeners sync.Map // listeners has the *bufconn.Listener of each node.
	blocked   sync.Map // blocked has keys such as "c1 n3", for which new connections fail.
	listed    sync.Map // listed has each *coordinator that the store knows.
}

// withAndWithoutStore runs a test twice.
func withAndWithoutStore(t *testing.T, test func(*site)) {
	for name, storeDown := range map[string]bool{"with the store": false, "without the store": true} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				s := &site{T: t, storeDown: storeDown, servers: map[string]*storage.Server{}}
				for _, id := range []string{"n1", "n2", "n3"} {
					s.restart(id, 0)
				}
				test(s)
			})
		})
	}
}

func (s *site) restart(node string, process uint64) {
	if old := s.servers[node]; old != nil {
		old.Stop(s.Context())
	}
	server, err := storage.NewServer(storage.ServerOptions{Replica: emptyReplica{}, Process: process})
	if err != nil {
		s.Fatal(err)
	}
	listener := bufconn.Listen(1 << 16)
	s.servers[node] = server
	s.listeners.Store(node, listener)
	go server.Serve(listener)
	s.Cleanup(func() { server.Stop(context.Background()) })
}

func (s *site) block(routes ...string) {
	for _, route := range routes {
		s.blocked.Store(route, true)
	}
}

func (s *site) wantReadyAfter(wait time.Duration) {
	s.Helper()
	time.Sleep(wait)
	for id, server := range s.servers {
		if err := server.Roster().Ready(); err != nil {
			s.Fatalf("%s is not ready: %v", id, err)
		}
	}
}

func (s *site) wantWaitingAfter(wait time.Duration, node, reason string) {
	s.Helper()
	time.Sleep(wait)
	if err := s.servers[node].Roster().Ready(); err == nil || !strings.Contains(err.Error(), reason) {
		s.Fatalf("%s: got %v, want it unready with %q", node, err, reason)
	}
}

// coordinator is a Cluster.
type coordinator struct {
	*Caller
	site    *site
	id      atomic.Value
	hinted  atomic.Bool // hinted is set while the coordinator has hints for n3.
	clients map[string]*storage.Client
	stop    func()
}

func (s *site) start(id string) *coordinator { return s.run(id, New(), nil) }

func (s *site) startCombined(id, node string) *coordinator {
	caller := New()
	s.restart(node, caller.Process)
	return s.run(id, caller, &OwnNode{ID: node, Roster: s.servers[node].Roster()})
}

func (s *site) run(id string, caller *Caller, own *OwnNode) *coordinator {
	c := &coordinator{Caller: caller, site: s, clients: map[string]*storage.Client{}}
	c.id.Store(id)
	dial := func(ctx context.Context, node string) (net.Conn, error) {
		if _, blocked := s.blocked.Load(id + " " + node); blocked {
			return nil, errors.New("no route to host")
		}
		listener, _ := s.listeners.Load(node)
		return listener.(*bufconn.Listener).DialContext(ctx)
	}
	for node := range s.servers {
		options := storage.Options{Address: node, Dial: dial, Process: c.Process, Connected: c.Connected}
		client, err := storage.Dial(options)
		if err != nil {
			s.Fatal(err)
		}
		c.clients[node] = client
	}
	s.listed.Store(c, true)
	time.Sleep(time.Millisecond) // A process, too, awaits its first attempts to connect.

	ctx, cancel := context.WithCancel(s.Context())
	go c.Run(ctx, c, own)
	c.stop = sync.OnceFunc(func() {
		cancel()
		s.listed.Delete(c)
		for _, client := range c.clients {
			client.Close()
		}
	})
	s.Cleanup(c.stop)
	return c
}

func (c *coordinator) Self() string              { return c.id.Load().(string) }
func (c *coordinator) Members() int              { return len(c.clients) }
func (c *coordinator) Excludes(node string) bool { return c.clients[node] == nil }

func (c *coordinator) HasHintsFor(node string) bool { return node == "n3" && c.hinted.Load() }

func (c *coordinator) Usable() map[string]Node {
	usable := map[string]Node{}
	for id, client := range c.clients {
		if client.Session() != 0 {
			usable[id] = countedNode{client, &c.site.calls}
		}
	}
	return usable
}

func (c *coordinator) Coordinators(ctx context.Context) (running []coord.RunningCoordinator, _ error) {
	c.site.calls.Add(1)
	if c.site.storeDown {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	for other := range c.site.listed.Range {
		running = append(running, coord.RunningCoordinator{Writer: coord.Writer{ID: other.(*coordinator).Self()}})
	}
	return running, nil
}

type countedNode struct {
	*storage.Client
	calls *atomic.Int64
}

func (n countedNode) RollCall(ctx context.Context, id string, all *storage.Coordinators) (storage.Attendance, error) {
	n.calls.Add(1)
	return n.Client.RollCall(ctx, id, all)
}

// restartBehind restarts n3 of a settled site, so that the given routes no longer work.
func (s *site) restartBehind(routes ...string) {
	s.Helper()
	s.wantReadyAfter(settle)
	s.block(routes...)
	s.restart("n3", 0)
}

func TestNodeWaitsForTheWritesThatItHasMissed(t *testing.T) {
	withAndWithoutStore(t, func(s *site) {
		s.start("c1")
		c2 := s.start("c2")
		c2.hinted.Store(true)
		s.wantReadyAfter(maxCatchUp + settle)

		s.restartBehind()
		s.wantWaitingAfter(maxCatchUp/2, "n3", "by c2")
		c2.hinted.Store(false)
		s.wantReadyAfter(2 * roundPause)

		c2.hinted.Store(true)
		s.restartBehind()
		s.wantWaitingAfter(maxCatchUp-time.Second, "n3", "by c2")
		s.wantReadyAfter(settle)
	})
}

func TestNodeWaitsForAllCoordinators(t *testing.T) {
	withAndWithoutStore(t, func(s *site) {
		s.start("c1")
		s.start("c2")
		s.restartBehind("c2 n3")
		s.wantWaitingAfter(30*time.Second, "n3", "by c2")
		s.blocked.Clear()
		s.wantReadyAfter(time.Second)
	})
}

func TestNodeWaitsForItsFirstCoordinatorWithoutLimit(t *testing.T) {
	withAndWithoutStore(t, func(s *site) {
		s.start("c1")
		s.restartBehind("c1 n3")
		s.wantWaitingAfter(2*time.Minute, "n3", "no coordinator")
		s.blocked.Clear()
		s.wantReadyAfter(settle)
	})
}

func TestBrokenCoordinatorIsNamedAfterAMinute(t *testing.T) {
	withAndWithoutStore(t, func(s *site) {
		c1 := s.start("c1")
		s.start("c2")
		wantOverdue := func(want string) {
			s.Helper()
			if got := fmt.Sprint(c1.Overdue()); got != want {
				s.Fatalf("got %s overdue, want %s", got, want)
			}
		}
		s.restartBehind("c2 n3")
		s.wantWaitingAfter(59*time.Second, "n3", "by c2")
		wantOverdue("map[]")
		s.wantReadyAfter(time.Second)
		time.Sleep(settle)
		wantOverdue("map[c2:[n3]]")

		s.blocked.Clear()
		time.Sleep(2 * settle)
		wantOverdue("map[]")
	})
}

func TestCoordinatorThatIsGoneIsNotAwaited(t *testing.T) {
	withAndWithoutStore(t, func(s *site) {
		s.start("c1")
		c2 := s.start("c2")
		s.restartBehind("c2 n3")
		s.wantWaitingAfter(settle, "n3", "by c2")
		c2.stop()
		s.wantReadyAfter(settle)
	})
}

func TestFormerIDIsNotAwaited(t *testing.T) {
	withAndWithoutStore(t, func(s *site) {
		s.start("c1")
		c2 := s.start("provisional")
		s.restartBehind("provisional n3")
		c2.id.Store("c2")
		time.Sleep(settle)
		s.blocked.Clear()
		s.wantReadyAfter(settle)
	})
}

func TestReadyNodeStaysReady(t *testing.T) {
	withAndWithoutStore(t, func(s *site) {
		c1 := s.start("c1")
		time.Sleep(settle)
		c1.stop()
		s.block("c2 n3")
		s.start("c2")
		s.wantReadyAfter(settle)
	})
}

func TestOwnCoordinatorIsEnoughOnlyIfNoOtherRuns(t *testing.T) {
	withAndWithoutStore(t, func(s *site) {
		c1 := s.start("c1")
		s.wantReadyAfter(settle)
		s.block("c1 n3")
		s.startCombined("c3", "n3")
		s.wantWaitingAfter(2*time.Minute, "n3", "by c1")
		c1.stop()
		s.wantReadyAfter(2 * settle)
	})
}

func TestIsolatedMachineDoesNotAssumeThatNoOtherRuns(t *testing.T) {
	withAndWithoutStore(t, func(s *site) {
		s.start("c1")
		s.wantReadyAfter(settle)
		s.block("c1 n3", "c3 n1", "c3 n2")
		s.startCombined("c3", "n3")
		s.wantWaitingAfter(settle, "n3", "since its start")
		s.blocked.Clear()
		s.wantReadyAfter(2 * settle)
	})
}

func TestOwnCoordinatorIsAwaitedToo(t *testing.T) {
	withAndWithoutStore(t, func(s *site) {
		s.start("c1")
		s.wantReadyAfter(settle)
		s.block("c3 n3")
		s.startCombined("c3", "n3")
		s.wantWaitingAfter(settle, "n3", "by c3")
	})
}

func TestSettledClusterMakesNoCalls(t *testing.T) {
	withAndWithoutStore(t, func(s *site) {
		for _, n := range []string{"1", "2", "3"} {
			s.startCombined("c"+n, "n"+n)
		}
		s.wantReadyAfter(settle)
		s.calls.Store(0)
		time.Sleep(time.Minute)
		if n := s.calls.Load(); n != 0 {
			s.Errorf("got %d calls", n)
		}
	})
}
