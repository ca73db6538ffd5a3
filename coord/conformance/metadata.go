package conformance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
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
		{"watch/changes", watchChanges},
		{"watch/several", watchSeveral},
		{"watch/ends", watchEnds},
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
	tenant, err := h.CreateTenant(m.ctx, id, rf, 0)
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
			t.Errorf("%s: a newer topology than version %d at handle %d: %+v, %t, %v", what, want.Version, i, got, newer, err)
		}
		if want.Version == 0 {
			continue
		}
		if got, newer, err := h.NewerTopology(m.ctx, want.Version-1); err != nil || !newer || !sameTopology(got, want) {
			t.Errorf("%s: a newer topology than version %d at handle %d: %+v, %t, %v", what, want.Version-1, i, got, newer, err)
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
	return coord.StorageNode{ID: id, UUID: "uuid-of-" + id, Host: "host.example", Port: 7000, VirtualNodes: 150, Status: coord.NodeActive}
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

func createTenant(t *testing.T, m *metadataTest) {
	a, b := m.open(t), m.open(t)
	before := time.Now().Truncate(time.Second)
	tenant := mustCreate(t, m, a, "shop", 5)
	if tenant.ID != "shop" || tenant.ReplicationFactor != 5 || tenant.Keyspace != "shop" {
		t.Errorf("created %+v, want shop, in the keyspace shop, with replication factor 5", tenant)
	}
	if tenant.Since != 0 || tenant.AsOf != 0 {
		t.Errorf("created before the first epoch: since epoch %d, as of epoch %d", tenant.Since, tenant.AsOf)
	}
	if tenant.CreatedAt.Before(before) || tenant.CreatedAt.After(time.Now()) || tenant.CreatedAt.Nanosecond() != 0 {
		t.Errorf("created at %v, want a whole second between %v and now", tenant.CreatedAt, before)
	}
	if !tenant.UpdatedAt.Equal(tenant.CreatedAt) {
		t.Errorf("a new tenant was created at %v and updated at %v, want the same", tenant.CreatedAt, tenant.UpdatedAt)
	}
	wantTenant(t, m, tenant, a, b)
	for _, h := range []coord.Metadata{a, b} {
		got, err := h.CreateTenant(m.ctx, "shop", 1, 0)
		wantErr(t, "create it again", err, coord.ErrTenantExists)
		if got != (coord.Tenant{}) {
			t.Errorf("create it again: got %+v with the error, want nothing", got)
		}
	}
	wantTenant(t, m, tenant, a, b)
}

func createTenantConcurrently(t *testing.T, m *metadataTest) {
	handles := []coord.Metadata{m.open(t), m.open(t)}
	const callers = 12
	created := make([]coord.Tenant, callers)
	errs := concurrently(callers, func(i int) (err error) {
		created[i], err = handles[i%2].CreateTenant(m.ctx, "contended", i+1, 0)
		return err
	})
	winner := -1
	for i, err := range errs {
		switch {
		case err != nil:
			wantErr(t, "a loser", err, coord.ErrTenantExists)
		case winner >= 0:
			t.Errorf("callers %d and %d both created the tenant", winner, i)
		default:
			winner = i
		}
	}
	if winner < 0 {
		t.Fatalf("nobody created the tenant: %v", errs)
	}
	if created[winner].ReplicationFactor != winner+1 {
		t.Errorf("caller %d was told %+v, want its own replication factor %d", winner, created[winner], winner+1)
	}
	wantTenant(t, m, created[winner], handles...)
}

func tenantNotFound(t *testing.T, m *metadataTest) {
	h := m.open(t)
	mustCreate(t, m, h, "there", 3)
	for _, id := range []string{"", "not there", "ther", "there ", "THERE", "ther%"} {
		_, err := h.Tenant(m.ctx, id)
		wantErr(t, fmt.Sprintf("tenant %q", id), err, coord.ErrTenantNotFound)
		deleted := h.DeleteTenant(m.ctx, id)
		wantErr(t, fmt.Sprintf("delete %q", id), deleted, coord.ErrTenantNotFound)
		for _, err := range []error{err, deleted} {
			if errors.Is(err, coord.ErrMetadataUnavailable) {
				t.Errorf("tenant %q: a response must not pass for the lack of one: %v", id, err)
			}
		}
	}
	wantKeyspaces(t, m, "what was not there was deleted", nil, h)
}

func deleteTenant(t *testing.T, m *metadataTest) {
	a, b := m.open(t), m.open(t)
	mustCreate(t, m, a, "shop", 5)
	other := mustCreate(t, m, a, "other", 3)
	if err := b.DeleteTenant(m.ctx, "shop"); err != nil {
		t.Fatal(err)
	}
	for _, h := range []coord.Metadata{a, b} {
		_, err := h.Tenant(m.ctx, "shop")
		wantErr(t, "tenant after its deletion", err, coord.ErrTenantNotFound)
		wantErr(t, "delete it again", h.DeleteTenant(m.ctx, "shop"), coord.ErrTenantNotFound)
	}
	wantTenant(t, m, other, a, b)
	again := mustCreate(t, m, a, "shop", 2)
	if again.ReplicationFactor != 2 || !again.UpdatedAt.Equal(again.CreatedAt) {
		t.Errorf("created again: %+v, want a new tenant", again)
	}
	wantTenant(t, m, again, a, b)
}

func tenantIDsAreDistinct(t *testing.T, m *metadataTest) {
	h := m.open(t)
	for i, id := range oddIDs {
		mustCreate(t, m, h, id, i+1)
	}
	for i, id := range oddIDs {
		if tenant, err := h.Tenant(m.ctx, id); err != nil || tenant.ID != id || tenant.ReplicationFactor != i+1 {
			t.Errorf("tenant %q: got %+v, %v; want its replication factor %d", id, tenant, err, i+1)
		}
	}
}

func tenantPages(t *testing.T, m *metadataTest) {
	h := m.open(t)
	list := func(after string, limit int) []string {
		t.Helper()
		tenants, err := h.Tenants(m.ctx, after, limit)
		if err != nil {
			t.Fatalf("tenants after %q, at most %d: %v", after, limit, err)
		}
		ids := make([]string, len(tenants))
		for i, tenant := range tenants {
			ids[i] = tenant.ID
			wantTenant(t, m, tenant, h)
		}
		return ids
	}
	if got := list("", 10); len(got) != 0 {
		t.Errorf("an empty store lists %q", got)
	}
	want := sortedOddIDs(t)
	shuffled := slices.Clone(want)
	for i := range shuffled { // any order except the sorted one
		j := (i * 7) % len(shuffled)
		shuffled[i], shuffled[j] = shuffled[j], shuffled[i]
	}
	for _, id := range shuffled {
		mustCreate(t, m, h, id, 3)
	}
	for _, limit := range []int{1, 3, len(want), len(want) + 1, math.MaxInt32} {
		var got []string
		for after := ""; ; after = got[len(got)-1] {
			page := list(after, limit)
			if len(page) > limit {
				t.Fatalf("a page of at most %d has %d tenants", limit, len(page))
			}
			if len(page) == 0 {
				break
			}
			got = append(got, page...)
			if len(got) > len(want) {
				break
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("pages of %d list %q, want %q", limit, got, want)
		}
	}
	if got := list("", 0); len(got) != 0 {
		t.Errorf("a page of at most 0 has %q", got)
	}
	if got := list("a!", 2); !slices.Equal(got, []string{"aB", "ab"}) {
		t.Errorf("after an id that does not exist: %q, want aB and ab", got)
	}
	if err := h.DeleteTenant(m.ctx, "aB"); err != nil {
		t.Fatal(err)
	}
	if got := list("aB", 1); !slices.Equal(got, []string{"ab"}) {
		t.Errorf("after an id that was deleted: %q, want ab", got)
	}
}

// everyCall calls each method that takes a context.
func everyCall(ctx context.Context, h coord.Metadata, call func(name string, err error)) {
	_, err := h.AcquireIdentity(ctx, "unheld")
	call("AcquireIdentity", err)
	_, err = h.Tenant(ctx, "shop")
	call("Tenant", err)
	_, err = h.CreateTenant(ctx, "new", 3, 0)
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
		Next: coord.Topology{Version: 2, Epoch: 2}, Resize: &coord.Resize{Tenant: "shop", ReplicationFactor: 5},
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
	call("Announce", h.Announce(ctx, coord.RunningCoordinator{Writer: coord.Writer{ID: "c1", Incarnation: 1}}, time.Hour))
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
	h, other := m.openStore(t), m.open(t)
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
		s.Next.Nodes, s.Next.Gone = []coord.StorageNode{member("x")}, []string{"y"}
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
		t.Errorf("incarnation %d before, %d after, want one more", identity.Writer.Incarnation, again.Writer.Incarnation)
	}
	release(t, again)
}
