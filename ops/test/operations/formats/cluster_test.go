package formats

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/tier"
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
		c := thaw(t, release, kind)
		c.start()
		if isDormant(release) {
			c.wantDormant()
			c.finish()
		}
		c.wantEverything()

		// The records of the previous release are served before the finish, and outlast it.
		before := c.keys()
		c.finish()
		if after := c.keys(); !slices.Equal(before, after) {
			t.Errorf("the keys are %q after the finish, and were %q", after, before)
		}
		wantNewestTerms(t, c.coordinator)
	}, except...)
}

// wantEverything compares the running cluster with all that the release has written.
func (c *thawed) wantEverything() {
	t := c.T
	c.awaitMissedWrite()
	c.wantFrozenKeys()

	was := readJSON[observed](t, c.stores.path(observedFile))
	if versions := wantEntries(t, c.client, atCrash); !maps.Equal(versions, was.Versions) {
		t.Errorf("the versions are %v, and were %v", versions, was.Versions)
	}
	got := must.Value(c.client.ReadKeyValue(t.Context(), &pb.ReadKeyValueRequest{TenantId: tenant, Key: locked}))(t)
	if string(got.Value) != "committed" {
		t.Errorf("the key of the transaction is %v", got)
	}
	wantDuplicates(t, c.client)
	wantTokens(t, c.client, was)
	if was.RevokedBefore != 0 {
		wantRevocations(t, c.client, was)
	}

	if !slices.Contains(releasesBeforeVersion4(), filepath.Base(c.release)) {
		wantVersion4(t, c.client)
	}
	if hasVersion5(c.release) {
		wantVersion5(t, c.client)
	}
	if hasVersion6(c.release) {
		wantIndex(t, c.coordinator)
	}
	if hasVersion7(c.release) {
		wantVersion7(t, c.coordinator)
	}
	if hasVersion8(c.release) {
		wantPolls(t, c.coordinator)
		wantClosedCopy(t, c.coordinator)
	}
	if filepath.Base(c.release) != firstRelease {
		got := must.Value(c.client.Transact(t.Context(), transactOnce()))(t)
		if !got.IsDuplicate || string(got.Results[1].Value) != "5" {
			t.Errorf("a repeated transaction returns %v", got)
		}
	} else if c.stores.kind == withBadger {
		wantNewChain(t, c.coordinator, c.release)
	}
}

// wantDuplicates checks that the release's idempotency records decide the retries of its requests.
func wantDuplicates(t *testing.T, client pb.CoordinatorServiceClient) {
	if got := must.Value(client.WriteKeyValue(t.Context(), writeOnce()))(t); !got.IsDuplicate {
		t.Errorf("a repeated write returns %v", got)
	}
	got := must.Value(client.IncrementKeyValue(t.Context(), incrementOnce()))(t)
	if !got.IsDuplicate || got.Value != 42 {
		t.Errorf("a repeated increment returns %v", got)
	}
}

// The kill comes at each stage of the finish: the metadata store has the new version first, and then the nodes do.
func TestKilledUpgradeIsRepeated(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for name, reached := range map[string]func(*thawed) bool{
		"at once":                     func(*thawed) bool { return true },
		"when the store has stored":   func(c *thawed) bool { return coord.ClusterVersionOf(c.stored().Epoch) > 1 },
		"when one node has the epoch": func(c *thawed) bool { return c.versionOf(0) > 1 },
		"when the last node has it":   func(c *thawed) bool { return c.versionOf(2) > 1 },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := thaw(t, filepath.Join(releases, firstRelease), withBadger)
			c.start()
			for i, link := range c.links {
				link.Slow(time.Duration(i+1) * 50 * time.Millisecond)
			}
			var finishing sync.WaitGroup
			finishing.Go(func() { _, _ = c.client.FinishUpgrade(t.Context(), &pb.FinishUpgradeRequest{}) })
			harness.Eventually(t, harness.StartTimeout, func() error {
				if !reached(c) {
					return errors.New("the finish has not come so far")
				}
				return nil
			})
			c.kill()
			finishing.Wait()

			c.start()
			c.finish()
			c.wantEverything()
			if c.stored().Store == "" {
				t.Error("the metadata store has no identity")
			}
		})
	}
}

func TestDevModeUpgradesItsDirectory(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(t *testing.T, release string) {
		client := harness.StartDev(t, "-data", unpack(t, filepath.Join(release, withBadger+".zip"))).Dial()
		must.Succeed(t, hasClusterVersion(t, client, coord.NewestClusterVersion))
		wantEntries(t, client, atCrash)
	})
}

func TestDevModeServesUntilItCanFinishTheUpgrade(t *testing.T) {
	t.Parallel()
	c := thaw(t, filepath.Join(releases, "0.8.0"), withBadger)
	announceOldCoordinator := func(ttl time.Duration) {
		metadata := c.stores.openMetadata(t)
		defer metadata.Close()
		old := coord.RunningCoordinator{
			Writer: coord.Writer{ID: "killed", Incarnation: 1}, Version: "0.8.0", StartedAt: time.Now(),
			Supports: coord.ClusterVersions{Oldest: coord.OldestClusterVersion, Newest: coord.OldestClusterVersion},
		}
		must.Succeed(t, metadata.Announce(t.Context(), old, ttl))
	}
	announceOldCoordinator(time.Hour)

	client := harness.StartDev(t, "-data", c.stores.dir).Dial()
	must.Succeed(t, hasClusterVersion(t, client, coord.OldestClusterVersion))
	wantEntries(t, client, atCrash)

	announceOldCoordinator(0)
	harness.Eventually(t, harness.StartTimeout, func() error {
		return hasClusterVersion(t, client, coord.NewestClusterVersion)
	})
}

func hasClusterVersion(t *testing.T, client pb.CoordinatorServiceClient, want coord.ClusterVersion) error {
	got, err := client.GetUpgradeStatus(t.Context(), &pb.GetUpgradeStatusRequest{})
	if err == nil && got.ClusterVersion != uint32(want) {
		return fmt.Errorf("the cluster has version %d, want %d", got.ClusterVersion, want)
	}
	return err
}

func registration(t *testing.T, id, address string) *pb.AddStorageNodeRequest {
	host, port := harness.SplitAddress(t, address)
	return &pb.AddStorageNodeRequest{NodeId: id, Host: host, Port: port, VirtualNodes: 4}
}

// wantTokens checks that clients can continue with the tokens that they have.
func wantTokens(t *testing.T, client pb.CoordinatorServiceClient, was observed) {
	rival := &pb.AcquireLeaseRequest{TenantId: tenant, Name: lease, Holder: "rival", TtlMs: 1000}
	if _, err := client.AcquireLease(t.Context(), rival); harness.ReasonOf(err) != "LEASE_HELD" {
		t.Errorf("a rival for the lease: %v", err)
	}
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
func wantStampedKeys(t *testing.T, node coord.Replica, release string, was observed) {
	want := 2 // a record and a receipt
	if hasVersion8(release) {
		want = 1 // A put names its version, and needs no record.
	}
	stamped := 0
	for key := range headsOf(t, node) {
		if coord.StampOf(key) == coord.Stamp(was.Stamp) {
			stamped++
		}
	}
	if stamped != want {
		t.Errorf("the node has %d stamped keys, want %d", stamped, want)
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
		node := openAwake(t, dir, "storage-1")
		defer node.Close()
		heads := headsOf(t, node)
		lock := heads[locked].Lock
		if !heads["deleted"].Tombstone || heads[expired].Expires == 0 || lock == nil ||
			heads[coord.RecordKey(lock.Record)].Timestamp == 0 {
			t.Fatalf("a tombstone, an expired value, a lock or its record is missing: %v", heads)
		}
		if was := readJSON[observed](t, filepath.Join(dir, observedFile)); was.Stamp != 0 {
			wantStampedKeys(t, node, release, was)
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
	for _, item := range must.Value(coord.Ask(t.Context(), node, coord.Header{}, allRecords()))(t).Items {
		heads[item.Position.Key] = item.Head
	}
	return heads
}

func TestDataDirectoryGetsItsIndexByName(t *testing.T) {
	t.Parallel()
	eachRelease(t, func(t *testing.T, release string) {
		dir := unpack(t, filepath.Join(release, withBadger+".zip"))
		node := openAwake(t, dir, "storage-1")
		defer node.Close()
		want := map[string][]string{}
		for _, item := range must.Value(coord.Ask(t.Context(), node, coord.Header{}, allRecords()))(t).Items {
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
