package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/badger"
	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/ring"
)

// Tenant is the tenant that every cluster starts with, and that workloads use.
const Tenant = "t"

// The settings are shorter than the product's defaults, because idle virtual
// time still costs CPU time for timers.
const (
	HintLifetime   = 10 * time.Second
	IdempotencyTTL = 20 * time.Second
	TombstoneGrace = 90 * time.Second
	RepairInterval = 20 * time.Second
	ScrubPeriod    = 2 * time.Minute
)

// patience is how long Eventually waits, in virtual time.
const patience = 5 * time.Minute

// Config describes a cluster. Zero values select the defaults.
type Config struct {
	Seed              uint64
	Nodes             int // named n1, n2, ...; default 3
	VirtualNodes      int // of each node; default 4
	Coordinators      int // that Run starts, named c1, c2, ...; default 2
	ReplicationFactor int // of Tenant; default 3
	// Zones are given to n1, n2, ... in turn, also to later nodes. Default: no zones.
	Zones []string
	// Weights multiply VirtualNodes, in turn like Zones. Default: all nodes have the same weight.
	Weights []int
	// PartitionBy is the partition rule of Tenant.
	PartitionBy ring.PartitionRule
	// MemoryBytes is the memory of each node; default: the least possible.
	MemoryBytes int64
	// KeyCacheBytes is the size of each node's cache of keys; default: enough for every test.
	KeyCacheBytes int64
	// ScrubPeriod is how often a node checks each table; default: the constant ScrubPeriod.
	ScrubPeriod time.Duration
	// Supports are the cluster versions of new storage nodes; default: those of this build.
	Supports coord.ClusterVersions
	// BeforeUpgrade makes Run found the cluster with the oldest cluster version, as the previous release did.
	// FinishUpgrade raises it to the newest.
	BeforeUpgrade bool
	// WithoutGroups makes Run found the cluster without groups, as an upgraded one may be. Regroup forms them.
	WithoutGroups bool
	// AlwaysLock gives all coordinators that option, so that no transaction commits in one round.
	AlwaysLock bool
	// Latency is the delay of every message, so that none overtakes one of an earlier instant. Without faults, those of
	// writes and rounds also keep their order within an instant. Default: random.
	Latency time.Duration
	// ClusterStore leaves the idempotency records to the storage nodes alone, without Badger.
	ClusterStore bool
	// BadgerOnDisk gives Badger files, which StoreBytes counts. By default it stays in memory, and opens faster.
	BadgerOnDisk bool
	// Stamps keeps tombstones long enough for stamped idempotency keys, which the workloads then use too.
	Stamps bool
	// Combined makes n1 the own node of c1, n2 that of c2, and so on, as in processes that have both roles. The two
	// share a clock, and their messages overtake all others.
	Combined bool
	// Options changes the options of a coordinator before each of its starts.
	Options func(*engine.Options)
}

// Cluster is a running cluster. Only the goroutine of the scenario may inject
// faults, change the membership, or call methods that end the run on failure.
type Cluster struct {
	Coordinators []*Coordinator
	// Metadata is the metadata store, without faults.
	Metadata *sqlite.Store
	// Responses is the store of responses, without faults.
	Responses *badger.Responses
	// Rand is seeded from Config.Seed. It is safe for concurrent use.
	Rand *rand.Rand

	config      Config
	ctx         context.Context
	began       time.Time
	abort       func()              // ends the goroutine of the scenario
	idempotency *badger.Idempotency // idempotency is nil until a coordinator has used it.
	openRecords sync.Once
	network     network
	clients     clients
	wasAhead    atomic.Bool // wasAhead is set once any clock has been set ahead.

	metadataPath  string
	emptyMetadata Dump

	hosts  sync.Map // hosts has every *Node by its host, also of spare machines, and by its address if it shares one.
	extras []func() // extras close the processes of Boot and the stores of NewStore.

	mu       sync.Mutex
	nodes    []*Node
	log      []string
	failures []string
}

// Run runs a scenario on a new cluster, and fails the test if the scenario fails.
func Run(t *testing.T, config Config, scenario func(*Cluster)) {
	t.Helper()
	if err := Try(t, config, scenario); err != nil {
		t.Fatal(err)
	}
}

// Try is like Run, but returns the failures with the seed and the log.
func Try(t *testing.T, config Config, scenario func(*Cluster)) (err error) {
	t.Helper()
	dir := t.TempDir()
	InVirtualTime(t, func(t *testing.T) {
		c := newCluster(t.Context(), config, runtime.Goexit)
		var running sync.WaitGroup
		running.Go(func() { // Fatalf ends this goroutine
			c.open(dir)
			if config.BeforeUpgrade || config.WithoutGroups {
				c.foundAsEarlierRelease()
			}
			for range c.config.Coordinators {
				c.AddCoordinator(nil)
			}
			c.Bootstrap()
			scenario(c)
		})
		running.Wait()
		c.close()
		if len(c.failures) > 0 {
			err = c.report()
		}
	})
	return err
}

// InVirtualTime runs a test in a bubble of package synctest, for use with New. The time is always
// 2026-01-05 10:20:30 UTC at first, so that no test depends on the time of day at which it runs.
func InVirtualTime(t *testing.T, test func(*testing.T)) {
	t.Helper()
	virtualtime.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2026, time.January, 5, 10, 20, 30, 0, time.UTC)))
		test(t)
	})
}

// New starts the stores and storage nodes of a cluster that lasts until the end
// of a test in InVirtualTime. The test continues with AddCoordinator and
// Bootstrap. Unlike Run, it can have several clusters, and reports failures to t.
func New(t *testing.T, config Config) *Cluster {
	t.Helper()
	dir := t.TempDir()
	c := newCluster(t.Context(), config, t.FailNow)
	t.Cleanup(func() {
		c.close()
		if t.Failed() || len(c.failures) > 0 {
			t.Error(c.report())
		}
	})
	c.open(dir)
	return c
}

func newCluster(ctx context.Context, config Config, abort func()) *Cluster {
	config.Nodes = cmp.Or(config.Nodes, 3)
	config.VirtualNodes = cmp.Or(config.VirtualNodes, 4)
	config.Coordinators = cmp.Or(config.Coordinators, 2)
	config.ReplicationFactor = cmp.Or(config.ReplicationFactor, 3)
	config.MemoryBytes = cmp.Or(config.MemoryBytes, pebble.MinMemoryBytes)
	config.ScrubPeriod = cmp.Or(config.ScrubPeriod, ScrubPeriod)
	c := &Cluster{config: config, ctx: ctx, began: time.Now(), abort: abort}
	c.Rand = rand.New(&lockedSource{source: rand.NewPCG(config.Seed, 0)})
	c.network.rand = rand.New(&lockedSource{source: rand.NewPCG(config.Seed, 1)})
	c.network.fixed = config.Latency
	c.network.workers = startWorkers()
	return c
}

func (c *Cluster) report() error {
	return fmt.Errorf("seed %d:\n%s\n\nlog:\n%s",
		c.config.Seed, strings.Join(c.failures, "\n"), strings.Join(c.log, "\n"))
}

func (c *Cluster) open(dir string) {
	var err error
	c.metadataPath = filepath.Join(dir, "metadata.db")
	c.Metadata, err = sqlite.Open(c.ctx, sqlite.Options{Path: c.metadataPath})
	c.Must(err)
	c.emptyMetadata = c.DumpMetadata()
	c.Responses, err = badger.NewResponses(badger.IdempotencyOptions{
		Dir: filepath.Join(dir, "responses"), InMemory: !c.config.BadgerOnDisk, TTL: IdempotencyTTL,
	})
	c.Must(err)
	for range c.config.Nodes {
		c.NewNode()
	}
}

// Records returns the store that decides requests before cluster version 9, and opens it at the first call.
func (c *Cluster) Records() coord.Idempotency {
	c.openRecords.Do(func() {
		var err error
		c.idempotency, err = badger.OpenIdempotency(badger.IdempotencyOptions{InMemory: true, TTL: IdempotencyTTL})
		if err != nil {
			c.Errorf("open the idempotency records: %v", err)
		}
	})
	return c.idempotency
}

// Token returns the token of a key of Tenant.
func (c *Cluster) Token(key string) ring.Token {
	return ring.Partitioner{Tenant: Tenant, Rule: c.config.PartitionBy}.Token(key)
}

// Bootstrap makes all storage nodes members, and creates Tenant. It needs a coordinator.
func (c *Cluster) Bootstrap() {
	for _, n := range c.Nodes() {
		c.Await(c.Add(n))
	}
	spec := coord.TenantSpec{
		ID: Tenant, ReplicationFactor: c.config.ReplicationFactor, PartitionBy: c.config.PartitionBy,
	}
	_, err := c.Engine().Tenants.CreateTenant(c.ctx, spec)
	c.Must(err)
	c.Refresh()
	// Requests need the first heartbeats, and the first generations of the disks.
	time.Sleep(time.Second)
}

func (c *Cluster) close() {
	c.Stop()
	c.clients.stopObservers()
	for _, end := range slices.Backward(c.extras) {
		end()
	}
	for _, co := range c.Coordinators {
		co.Crash()
	}
	for _, n := range c.Nodes() {
		n.Crash()
	}
	c.network.workers.stop()
	var err error
	if c.idempotency != nil {
		err = c.idempotency.Close()
	}
	if c.Responses != nil {
		err = errors.Join(err, c.Responses.Close())
	}
	if c.Metadata != nil {
		err = errors.Join(err, c.Metadata.Close())
	}
	if err != nil {
		c.Errorf("close the stores: %v", err)
	}
}

// Context returns a context that lasts as long as the cluster.
func (c *Cluster) Context() context.Context { return c.ctx }

// Now returns the virtual time since the cluster started.
func (c *Cluster) Now() time.Duration { return time.Since(c.began) }

// Nodes returns all storage nodes that were created, including former members.
func (c *Cluster) Nodes() []*Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.nodes)
}

// Node returns the storage node with an id, or nil.
func (c *Cluster) Node(id string) *Node {
	for _, n := range c.Nodes() {
		if n.ID == id {
			return n
		}
	}
	return nil
}

// StoreBytes returns the size of all files of the metadata store and the idempotency store.
func (c *Cluster) StoreBytes() (size int64) {
	c.Must(filepath.Walk(filepath.Dir(c.metadataPath), func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			size += info.Size()
		}
		return err
	}))
	return size
}

// Logf adds a line to the log that a failed run prints. It is safe for concurrent use.
func (c *Cluster) Logf(format string, args ...any) {
	line := fmt.Sprintf("%10.4f %s", c.Now().Seconds(), fmt.Sprintf(format, args...))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.log = append(c.log, line)
}

// Errorf fails the run and continues. It is safe for concurrent use.
func (c *Cluster) Errorf(format string, args ...any) {
	line := fmt.Sprintf("at %.4f: %s", c.Now().Seconds(), fmt.Sprintf(format, args...))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failures = append(c.failures, line)
}

// Fatalf fails the run and ends the scenario.
func (c *Cluster) Fatalf(format string, args ...any) {
	c.Errorf(format, args...)
	c.abort()
}

// Must ends the scenario unless err is nil.
func (c *Cluster) Must(err error) {
	if err != nil {
		_, file, line, _ := runtime.Caller(1)
		c.Fatalf("%s:%d: %v", filepath.Base(file), line, err)
	}
}

// Eventually polls until check returns nil. It ends the scenario if that takes
// more than five virtual minutes.
func (c *Cluster) Eventually(what string, check func() error) {
	deadline := time.Now().Add(patience)
	for pause := 20 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			c.Fatalf("%s: not within %v: %v", what, patience, err)
		}
		time.Sleep(pause)
	}
}

// Until is Eventually for a condition.
func (c *Cluster) Until(what string, holds func() bool) {
	c.Eventually(what, func() error {
		if !holds() {
			return errors.New("the condition is false")
		}
		return nil
	})
}

// SetSkew sets how far the wall clocks of all machines are ahead.
func (c *Cluster) SetSkew(skew time.Duration) {
	for _, n := range c.Nodes() {
		n.SetSkew(skew)
	}
	for _, co := range c.Coordinators {
		co.SetSkew(skew)
	}
}

// Heal ends all faults of routes, clocks and disks, and starts every process that is down.
// It returns when the messages that faults have delayed have arrived. Their requests may need a moment more.
func (c *Cluster) Heal() {
	c.Logf("heal")
	c.SetLoss(0)
	c.SetLostReleases(0)
	c.SetLateResponses(0)
	c.SetDelay(0)
	c.Reconnect()
	for _, n := range c.Nodes() {
		n.SetSkew(0)
		n.ResumeDisk()
		n.Start()
	}
	for _, co := range c.Coordinators {
		co.SetSkew(0)
		co.Start()
	}

	// Requests share work, such as the load of a tenant. So a message from before could still fail a new request.
	c.network.awaitHeld()
}

type lockedSource struct {
	mu     sync.Mutex
	source rand.Source
}

func (s *lockedSource) Uint64() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.source.Uint64()
}

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }

func upTo(r *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(r.Int64N(int64(limit)))
}
