package parity

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/rpc/entry"
)

// unfriendlyData describes keys under "d/" that make some calls costly. An index has their array "tags".
type unfriendlyData struct {
	name      string
	keys      int
	nameBytes int
	value     string
	locked    bool // locked gives each key the lock of a dead coordinator.
	stale     bool // stale gives each replica another version of a key, so that any read must repair it.
	deleted   int  // deleted is the number of tombstones before each key.

	// longFirst keeps the first value from coming with its name. A page then reads it while it holds the others.
	longFirst bool
	// onlyReads is set for so many keys that restoring them after each write would take too long.
	onlyReads bool
	refusal   string // refusal is a part of the error that a call may get for this data.
}

func allUnfriendlyData() []unfriendlyData {
	const small = `{"tags":[1]}`
	full := `{"tags":[` + strings.Join(numbered("", 256), ",") + `]}`
	return []unfriendlyData{
		{name: "large values", keys: 8, value: small + strings.Repeat(" ", largeBytes)},
		{name: "values that come with names", keys: 60, value: small + strings.Repeat(" ", 4000)},
		{name: "long names", keys: 60, nameBytes: 1000, value: small},
		{name: "full arrays", keys: 8, nameBytes: 200, value: full},
		{name: "locked keys", keys: 40, value: small + strings.Repeat(" ", 8000), locked: true},
		{name: "deleted keys", keys: 4, nameBytes: 100, value: small, deleted: 100},
		{name: "crowded keys", keys: 60, nameBytes: 200, value: crowdedDocument(2000)},
		{
			name: "too many crowded keys", keys: coord.MaxOpaqueKeys + 1, nameBytes: 200, value: crowdedDocument(0),
			onlyReads: true, refusal: "cannot serve this prefix",
		},
	}
}

// customer is a tenant with both rates, and its connections.
type customer struct {
	*grpcClient
	t     *testing.T
	scale *scale
	redis *redisClient
	http  *httpClient

	keys  []string
	value []byte
}

// forEachCall tries the rows of all calls, each on fresh data.
func (c *customer) forEachCall(data unfriendlyData, try func(chargedCall)) {
	run := func(rows []chargedCall) {
		for _, row := range rows {
			if data.onlyReads && row.operation() != entry.OperationRead {
				continue
			}
			if !data.onlyReads || c.keys == nil {
				c.restore(data)
			}
			try(row)
		}
	}
	run(chargedCalls())
	if !data.onlyReads {
		c.scale.declare("d/", "e")
		run(callsUnderAUniqueIndex())
	}
}

// expectAtMost fails if a call has an error that does not contain the cause. An empty cause permits no error.
func (c *customer) expectAtMost(row chargedCall, err error, cause string) {
	if err != nil && (cause == "" || !strings.Contains(err.Error(), cause)) {
		c.t.Errorf("%s: got %v, want a success or %q", row, err, cause)
	}
}

// restore gives all replicas the data, whatever the last call has done to it.
func (c *customer) restore(data unfriendlyData) {
	s := c.scale
	tenant, _ := s.Engine().Tenants.KnownTenant(cluster.Tenant)
	epoch := s.Topology().Epoch
	calls := &seeding{t: c.t}
	store := func(key string, v coord.Version) {
		for _, n := range s.Nodes() {
			if data.stale {
				v.Timestamp++
			}
			calls.running.Add(1)
			n.Store().Do(&coord.Call{
				Kind: coord.CallApply, Intent: coord.IntentRepair, Keyspace: tenant.Keyspace, Key: key, Version: v,
				Token: s.Token(key), Epoch: epoch, Deadline: time.Now().Add(time.Minute), Caller: calls,
			})
		}
	}

	head := coord.Head{Timestamp: time.Now().UnixNano(), Writer: coord.Writer{ID: "elsewhere", Incarnation: 1}}
	live := coord.Version{Head: head, Value: c.value}
	if data.locked {
		live.History = live.Repeated()
		live.Lock = &coord.Lock{ID: coord.TransactionID{1}, Record: "elsewhere/0", Since: coord.NewSince(time.Now())}
	}
	dead := coord.Version{Head: head}
	dead.Tombstone = true

	c.keys = nil
	padding := strings.Repeat("k", data.nameBytes)
	for i := range data.keys {
		for j := range data.deleted {
			store(fmt.Sprintf("d/%02d-%d%s", i, j, padding), dead)
		}
		c.keys = append(c.keys, fmt.Sprintf("d/%02d=%s", i, padding))
		v := live
		if i == 0 && data.longFirst {
			v.Value = []byte(data.value + strings.Repeat(" ", coord.ShortValueBytes))
		}
		store(c.keys[i], v)
		calls.running.Wait()
	}
}

// bill is what a call has caused on all nodes together, and what its tenant was charged.
type bill struct {
	sent, logged, allocated int64
	stored                  int64 // stored is the growth of the tenant on all nodes.
	attempts                int64 // attempts counts those of transactions.
	operations, bytes       int64
}

func (c *customer) billSoFar() (b bill) {
	time.Sleep(100 * time.Millisecond) // A transaction unlocks its keys after its response.
	cost := c.scale.total()
	b.allocated = cost.allocated
	b.stored = cost.kept
	b.attempts = int64(c.scale.Engine().Locks.Stats().Attempts)
	b.bytes = cost.charged
	b.operations = c.scale.gate.Limiter().ChargedOperations(cluster.Tenant)
	for _, n := range c.scale.Nodes() {
		sent, logged := n.Traffic()
		b.sent += sent
		b.logged += logged
	}
	return b
}

func (b bill) minus(earlier bill) bill {
	return bill{
		b.sent - earlier.sent, b.logged - earlier.logged, b.allocated - earlier.allocated, b.stored - earlier.stored,
		b.attempts - earlier.attempts, b.operations - earlier.operations, b.bytes - earlier.bytes,
	}
}

// unpaid names what a bill does not cover, or is empty. The prices are those of limits.md: a byte pays for a copy
// on each replica, and an operation for the names that it may visit, with their versions.
func (b bill) unpaid(data unfriendlyData) string {
	const (
		replicas     = 3
		versionBytes = 128      // versionBytes is the size of what a node stores or sends beside a name.
		idleBytes    = 32 << 10 // idleBytes is what the nodes send and log by themselves during a call.
		copies       = 32       // copies is how often the nodes, the coordinator and the client may allocate a byte.
		idleMemory   = 8 << 20
	)
	perOperation := coord.NamesPerOperation * int64(data.nameBytes+versionBytes)
	paid := replicas*(b.bytes+b.operations*perOperation) + idleBytes
	paid += max(-b.stored, 0) // The write that has stored an entry has also paid for its removal.
	switch {
	case b.sent > paid:
		return "the bytes that the nodes send"
	case b.logged > paid:
		return "the bytes that the nodes log"
	case virtualtime.RaceDetector: // The detector changes what is allocated, so memory is checked without it.
		return ""
	case b.allocated > copies*paid+idleMemory: // No call holds more memory than it allocates.
		return "the memory"
	}
	return ""
}

// This test must not be parallel, because it counts the allocations of the whole process.
func TestNoWorkIsFree(t *testing.T) {
	for _, data := range allUnfriendlyData() {
		t.Run(data.name, func(t *testing.T) {
			if data.name != "crowded keys" {
				tier.Long(t)
			}
			cluster.InVirtualTime(t, func(t *testing.T) {
				c := newCustomer(t, data, settings{})
				c.forEachCall(data, func(row chargedCall) { c.checkBill(data, row) })
			})
		})
	}
}

func (c *customer) billOf(data unfriendlyData, row chargedCall) bill {
	before := c.billSoFar()
	c.expectAtMost(row, row.send(c), data.refusal)
	got := c.billSoFar().minus(before)
	c.t.Logf("%s: %+v", row, got)
	return got
}

func (c *customer) checkBill(data unfriendlyData, row chargedCall) {
	got := c.billOf(data, row)
	if got.unpaid(data) != "" && row.operation() != entry.OperationAdmin {
		// Now and then the nodes tidy up after all the restores so far. Only the call's own work recurs.
		c.restore(data)
		got.allocated = min(got.allocated, c.billOf(data, row).allocated)
	}

	// No call has a rival here. One that runs again and again may pay for that, but its client gains nothing.
	const mostAttempts = 50
	if got.attempts > mostAttempts {
		c.t.Errorf("%s repeats its work: %+v", row, got)
	}
	if row.operation() == entry.OperationAdmin {
		if got.operations > 0 || got.bytes > 0 {
			c.t.Errorf("%s charges the tenant for an operator's work: %+v", row, got)
		}
	} else if what := got.unpaid(data); what != "" {
		c.t.Errorf("%s does not pay for %s: %+v", row, what, got)
	}
}

func newCustomer(t *testing.T, data unfriendlyData, with settings) *customer {
	withoutRepair := func(o *engine.Options) {
		o.RepairInterval = 0
		o.TombstoneGrace = 24 * time.Hour // A collection would end the dead locks, on the bill of some call.
	}
	nodes := newCluster(t, cluster.Config{Latency: 100 * time.Microsecond, Options: withoutRepair}, 1)
	s := &scale{site: newSite(t, nodes, nodes.Engine(), with)}
	s.createIndex("d/", "tags[]")
	s.createIndex("d/", "n")
	s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(1 << 20)), BytesPerSecond: new(int64(1 << 30))})
	return s.connectCustomer(t, data)
}

func (s *scale) connectCustomer(t *testing.T, data unfriendlyData) *customer {
	return &customer{
		grpcClient: connectGRPC(s.site, "").(*grpcClient),
		t:          t,
		scale:      s,
		redis:      connectRedis(s.site, "").(*redisClient),
		http:       connectHTTP(s.site, "").(*httpClient),
		value:      []byte(data.value),
	}
}
