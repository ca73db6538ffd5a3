package engine_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
)

// transfersPerClient lets clients move money among ten keys for 600 round trips of virtual time, and returns how many
// transfers each client has made. The clients are spread over the coordinators.
// The run is so long that one stall of a hundred round trips does not decide the result.
func transfersPerClient(t *testing.T, p path, coordinators, clients int) []int {
	const latency = 2 * time.Millisecond
	done := make([]int, clients)
	err := cluster.Try(t, p.of(cluster.Config{Seed: 1, Coordinators: coordinators, Latency: latency}),
		func(c *cluster.Cluster) {
			keys := c.Fill("account", 10, "1000000")
			ends := time.Now().Add(1200 * latency)
			var all sync.WaitGroup
			for i := range clients {
				all.Go(func() {
					e := c.Coordinators[i%coordinators].Engine()
					random := rand.New(rand.NewPCG(1, uint64(i)))
					for ; time.Now().Before(ends); done[i]++ {
						pair := random.Perm(len(keys))
						_, err := e.Transactions.Transact(c.Context(), coord.Free{},
							cluster.Transfer(keys[pair[0]], keys[pair[1]], 1))
						if err != nil {
							c.Errorf("client %d: %v", i, err)
						}
						time.Sleep(latency/4 + time.Duration(random.Int64N(int64(latency/4))))
					}
				})
			}
			all.Wait()
		})
	if err != nil {
		t.Fatal(err)
	}
	return done
}

func sum(numbers []int) (total int) {
	for _, n := range numbers {
		total += n
	}
	return total
}

// Round trips decide here, which is the worst case for several coordinators. The batches take turns, and each has a
// third of the clients, so a third of the throughput is the most that is possible. On either path, coordinators that
// compete take locks. So the measure is one coordinator with locks.
func TestTxn_HotKeysWithSeveralCoordinators(t *testing.T) {
	tier.Long(t)
	one := transfersPerClient(t, withLocks, 1, 63)
	onBothPaths(t, func(t *testing.T, p path) { hotKeysWithSeveralCoordinators(t, p, one) })
}

func hotKeysWithSeveralCoordinators(t *testing.T, p path, one []int) {
	three := transfersPerClient(t, p, 3, 63)
	report := fmt.Sprintf("%d transfers with one coordinator, %d with three, from %d to %d for each client",
		sum(one), sum(three), slices.Min(three), slices.Max(three))
	t.Log(report)
	if 5*sum(three) < sum(one) || 2*slices.Min(three) < slices.Max(three) {
		t.Error(report)
	}
}

// A client that still has time must learn that replicas are missing, so that the client tries again.
func TestKV_SilentMajorityIsNoQuorum(t *testing.T) { onBothPaths(t, silentMajorityIsNoQuorum) }

func silentMajorityIsNoQuorum(t *testing.T, p path) {
	cluster.Run(t, p.of(cluster.Config{Seed: 1}), func(c *cluster.Cluster) {
		keys := c.Fill("account", 2, "1")
		transactions := c.Engine().Transactions
		_, err := transactions.Transact(c.Context(), coord.Free{}, cluster.Transfer(keys[0], keys[1], 1))
		c.Must(err)
		c.AwaitUnlocked()
		c.Node("n2").SetReach(cluster.Silent)
		c.Node("n3").SetReach(cluster.Silent)
		_, err = transactions.Transact(c.Context(), coord.Free{}, cluster.Transfer(keys[0], keys[1], 1))
		if !errors.Is(err, coord.ErrNoQuorum) {
			c.Errorf("got %v, want %v", err, coord.ErrNoQuorum)
		}
	})
}

// A read that ends at the write timeout must not pass the coordinator's own deadline off as the client's.
func TestKV_ReadAtTheWriteTimeoutIsNoQuorum(t *testing.T) {
	t.Parallel()
	cluster.Run(t, cluster.Config{Seed: 1, Options: func(o *engine.Options) {
		o.WriteTimeout = time.Second
		o.ReadTimeout = 2 * time.Second
	}}, func(c *cluster.Cluster) {
		keys := c.Fill("account", 2, "1")
		req := cluster.Transfer(keys[0], keys[1], 1)
		req.Reads = keys
		req.Writes = nil
		for range 20 {
			c.Node("n2").SetReach(cluster.Silent)
			c.Node("n3").SetReach(cluster.Silent)
			_, err := c.Engine().Transactions.Transact(c.Context(), coord.Free{}, req)
			if !errors.Is(err, coord.ErrNoQuorum) {
				c.Fatalf("got %v, want %v", err, coord.ErrNoQuorum)
			}
			c.Node("n2").SetReach(cluster.Up)
			c.Node("n3").SetReach(cluster.Up)
			time.Sleep(3 * time.Second)
		}
	})
}

// With slow links, the write timeout ends a transaction in each of its phases. DEADLINE_EXCEEDED would tell the client
// that its own time is up, and the client would not try again.
func TestKV_WriteTimeoutIsNeverTheClientsDeadline(t *testing.T) {
	tier.Long(t)
	onBothPaths(t, writeTimeoutIsNeverTheClientsDeadline)
}

func writeTimeoutIsNeverTheClientsDeadline(t *testing.T, p path) {
	const latency = 50 * time.Millisecond
	succeeded := 0
	failed := 0
	for timeout := 4 * latency; timeout <= 24*latency; timeout += latency {
		cluster.Run(t, p.of(cluster.Config{
			Seed: 1, Coordinators: 1, Latency: latency, Options: func(o *engine.Options) { o.WriteTimeout = timeout },
		}), func(c *cluster.Cluster) {
			for i := range 4 {
				_, err := c.Engine().Transactions.Transact(c.Context(), coord.Free{},
					cluster.Transfer(fmt.Sprint("from", i), fmt.Sprint("to", i), 1))
				switch {
				case err == nil:
					succeeded++
				case errors.Is(err, coord.ErrNoQuorum), errors.Is(err, coord.ErrContention):
					failed++
				default:
					c.Errorf("with a write timeout of %v: %v", timeout, err)
				}
				time.Sleep(5 * time.Second)
			}
		})
	}
	if succeeded == 0 || failed == 0 {
		t.Errorf("%d transactions succeeded and %d failed, want both", succeeded, failed)
	}
}

// A node whose disk hangs still serves reads. If Paxos rounds kept asking it first, each would wait for a hedge, and
// the late responses would make the hedges of the next stall later still.
func TestTxn_HotKeysBesideStalledDisk(t *testing.T) { onBothPaths(t, hotKeysBesideStalledDisk) }

func hotKeysBesideStalledDisk(t *testing.T, p path) {
	config := p.of(cluster.Config{Seed: 1, Coordinators: 2, Latency: 2 * time.Millisecond})
	cluster.Run(t, config, func(c *cluster.Cluster) {
		keys := c.Fill("account", 2, "1000000")
		transfers := func() int {
			done := make([]int, len(c.Coordinators))
			ends := time.Now().Add(time.Second)
			var all sync.WaitGroup
			for i, coordinator := range c.Coordinators {
				e := coordinator.Engine()
				all.Go(func() {
					for ; time.Now().Before(ends); done[i]++ {
						transfer := cluster.Transfer(keys[0], keys[1], 1)
						_, err := e.Transactions.Transact(c.Context(), coord.Free{}, transfer)
						if err != nil {
							c.Errorf("transfer: %v", err)
						}
					}
				})
				all.Go(func() {
					for n := 0; time.Now().Before(ends); n++ {
						_, _ = e.Locks.Read(c.Context(), coord.Free{},
							coord.ReadRequest{Tenant: cluster.Tenant, Key: fmt.Sprint(n)})
					}
				})
			}
			all.Wait()
			return sum(done)
		}
		usual := transfers()
		for range 2 {
			c.Node("n2").StallDisk()
			got := transfers()
			if 5*got < 3*usual {
				c.Errorf("%d transfers in a second, and %d with all disks", got, usual)
			}
			c.Node("n2").ResumeDisk()
			time.Sleep(moment)
		}
	})
}

// busyBank is a load of transfers among eight accounts, through three coordinators.
type busyBank struct {
	succeeded, contended, failed atomic.Int64 // failed counts the errors other than contention.
}

// run makes transfers for 200 round trips, and begins a fault meanwhile.
func (b *busyBank) run(t *testing.T, config cluster.Config, fault func(*cluster.Cluster)) {
	config.Seed = 1
	config.Coordinators = 3
	roundTrip := 2 * config.Latency
	cluster.Run(t, config, func(c *cluster.Cluster) {
		keys := c.Fill("account", 8, "1000000")
		for i := range 18 {
			transactions := c.Coordinators[i%len(c.Coordinators)].Engine().Transactions
			c.Client(roundTrip, func() {
				pair := c.Rand.Perm(len(keys))
				req := cluster.Transfer(keys[pair[0]], keys[pair[1]], 1)
				_, err := transactions.Transact(c.Context(), coord.Free{}, req)
				b.count(err)
			})
		}
		time.Sleep(20 * roundTrip)
		fault(c)
		time.Sleep(180 * roundTrip)
		c.Stop()
	})
	t.Logf("%d transfers, %d contended, %d other errors", b.succeeded.Load(), b.contended.Load(), b.failed.Load())
}

func (b *busyBank) count(err error) {
	switch {
	case err == nil:
		b.succeeded.Add(1)
	case errors.Is(err, coord.ErrContention):
		b.contended.Add(1)
	default:
		b.failed.Add(1)
	}
}

// The write timeout has room for 125 round trips here.
func TestTxn_HotKeysSurviveTheFaultsOfAMinority(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for name, test := range map[string]struct {
		replicas int
		fault    func(*cluster.Cluster)
	}{
		"a node is down": {3, func(c *cluster.Cluster) { c.Node("n1").Crash() }},
		"a node is rebuilt": {3, func(c *cluster.Cluster) {
			c.Node("n1").LoseDisk()
			c.Await(c.Add(c.Node("n1")))
		}},
		"two disks are slow": {5, func(c *cluster.Cluster) {
			c.Node("n1").SlowDisk(failingSync)
			c.Node("n2").SlowDisk(failingSync)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var bank busyBank
			config := cluster.Config{Nodes: test.replicas, ReplicationFactor: test.replicas}
			config.Latency = 20 * time.Millisecond
			bank.run(t, config, test.fault)
			if bank.succeeded.Load() == 0 || bank.contended.Load() > 0 || bank.failed.Load() > 0 {
				t.Error("not all transfers have succeeded")
			}
		})
	}
}

// A turn with locks takes about seven round trips, so the turns of three coordinators do not fit into fifteen. That
// needs no fault.
func TestTxn_HotKeysFailIfTheTurnsOutlastTheWriteTimeout(t *testing.T) {
	t.Parallel()
	const latency = 20 * time.Millisecond
	config := cluster.Config{Latency: latency, Options: func(o *engine.Options) { o.WriteTimeout = 30 * latency }}
	var bank busyBank
	bank.run(t, config, func(*cluster.Cluster) {})
	if bank.succeeded.Load() == 0 || bank.contended.Load() == 0 {
		t.Error("want both progress and contention")
	}
}
