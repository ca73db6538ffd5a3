package conformance

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// timeout limits calls that should succeed, and waiting for
// others.
const timeout = 30 * time.Second

// OpenMetadata opens another handle to the same store, as another coordinator
// would, or the same one after a restart. It fails the test if it cannot.
type OpenMetadata func(t *testing.T) coord.Metadata

// Metadata checks everything that coord.Metadata promises. NewStore creates an
// empty store that is independent of earlier ones, and returns how to open it.
// The suite opens several handles at the same time and closes them.
func Metadata(t *testing.T, newStore func(t *testing.T) OpenMetadata) {
	tests := []struct {
		name string
		run  func(t *testing.T, m *metadataTest)
	}{
		{"tenant/create", createTenant},
		{"tenant/create concurrently", createTenantConcurrently},
		{"tenant/not found", tenantNotFound},
		{"tenant/delete", deleteTenant},
		{"tenant/spaces", tenantKeyspaces},
		{"tenant/spaces concurrently", tenantKeyspacesConcurrently},
		{"tenant/ids are distinct", tenantIDsAreDistinct},
		{"tenant/pages", tenantPages},
		{"tenant/epochs", tenantEpochs},
		{"tenant/replication factors", replicationFactors},
		{"catalog/tenant records", tenantRecords},
		{"catalog/changed records", changedRecords},
		{"catalog/revocations", revocations},
		{"tentative tenant", tentativeTenant},
		{"catalog/restore", restoreCatalog},
		{"topology/empty", emptyTopology},
		{"topology/document", topologyDocument},
		{"topology/outdated version", outdatedVersion},
		{"topology/concurrent changes", concurrentTopologyChanges},
		{"topology/least replicas", leastReplicas},
		{"topology/least replicas concurrently", leastReplicasConcurrently},
		{"topology/most replicas", mostReplicas},
		{"topology/removal against creation", removalAgainstCreation},
		{"topology/resize", resizeTenant},
		{"topology/resize of one that is gone", resizeGoneTenant},
		{"topology/resize of one that another has followed", resizeFollower},
		{"tenant/created as of an epoch", createAtEpoch},
		{"topology/snapshot", topologySnapshot},
		{"checkpoint/save and remove", saveCheckpoints},
		{"checkpoint/bound", checkpointBound},
		{"checkpoint/concurrently", checkpointsConcurrently},
		{"identity/incarnations", incarnations},
		{"identity/taken", identityTaken},
		{"identity/waits for release", identityWaits},
		{"identity/one holder at a time", identityOneHolder},
		{"identity/concurrent ids", concurrentIdentities},
		{"identity/auto takes the lowest free", autoIdentity},
		{"identity/auto concurrently", concurrentAutoIdentities},
		{"lease/one owner", leaseOwner},
		{"tenant/limits", tenantLimits},
		{"lease/release", leaseRelease},
		{"lease/ends", leaseEndsByItself},
		{"lease/renewed", leaseRenewed},
		{"lease/concurrently", concurrentLeases},
		{"coordinators/announced", announceCoordinators},
		{"coordinators/dead", deadCoordinator},
		{"ended context", endedContext},
		{"ping and close", pingAndClose},
		{"reopen", reopen},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			t.Cleanup(cancel)
			test.run(t, &metadataTest{ctx: ctx, openStore: newStore(t)})
		})
	}
}

// metadataTest is the store of one test.
type metadataTest struct {
	ctx       context.Context
	openStore OpenMetadata
}

// open opens a handle and closes it at the end of the test.
func (m *metadataTest) open(t *testing.T) coord.Metadata {
	t.Helper()
	h := m.openStore(t)
	t.Cleanup(func() {
		if err := h.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return h
}

// oddIDs are ids that a careless store would confuse, reorder or fail on,
// sorted by their bytes. Sorted as UTF-16, the last two would be swapped.
var oddIDs = []string{
	" ", "  ", `"`, "%", "'; DROP TABLE tenants; --", "..", "../../x", "/", "10", "2", "A", "B", `\`, "_",
	"a", "a ", "a b", "aB", "ab", strings.Repeat("b", 255), strings.Repeat("b", 256),
	"e\u0301", "z", strings.Repeat("\u00e9", 128), "\u00e9", "\u65e5\u672c", "\ufffd", "\U0001f600",
}

func sortedOddIDs(t *testing.T) []string {
	ids := slices.Clone(oddIDs)
	slices.Sort(ids)
	if len(slices.Compact(slices.Clone(ids))) != len(ids) {
		t.Fatal("the suite lists an id twice")
	}
	return ids
}

func wantErr(t *testing.T, what string, err error, kinds ...error) {
	t.Helper()
	for _, kind := range kinds {
		if !errors.Is(err, kind) {
			t.Errorf("%s: got error %v, want one that is %q", what, err, kind)
		}
	}
}

func mustCreate(t *testing.T, m *metadataTest, h coord.Metadata, id string, rf int) coord.Tenant {
	t.Helper()
	tenant, err := h.CreateTenant(m.ctx, coord.TenantSpec{ID: id, ReplicationFactor: rf}, 0)
	if err != nil {
		t.Fatalf("create tenant %q: %v", id, err)
	}
	return tenant
}

func mustTopology(t *testing.T, m *metadataTest, h coord.Metadata) coord.Topology {
	t.Helper()
	topology, err := h.Topology(m.ctx)
	if err != nil {
		t.Fatalf("topology: %v", err)
	}
	return topology
}

func wantTopology(t *testing.T, m *metadataTest, what string, want coord.Topology, handles ...coord.Metadata) {
	t.Helper()
	for i, h := range handles {
		if got := mustTopology(t, m, h); !sameTopology(got, want) {
			t.Errorf("%s: handle %d has the topology %+v, want %+v", what, i, got, want)
		}
		if got, newer, err := h.NewerTopology(m.ctx, want.Version); err != nil || newer || got.Version != 0 {
			t.Errorf("%s: a newer topology than version %d at handle %d: %+v, %t, %v",
				what, want.Version, i, got, newer, err)
		}
		if want.Version == 0 {
			continue
		}
		if got, newer, err := h.NewerTopology(m.ctx, want.Version-1); err != nil || !newer || !sameTopology(got, want) {
			t.Errorf("%s: a newer topology than version %d at handle %d: %+v, %t, %v",
				what, want.Version-1, i, got, newer, err)
		}
	}
}

func sameTopology(a, b coord.Topology) bool {
	x, errA := a.Encode()
	y, errB := b.Encode()
	return errA == nil && errB == nil && bytes.Equal(x, y)
}

// step changes the topology. The step starts with the next version and epoch,
// and change completes it.
func step(t *testing.T, m *metadataTest, h coord.Metadata, change func(*coord.TopologyStep)) coord.Topology {
	t.Helper()
	s := coord.TopologyStep{Next: mustTopology(t, m, h)}
	s.Next.Version++
	s.Next.Epoch++
	if change != nil {
		change(&s)
	}
	if err := h.SetTopology(m.ctx, s); err != nil {
		t.Fatalf("set topology of version %d: %v", s.Next.Version, err)
	}
	return s.Next
}

func sameTenant(a, b coord.Tenant) bool {
	return a.ID == b.ID && a.ReplicationFactor == b.ReplicationFactor &&
		a.CreatedAt.Equal(b.CreatedAt) && a.UpdatedAt.Equal(b.UpdatedAt) &&
		a.Keyspace == b.Keyspace && a.Since == b.Since && a.AsOf == b.AsOf && a.Limits == b.Limits
}

// wantTenant checks what every handle returns.
func wantTenant(t *testing.T, m *metadataTest, want coord.Tenant, handles ...coord.Metadata) {
	t.Helper()
	for i, h := range handles {
		if got, err := h.Tenant(m.ctx, want.ID); err != nil || !sameTenant(got, want) {
			t.Errorf("tenant %q by handle %d: got %+v, %v; want %+v", want.ID, i, got, err, want)
		}
	}
}

func member(id string) coord.StorageNode {
	return coord.StorageNode{
		ID: id, UUID: "uuid-of-" + id, Host: "host.example", Port: 7000, VirtualNodes: 150, Status: coord.NodeActive,
	}
}

// concurrently runs f n times at the same time, and returns the errors by
// index.
func concurrently(n int, f func(i int) error) []error {
	errs := make([]error, n)
	start := make(chan struct{})
	var group sync.WaitGroup
	for i := range n {
		group.Go(func() {
			<-start
			errs[i] = f(i)
		})
	}
	close(start)
	group.Wait()
	return errs
}

// everyCall calls each method that takes a context.
func everyCall(ctx context.Context, h coord.Metadata, call func(name string, err error)) {
	_, err := h.AcquireIdentity(ctx, "unheld")
	call("AcquireIdentity", err)
	_, err = h.Tenant(ctx, "shop")
	call("Tenant", err)
	_, err = h.CreateTenant(ctx, coord.TenantSpec{ID: "new", ReplicationFactor: 3}, 0)
	call("CreateTenant", err)
	call("DeleteTenant", h.DeleteTenant(ctx, "shop"))
	_, err = h.Tenants(ctx, "", 10)
	call("Tenants", err)
	_, err = h.ReplicationFactors(ctx)
	call("ReplicationFactors", err)
	_, err = h.DeletedKeyspaces(ctx, "", 10)
	call("DeletedSpaces", err)
	call("ForgetSpace", h.ForgetKeyspace(ctx, "deleted"))
	_, err = h.Topology(ctx)
	call("Topology", err)
	call("SetTopology", h.SetTopology(ctx, coord.TopologyStep{
		Next:   coord.Topology{Version: 2, Epoch: 2},
		Resize: &coord.Resize{Tenant: "shop", Keyspace: "shop", ReplicationFactor: 5},
	}))
	_, err = h.TenantRecords(ctx, "", 10)
	call("TenantRecords", err)
	call("Restore", h.Restore(ctx, coord.Restoration{Replaces: 1, Topology: coord.Topology{Version: 2}}))
	_, err = h.Checkpoint(ctx, "saved")
	call("Checkpoint", err)
	call("SaveCheckpoint", h.SaveCheckpoint(ctx, "saved", []byte("later")))
	call("SaveCheckpoint of nothing", h.SaveCheckpoint(ctx, "saved", nil))
	_, err = h.AcquireIdentity(ctx, coord.AutoNodeID)
	call("AcquireIdentity of any id", err)
	_, err = h.AcquireLease(ctx, "unowned", "c1", time.Hour)
	call("AcquireLease", err)
	call("ReleaseLease", h.ReleaseLease(ctx, "owned", "c1"))
	call("Announce", h.Announce(ctx, coord.RunningCoordinator{Writer: coord.Writer{ID: "c1", Incarnation: 1}},
		time.Hour))
	_, err = h.Coordinators(ctx)
	call("Coordinators", err)
	call("Ping", h.Ping(ctx))
}

func endedContext(t *testing.T, m *metadataTest) {
	h := m.open(t)
	mustCreate(t, m, h, "deleted", 3)
	if err := h.DeleteTenant(m.ctx, "deleted"); err != nil {
		t.Fatal(err)
	}
	topology := step(t, m, h, func(s *coord.TopologyStep) { s.Next.Nodes = []coord.StorageNode{member("x")} })
	shop := mustCreate(t, m, h, "shop", 3)
	save(t, m, h, "saved", []byte("before"))
	wantLease(t, m, h, "owned", "c1", time.Hour, true)
	cancelled, cancel := context.WithCancel(m.ctx)
	cancel()
	expired, cancel := context.WithDeadline(m.ctx, time.Now().Add(-time.Second))
	defer cancel()
	for _, ctx := range []context.Context{cancelled, expired} {
		everyCall(ctx, h, func(name string, err error) {
			wantErr(t, name, err, coord.ErrMetadataUnavailable, ctx.Err())
		})
	}
	// The cancelled calls had no effect, and the handle still works.
	wantTenant(t, m, shop, h)
	_, err := h.Tenant(m.ctx, "new")
	wantErr(t, "a tenant whose creation was cancelled", err, coord.ErrTenantNotFound)
	wantTopology(t, m, "after cancelled calls", topology, h)
	wantKeyspaces(t, m, "after cancelled calls", []string{"deleted"}, h)
	wantCheckpoint(t, m, "after cancelled calls", "saved", []byte("before"), h)
	identity := acquire(t, m, h, "unheld")
	if identity.Writer.Incarnation != 1 {
		t.Errorf("the first start after a cancelled attempt has incarnation %d, want 1", identity.Writer.Incarnation)
	}
	release(t, identity)
	auto, err := h.AcquireIdentity(m.ctx, coord.AutoNodeID)
	if want := (coord.Writer{ID: "coordinator-1", Incarnation: 1}); err != nil || auto.Writer != want {
		t.Fatalf("any id after cancelled attempts: %+v, %v; want %+v", auto.Writer, err, want)
	}
	release(t, auto)
	wantLease(t, m, h, "unowned", "c2", time.Hour, true)
	wantLease(t, m, h, "owned", "c2", time.Hour, false)
}

func pingAndClose(t *testing.T, m *metadataTest) {
	h := m.openStore(t)
	other := m.open(t)
	if err := h.Ping(m.ctx); err != nil {
		t.Errorf("ping: %v", err)
	}
	if err := h.Close(); err != nil {
		t.Fatalf("close: %v", err)
	}
	everyCall(m.ctx, h, func(name string, err error) {
		wantErr(t, name+" of a closed handle", err, coord.ErrMetadataUnavailable)
	})
	if err := other.Ping(m.ctx); err != nil {
		t.Errorf("ping by a handle that is still open: %v", err)
	}
	// A failed acquisition does not hold the id.
	release(t, acquire(t, m, other, "unheld"))
}

func reopen(t *testing.T, m *metadataTest) {
	h := m.openStore(t)
	mustCreate(t, m, h, "gone", 3)
	if err := h.DeleteTenant(m.ctx, "gone"); err != nil {
		t.Fatal(err)
	}
	topology := step(t, m, h, func(s *coord.TopologyStep) {
		s.Next.Nodes = []coord.StorageNode{member("x")}
		s.Next.Gone = []string{"y"}
	})
	shop := mustCreate(t, m, h, "shop", 5)
	save(t, m, h, "migration", []byte("half way"))
	identity := acquire(t, m, h, "c1")
	release(t, identity)
	if err := h.Close(); err != nil {
		t.Fatalf("close: %v", err)
	}

	h = m.open(t)
	wantTenant(t, m, shop, h)
	_, err := h.Tenant(m.ctx, "gone")
	wantErr(t, "a tenant deleted before", err, coord.ErrTenantNotFound)
	wantTopology(t, m, "after a restart", topology, h)
	wantKeyspaces(t, m, "after a restart", []string{"gone"}, h)
	wantCheckpoint(t, m, "after a restart", "migration", []byte("half way"), h)
	if tenant := mustCreate(t, m, h, "gone", 3); tenant.Keyspace != coord.TenantKeyspace("gone", 1) {
		t.Errorf("a tenant of the id of one deleted before the restart has the keyspace %q", tenant.Keyspace)
	}
	again := acquire(t, m, h, "c1")
	if again.Writer.Incarnation != identity.Writer.Incarnation+1 {
		t.Errorf("incarnation %d before, %d after, want one more",
			identity.Writer.Incarnation, again.Writer.Incarnation)
	}
	release(t, again)
}
