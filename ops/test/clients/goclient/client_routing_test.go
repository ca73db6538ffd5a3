package goclient

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	realengine "github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/internal/wiring"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/frontend"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/client"
	"github.com/pairdb/coordinator/rpc/entry"
)

// wide is a cluster in virtual time with two full groups and a group of one. Each machine has a node and a
// coordinator, which serves gRPC in memory.
type wide struct {
	*cluster.Cluster
	t        *testing.T
	machines []*machine
}

// machine counts the calls that reach the engine of its coordinator.
type machine struct {
	entry.Transactions
	coordinator *cluster.Coordinator
	node        *cluster.Node
	server      *frontend.Server
	calls       atomic.Int64
}

func (m *machine) parts() (*entry.Engine, *realengine.Coordinator) {
	e := m.coordinator.Engine()
	p := wiring.Gate(e)
	m.Transactions = p.Transactions
	p.Transactions = m
	p.StartWrite = func(ctx context.Context, meter coord.Meter, r coord.WriteRequest, w coord.Waiter) {
		m.calls.Add(1)
		e.KV.StartWrite(ctx, meter, r, w)
	}
	p.Keys = func(ctx context.Context, meter coord.Meter, r coord.KeysRequest) (coord.KeysPage, error) {
		m.calls.Add(1)
		return e.Keys(ctx, meter, r)
	}
	return p, e
}

func (m *machine) StartRead(ctx context.Context, meter coord.Meter, r coord.ReadRequest, w coord.Waiter) {
	m.calls.Add(1)
	m.Transactions.StartRead(ctx, meter, r, w)
}

func (m *machine) StartUpdate(
	ctx context.Context, meter coord.Meter, r coord.UpdateRequest, done func(coord.UpdateResult, error),
) {
	m.calls.Add(1)
	m.Transactions.StartUpdate(ctx, meter, r, done)
}

func (m *machine) Transact(
	ctx context.Context, meter coord.Meter, r coord.TransactionRequest,
) (coord.TransactionResult, error) {
	m.calls.Add(1)
	return m.Transactions.Transact(ctx, meter, r)
}

// ownNode is the connection of a coordinator to the node in its process.
type ownNode struct{ coord.Replica }

func (ownNode) InProcess() bool { return true }

func withWide(t *testing.T, rule ring.PartitionRule, test func(*testing.T, *wide)) {
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		config := cluster.Config{
			Nodes: 7, VirtualNodes: 16, PartitionBy: rule, Latency: 100 * time.Microsecond,
			Stamps: true, ClusterStore: true,
		}
		w := &wide{Cluster: cluster.New(t, config), t: t}
		for _, n := range w.Nodes() {
			w.addMachine(n)
		}
		w.Bootstrap()
		w.Refresh()
		defer w.Heal()
		test(t, w)
	})
}

func (w *wide) addMachine(node *cluster.Node) {
	m := &machine{node: node}
	m.coordinator = w.AddCoordinator(func(o *realengine.Options) {
		connect := o.Connect
		o.Connect = func(n coord.StorageNode) (coord.Replica, error) {
			replica, err := connect(n)
			if err == nil && n.ID == node.ID {
				replica = ownNode{replica}
			}
			return replica, err
		}
	})
	w.machines = append(w.machines, m)

	m.server = newFrontend(m, entry.Options{}).Serve()
	w.t.Cleanup(func() {
		if err := m.server.Stop(context.Background()); err != nil {
			w.t.Error(err)
		}
	})
}

// client returns a client of all machines, which has learnt from one call of teach at each.
func (w *wide) client(opts client.Options, teach func(*client.Client)) *client.Client {
	var addresses []string
	servers := map[string]*frontend.Server{}
	for _, m := range w.machines {
		addresses = append(addresses, "passthrough:///"+m.node.ID)
		servers[m.node.ID] = m.server
	}
	opts.Tenant = cluster.Tenant
	opts.DialOptions = []grpc.DialOption{
		grpc.WithContextDialer(func(ctx context.Context, name string) (net.Conn, error) {
			return servers[name].Dial(ctx)
		}),
	}
	c := dial(w.t, strings.Join(addresses, ","), opts)
	for range w.machines {
		teach(c)
	}
	time.Sleep(time.Second) // The client rests between two changes of its routes.
	return c
}

// readAbsent teaches a client by a response that says "not found".
func (w *wide) readAbsent(c *client.Client) {
	if _, err := c.Get(w.Context(), "absent"); !errors.Is(err, client.ErrKeyNotFound) {
		w.Fatalf("got %v for an absent key", err)
	}
}

func (w *wide) replicas(key string) (nodes []ring.Node) {
	topology := w.Topology()
	r, err := topology.Ring()
	w.Must(err)
	tenant, err := w.Engine().Tenants.Tenant(w.Context(), cluster.Tenant)
	w.Must(err)
	for _, i := range r.Replicas(nil, tenant.Token(key), tenant.ReplicationFactor) {
		nodes = append(nodes, r.Nodes()[i])
	}
	return nodes
}

func (w *wide) group(m *machine) string {
	topology := w.Topology()
	return topology.Node(m.node.ID).Group
}

// groupOf returns the machines in the group of a key's first replica.
func (w *wide) groupOf(key string) (group []*machine) {
	name := w.replicas(key)[0].Group
	for _, m := range w.machines {
		if w.group(m) == name {
			group = append(group, m)
		}
	}
	return group
}

// keyIn returns a key, made from a format and a number, of the group that a machine is in.
func (w *wide) keyIn(m *machine, format string) string {
	for i := 0; ; i++ {
		if key := fmt.Sprintf(format, i); slices.Contains(w.groupOf(key), m) {
			return key
		}
	}
}

// apart returns two machines in different full groups.
func (w *wide) apart() (a, b *machine) {
	for i := 0; b == nil; i++ {
		switch group := w.groupOf(coord.LeaseKey(fmt.Sprintf("{%d}", i))); {
		case len(group) < 3:
		case a == nil:
			a = group[0]
		case a != group[0]:
			b = group[0]
		}
	}
	return a, b
}

// reached runs a call several times, and returns the machines that it has reached.
func (w *wide) reached(times int, call func() error) (machines []*machine) {
	for _, m := range w.machines {
		m.calls.Store(0)
	}
	for range times {
		w.Must(call())
	}
	for _, m := range w.machines {
		if m.calls.Load() > 0 {
			machines = append(machines, m)
		}
	}
	return machines
}

// expectAt checks that a call reaches exactly the given machines, if it is repeated once for each of the cluster's.
func (w *wide) expectAt(what string, want []*machine, call func() error) {
	ids := func(machines []*machine) (ids []string) {
		for _, m := range machines {
			ids = append(ids, m.node.ID)
		}
		return ids
	}
	if got := w.reached(len(w.machines), call); !slices.Equal(got, want) {
		w.t.Errorf("%s reached %v, want %v", what, ids(got), ids(want))
	}
}

// errorOf drops the result of a call.
func errorOf[T any](_ T, err error) error { return err }

func listing(ctx context.Context, c *client.Client, req client.ListRequest) error {
	for _, err := range c.List(ctx, req) {
		if err != nil {
			return err
		}
	}
	return nil
}

func commitOn(ctx context.Context, c *client.Client, keys ...string) error {
	var req client.TransactRequest
	for _, key := range keys {
		req.Then = append(req.Then, writeStep(key, "v"))
	}
	return errorOf(c.Commit(ctx, req))
}

func TestCallsGoToTheGroupOfTheirKey(t *testing.T) {
	withWide(t, ring.ByTag, func(t *testing.T, w *wide) {
		ctx := w.Context()
		a, b := w.apart()
		for _, keyed := range []bool{false, true} {
			for _, m := range []*machine{a, b} {
				c := w.client(client.Options{IdempotentWrites: keyed}, w.readAbsent)
				tag := w.keyIn(m, "{%d}")
				key := tag + "k"
				w.Put(key, "v")
				for what, call := range map[string]func() error{
					"a get":         func() error { return errorOf(c.Get(ctx, key)) },
					"a put":         func() error { return c.Put(ctx, key, nil) },
					"a delete":      func() error { return c.Delete(ctx, tag+"gone") },
					"an increment":  func() error { return addTo(ctx, c, tag+"n") },
					"a transaction": func() error { return commitOn(ctx, c, key, tag+"l") },
					"a listing":     func() error { return listing(ctx, c, client.ListRequest{Prefix: tag}) },
					"a range": func() error {
						return listing(ctx, c, client.ListRequest{Start: tag + "a", End: tag + "z", Atomic: true})
					},
					"a function": func() error {
						return c.Transact(ctx, func(tx *client.Tx) error {
							defer tx.Put(key, nil)
							return errorOf(tx.Get(key))
						})
					},
					"a lease": func() error {
						lease, err := c.Lease(ctx, client.LeaseRequest{Name: tag + "lease", TTL: time.Minute})
						w.Must(err)
						return lease.Release()
					},
				} {
					w.expectAt(what, w.groupOf(key), call)
				}
				w.expectAt("a listing of all keys", w.machines, func() error {
					return listing(ctx, c, client.ListRequest{})
				})
			}
		}
	})
}

func TestEveryKindOfResponseTeachesRoutes(t *testing.T) {
	withWide(t, ring.ByKey, func(t *testing.T, w *wide) {
		ctx := w.Context()
		a, _ := w.apart()
		key := w.keyIn(a, "{braces mean nothing}%d")
		w.Put(key, "v")
		for what, teach := range map[string]func(*client.Client){
			"not found": w.readAbsent,
			"a put":     func(c *client.Client) { w.Must(c.Put(ctx, "k", nil)) },
			"a failed condition": func(c *client.Client) {
				_, err := c.Write(ctx, client.WriteRequest{Key: key, IfAbsent: true})
				if !errors.Is(err, client.ErrConditionNotMet) {
					w.Fatalf("got %v for a key that exists", err)
				}
			},
			"a short transaction": func(c *client.Client) { w.Must(commitOn(ctx, c, "k")) },
			"a short listing":     func(c *client.Client) { w.Must(listing(ctx, c, client.ListRequest{})) },
			"the RPC ListKeys":    func(c *client.Client) { w.Must(listing(ctx, c, client.ListRequest{Limit: 1000})) },
			"the RPC Transact": func(c *client.Client) {
				read := client.Step{Kind: client.StepRead, Key: "k"}
				w.Must(errorOf(c.Commit(ctx, client.TransactRequest{Then: []client.Step{read}})))
			},
		} {
			c := w.client(client.Options{}, teach)
			w.expectAt("after "+what+", a get", w.groupOf(key), func() error { return errorOf(c.Get(ctx, key)) })
		}
	})
}

func TestRoutesFollowARecreatedTenant(t *testing.T) {
	withWide(t, ring.ByTenant, func(t *testing.T, w *wide) {
		ctx := w.Context()
		c := w.client(client.Options{}, w.readAbsent)
		before := w.groupOf("k")
		w.Must(w.Engine().Tenants.DeleteTenant(ctx, cluster.Tenant))
		spec := coord.TenantSpec{ID: cluster.Tenant, ReplicationFactor: 3}
		w.Must(errorOf(w.Engine().Tenants.CreateTenant(ctx, spec)))

		elsewhere, b := w.apart()
		if slices.Contains(before, elsewhere) {
			elsewhere = b
		}
		key := w.keyIn(elsewhere, "%d")
		put := func() error { return c.Put(ctx, key, nil) }
		w.Must(put())
		w.expectAt("a put", w.groupOf(key), put)
	})
}

func TestRateLimitedTenantGetsAllCoordinators(t *testing.T) {
	withWide(t, ring.ByTenant, func(t *testing.T, w *wide) {
		ctx := w.Context()
		c := w.client(client.Options{MaxAttempts: 1}, w.readAbsent)
		put := func() error { return c.Put(ctx, "k", nil) }
		change := coord.LimitsChange{OperationsPerSecond: new(int64(8))}
		w.Must(errorOf(w.Engine().Tenants.SetTenantLimits(ctx, cluster.Tenant, change)))
		w.expectAt("a put within the limit", w.groupOf("k"), put)

		// These calls are too few for the bound on a connection's load.
		rejected := false
		for i := 0; i < 50 && !rejected; i++ {
			rejected = errors.Is(put(), client.ErrRateLimited)
		}
		time.Sleep(2 * time.Second)
		w.expectAt("a put after a rejection", w.machines, put)
		time.Sleep(time.Minute)
		w.expectAt("a put a minute later", w.groupOf("k"), put)
	})
}

func TestFaultyCoordinatorsOfAGroupCostOnlyTime(t *testing.T) {
	withWide(t, ring.ByKey, func(t *testing.T, w *wide) {
		ctx := w.Context()
		a, _ := w.apart()
		key := w.keyIn(a, "%d")
		w.Put(key, "v")
		c := w.client(client.Options{}, w.readAbsent)
		get := func() error { return errorOf(c.Get(ctx, key)) }
		cutOff := func(m *machine, reach cluster.Reach) {
			for _, n := range w.Nodes() {
				m.coordinator.Route(n).Set(reach)
			}
		}
		group := w.groupOf(key)

		w.Must(group[2].server.Stop(ctx))
		w.reached(10, get)
		w.expectAt("a get beside a stopped coordinator", group[:2], get)

		cutOff(group[1], cluster.Silent)
		cutOff(group[0], cluster.Rejected)
		w.reached(10, get)
		reached := w.reached(10, get)
		if slices.ContainsFunc(reached, func(m *machine) bool { return slices.Contains(group, m) }) {
			t.Error("gets still go to the faulty coordinators")
		}

		w.Heal()
		time.Sleep(5 * time.Second)
		w.expectAt("a get after the faults", group[:2], get)
	})
}

// records returns the keys of the transaction records of a machine's coordinator.
func (w *wide) records(m *machine) (keys []string) {
	for _, n := range w.Nodes() {
		for _, item := range n.Contents() {
			if strings.HasPrefix(item.Position.Key, coord.RecordKey(m.coordinator.ID+"/")) {
				keys = append(keys, item.Position.Key)
			}
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// committer returns a function that writes keys through one machine. Keys in two groups need a transaction record.
func (w *wide) committer(through *machine, keys ...string) func() error {
	all := w.machines
	w.machines = []*machine{through}
	c := w.client(client.Options{MaxAttempts: 1, IdempotentWrites: false}, w.readAbsent)
	w.machines = all
	return func() error { return commitOn(w.Context(), c, keys...) }
}

func TestTransactionRecordsLieInTheOwnGroup(t *testing.T) {
	withWide(t, ring.ByKey, func(t *testing.T, w *wide) {
		a, b := w.apart()
		for _, m := range w.machines {
			w.reached(3, w.committer(m, w.keyIn(a, "%d"), w.keyIn(b, "%d")))
			records := w.records(m)
			if len(records) == 0 {
				t.Errorf("%s has no record", m.coordinator.ID)
			}
			for _, key := range records {
				if !slices.Contains(w.groupOf(key), m) {
					t.Errorf("the record %q is in another group", key)
				}
			}
		}
	})
}

func TestTransactionsOutliveTheGroupOfTheirCoordinator(t *testing.T) {
	withWide(t, ring.ByKey, func(t *testing.T, w *wide) {
		a, b := w.apart()
		own := w.groupOf(w.keyIn(a, "%d"))
		key := w.keyIn(b, "%d")

		// The group of one takes its other replicas from the next tokens, which must not be those of the own group.
		var other string
		for i := 0; other == ""; i++ {
			name := fmt.Sprint(i)
			isOwn := func(n ring.Node) bool { return n.Group == w.group(a) }
			if len(w.groupOf(name)) == 1 && !slices.ContainsFunc(w.replicas(name), isOwn) {
				other = name
			}
		}

		commit := w.committer(a, key, other)
		w.reached(3, commit)
		var counts []int
		for range 3 {
			own[1].node.Crash()
			own[2].node.Crash()
			w.reached(3, commit)
			w.Heal()
			time.Sleep(time.Second)
			w.reached(3, commit)
			counts = append(counts, len(w.records(a)))
		}
		if counts[2] != counts[1] {
			t.Errorf("the records grow with each failure: %v", counts)
		}
	})
}
