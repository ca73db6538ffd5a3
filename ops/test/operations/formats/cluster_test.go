package formats

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"testing"

	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ring"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// nodeIDs are also the names of the data directories.
func nodeIDs() []string { return []string{"storage-1", "storage-2", "storage-3"} }

func TestClusterWithSQLiteAndBadger(t *testing.T) { testCluster(t, withBadger) }

func TestClusterWithTheClusterStore(t *testing.T) { testCluster(t, withCluster, firstRelease) }

// testCluster starts the cluster of each release, which ended with a crash of all processes.
func testCluster(t *testing.T, kind string, except ...string) {
	t.Parallel()
	eachRelease(t, func(t *testing.T, release string) {
		s := emptyStores(t, kind, unpack(t, filepath.Join(release, kind+".zip")))
		s.load(t)
		s.upgrade(t)
		if !slices.Contains(releasesWithStoredHints(), filepath.Base(release)) {
			wantDirtyRange(t, s)
		}
		coordinator := s.startCluster(t)
		client := coordinator.Dial()
		was := readJSON[observed](t, s.path(observedFile))
		if versions := wantEntries(t, client, atCrash); !maps.Equal(versions, was.Versions) {
			t.Errorf("the versions are %v, and were %v", versions, was.Versions)
		}
		got := must.Value(client.ReadKeyValue(t.Context(), &pb.ReadKeyValueRequest{TenantId: tenant, Key: locked}))(t)
		if string(got.Value) != "committed" {
			t.Errorf("the key of the transaction is %v", got)
		}
		if got := must.Value(client.WriteKeyValue(t.Context(), writeOnce()))(t); !got.IsDuplicate {
			t.Errorf("a repeated write returns %v", got)
		}
		if got := must.Value(client.IncrementKeyValue(t.Context(), incrementOnce()))(t); !got.IsDuplicate ||
			got.Value != 42 {
			t.Errorf("a repeated increment returns %v", got)
		}
		wantTokens(t, client, was)
		if was.RevokedBefore != 0 {
			wantRevocations(t, client, was)
		}
		if !slices.Contains(releasesBeforeVersion4(), filepath.Base(release)) {
			wantVersion4(t, client)
		}
		if hasVersion5(release) {
			wantVersion5(t, client)
		}
		if hasVersion6(release) {
			wantIndex(t, coordinator)
		}
		if hasVersion7(release) {
			wantVersion7(t, coordinator)
		}
		if filepath.Base(release) != firstRelease {
			got := must.Value(client.Transact(t.Context(), transactOnce()))(t)
			if !got.IsDuplicate || string(got.Results[1].Value) != "5" {
				t.Errorf("a repeated transaction returns %v", got)
			}
		} else if kind == withBadger {
			wantNewChain(t, coordinator, release)
		}

		// The release's records outlast the finish too.
		listed := &pb.ListKeysRequest{TenantId: tenant}
		before := must.Value(client.ListKeys(t.Context(), listed))(t).Keys
		harness.Eventually(t, harness.StartTimeout, func() error {
			_, err := client.FinishUpgrade(t.Context(), &pb.FinishUpgradeRequest{})
			return err
		})
		after := must.Value(client.ListKeys(t.Context(), listed))(t).Keys
		if len(after) == 0 || !slices.Equal(slices.Sorted(slices.Values(before)), after) {
			t.Errorf("the keys are %q after the upgrade, and were %q", after, before)
		}
	}, except...)
}

// startCluster starts a coordinator and the storage nodes, and waits until all nodes serve.
func (s *stores) startCluster(t *testing.T) *harness.Process {
	coordinator := s.startCoordinator(t)
	client := coordinator.Dial()
	var moves []*pb.AddStorageNodeRequest
	for _, id := range nodeIDs() {
		moves = append(moves, registration(t, id, harness.StartStorage(t, id, s.path(id), "-sync=false").GRPC))
	}

	// A repeated request succeeds only once a majority of the nodes responds, which needs the other nodes' addresses.
	harness.Eventually(t, harness.StartTimeout, func() (failures error) {
		for _, move := range moves {
			_, err := client.AddStorageNode(t.Context(), move)
			failures = errors.Join(failures, err)
		}
		return failures
	})
	harness.Eventually(t, harness.StartTimeout, func() error {
		read := &pb.ReadKeyValueRequest{TenantId: tenant, Key: hinted, Consistency: "all"}
		_, err := client.ReadKeyValue(t.Context(), read)
		return err
	})
	return coordinator
}

func registration(t *testing.T, id, address string) *pb.AddStorageNodeRequest {
	host, port := harness.SplitAddress(t, address)
	return &pb.AddStorageNodeRequest{NodeId: id, Host: host, Port: port, VirtualNodes: 4}
}

// releasesWithStoredHints noted a missed write in a table of hints, and not as a dirty range.
func releasesWithStoredHints() []string { return []string{firstRelease, "0.2.0"} }

// wantDirtyRange checks that the store knows where the last node has missed a write.
func wantDirtyRange(t *testing.T, s *stores) {
	metadata := s.openMetadata(t)
	defer metadata.Close()
	dirty := must.Value(metadata.DirtyRanges(t.Context(), "storage-3"))(t)
	if !slices.Contains(dirty, coord.RangeOf(plainToken(tenant, hinted))) {
		t.Errorf("the dirty ranges are %v", dirty)
	}
}

// wantTokens checks that clients can continue with the tokens that they have.
func wantTokens(t *testing.T, client pb.CoordinatorServiceClient, was observed) {
	renewal := &pb.AcquireLeaseRequest{TenantId: tenant, Name: lease, Holder: "worker", FencingToken: was.FencingToken}
	if got := must.Value(client.AcquireLease(t.Context(), renewal))(t); got.FencingToken != was.FencingToken {
		t.Errorf("the renewal of the lease returns %v", got)
	}
	got := must.Value(client.ListKeys(t.Context(),
		&pb.ListKeysRequest{TenantId: tenant, Prefix: "page/", PageToken: was.PageToken}))(t)
	if len(got.Keys) != 1 {
		t.Errorf("the second page is %v", got)
	}
	watch := must.Value(client.WatchKeys(t.Context(),
		&pb.WatchKeysRequest{TenantId: tenant, ResumeToken: was.ResumeToken}))(t)
	for added := false; !added; {
		added = slices.ContainsFunc(must.Value(watch.Recv())(t).Changes, func(c *pb.KeyChange) bool {
			return c.Key == "added"
		})
	}
}

// wantRevocations checks the revocation of a subject, and the one that the deletion of the tenant has made.
func wantRevocations(t *testing.T, client pb.CoordinatorServiceClient, was observed) {
	got := must.Value(client.ListRevocations(t.Context(), &pb.ListRevocationsRequest{}))(t).Revocations
	got = slices.DeleteFunc(got, func(r *pb.Revocation) bool { return r.TenantId == departed })
	if len(got) != 2 || got[0].Subject != revokedSubject || got[1].TenantId != tenant {
		t.Fatalf("the revocations are %v", got)
	}
	if got[0].IssuedBefore != was.RevokedBefore {
		t.Errorf("tokens before %d are revoked, want %d", got[0].IssuedBefore, was.RevokedBefore)
	}
}

// wantStampedKeys checks that a node has its horizon, and still knows which keys it must drop.
func wantStampedKeys(t *testing.T, node coord.Replica, was observed) {
	stamped := 0
	for key := range headsOf(t, node) {
		if coord.StampOf(key) == coord.Stamp(was.Stamp) {
			stamped++
		}
	}
	if stamped != 2 {
		t.Errorf("the node has %d stamped keys, want a record and a receipt", stamped)
	}
	harness.Eventually(t, harness.StartTimeout, func() error { // The node finds the keyspaces in the background.
		got := must.Value(coord.Ask(t.Context(), node, coord.Header{}, coord.ForgetRequest{}))(t)
		if got.Horizon < was.Horizon || len(got.Keyspaces) != 1 {
			return fmt.Errorf("got %+v, want one keyspace and the horizon %d", got, was.Horizon)
		}
		return nil
	})
}

// TestDataDirectory checks what clients cannot see.
func TestDataDirectory(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(t *testing.T, release string) {
		dir := unpack(t, filepath.Join(release, withBadger+".zip"))
		emptyStores(t, withBadger, dir).upgrade(t)
		node := must.Value(pebble.OpenNode(pebble.NodeOptions{
			ID: "storage-1", Dir: filepath.Join(dir, "storage-1"), MinFreeBytes: 1,
		}))(t)
		defer node.Close()
		heads := headsOf(t, node)
		lock := heads[locked].Lock
		if !heads["deleted"].Tombstone || heads[expired].Expires == 0 || lock == nil ||
			heads[coord.RecordKey(lock.Record)].Timestamp == 0 {
			t.Fatalf("a tombstone, an expired value, a lock or its record is missing: %v", heads)
		}
		if was := readJSON[observed](t, filepath.Join(dir, observedFile)); was.Stamp != 0 {
			wantStampedKeys(t, node, was)
		}
		if hasVersion5(release) {
			wantPromise(t, node)
		}
		// The node has promised the ballot of the lock. After a crash, that holds for every key.
		done := make(caller, 1)
		call := &coord.Call{
			Kind: coord.CallPrepare, Intent: coord.IntentPropose, Keyspace: tenant, Key: "new",
			Token: plainToken(tenant, "new"), Caller: done,
		}
		call.Version.Timestamp = heads[locked].Timestamp - 1
		call.Version.Writer = heads[locked].Writer
		node.Do(call)
		if err := (<-done).Err; !errors.As(err, new(*coord.PreemptedError)) {
			t.Errorf("a ballot below the promise: got %v, want it preempted", err)
		}
	})
}

type caller chan *coord.Call

func (c caller) Done(call *coord.Call) { c <- call }

// headsOf returns what a node holds, by key.
func headsOf(t *testing.T, node coord.Replica) map[string]coord.Head {
	heads := map[string]coord.Head{}
	scan := coord.ScanRequest{Span: ring.Everything(), Limit: 1000}
	for _, item := range must.Value(coord.Ask(t.Context(), node, coord.Header{}, scan))(t).Items {
		heads[item.Position.Key] = item.Head
	}
	return heads
}

func TestDataDirectoryGetsItsIndexByName(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(t *testing.T, release string) {
		dir := unpack(t, filepath.Join(release, withBadger+".zip"))
		emptyStores(t, withBadger, dir).upgrade(t)
		node := must.Value(pebble.OpenNode(pebble.NodeOptions{
			ID: "storage-1", Dir: filepath.Join(dir, "storage-1"), MinFreeBytes: 1,
		}))(t)
		defer node.Close()
		want := map[string][]string{}
		scan := coord.ScanRequest{Span: ring.Everything(), Limit: 1000}
		for _, item := range must.Value(coord.Ask(t.Context(), node, coord.Header{}, scan))(t).Items {
			want[item.Position.Keyspace] = append(want[item.Position.Keyspace], item.Position.Key)
		}
		for keyspace, keys := range want {
			var page coord.ScanPage
			harness.Eventually(t, harness.StartTimeout, func() (err error) {
				page, err = coord.Ask(t.Context(), node, coord.Header{}, coord.ListRequest{
					Keyspace: keyspace, Order: coord.ByName, Limit: 1000,
				})
				return err
			})
			slices.Sort(keys)
			if !slices.EqualFunc(page.Items, keys, func(item coord.ScanItem, key string) bool {
				return item.Position.Key == key
			}) {
				t.Errorf("keyspace %q lists %v, want %q", keyspace, page.Items, keys)
			}
		}
	})
}

// plainToken returns the token of a key whose tenant has no partitions.
func plainToken(tenant, key string) ring.Token { return ring.Partitioner{Tenant: tenant}.Token(key) }
