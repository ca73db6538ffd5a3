package formats

import (
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ring"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/storage"
)

// isDormant reports whether the cluster of a release has a version below coord.OldestClusterVersion.
func isDormant(release string) bool { return !hasVersion8(release) }

// thawed is a frozen cluster that runs with this build.
type thawed struct {
	*testing.T
	release string
	stores  *stores

	coordinator *harness.Process
	client      pb.CoordinatorServiceClient
	nodes       []*harness.Process
	links       []*harness.Link // in front of the nodes
}

func thaw(t *testing.T, release, kind string) *thawed {
	s := emptyStores(t, kind, unpack(t, filepath.Join(release, kind+".zip")))
	s.load(t)
	return &thawed{T: t, release: release, stores: s}
}

// start starts a coordinator and the storage nodes, and tells the cluster their new addresses.
func (c *thawed) start() {
	c.coordinator = c.stores.startCoordinator(c.T)
	c.client = c.coordinator.Dial()
	c.nodes = nil
	c.links = nil
	var moves []*pb.AddStorageNodeRequest
	for _, id := range nodeIDs() {
		node := harness.StartStorage(c.T, id, c.stores.path(id), "-sync=false")
		link := harness.StartLink(c.T)
		link.LeadTo(node.GRPC)
		c.nodes = append(c.nodes, node)
		c.links = append(c.links, link)
		moves = append(moves, registration(c.T, id, link.Address))
	}

	// A repeated request succeeds only once a majority of the nodes responds, which needs the other nodes' addresses.
	harness.Eventually(c.T, harness.StartTimeout, func() (failures error) {
		for _, move := range moves {
			_, err := c.client.AddStorageNode(c.Context(), move)
			failures = errors.Join(failures, err)
		}
		return failures
	})
}

func (c *thawed) kill() {
	c.coordinator.Kill()
	for _, node := range c.nodes {
		node.Kill()
	}
}

func (c *thawed) finish() {
	harness.Eventually(c.T, harness.StartTimeout, func() error {
		_, err := c.client.FinishUpgrade(c.Context(), &pb.FinishUpgradeRequest{})
		return err
	})
	c.coordinator.AwaitReadiness(harness.StartTimeout, http.StatusOK, "")
}

// wantDormant checks that the cluster serves no key, and says why.
func (c *thawed) wantDormant() {
	const advice = "coordinator upgrade finish"
	_, read := c.client.ReadKeyValue(c.Context(), &pb.ReadKeyValueRequest{TenantId: tenant, Key: once})
	_, written := c.client.WriteKeyValue(c.Context(), writeOnce())
	for _, err := range []error{read, written} {
		if harness.ReasonOf(err) != "STARTING" || !strings.Contains(err.Error(), advice) {
			c.Errorf("a request before the finish: %v", err)
		}
	}
	c.coordinator.AwaitReadiness(harness.StartTimeout, http.StatusServiceUnavailable, advice)
	c.nodes[0].AwaitReadiness(harness.StartTimeout, http.StatusServiceUnavailable, advice)
}

func (c *thawed) stored() coord.Topology {
	metadata := c.stores.openMetadata(c.T)
	defer metadata.Close()
	return must.Value(metadata.Topology(c.Context()))(c.T)
}

// dial bypasses the link of a node. The caller closes the client.
func (c *thawed) dial(node int) *storage.Client {
	return must.Value(storage.Dial(storage.Options{Address: c.nodes[node].GRPC}))(c.T)
}

func (c *thawed) versionOf(node int) coord.ClusterVersion {
	client := c.dial(node)
	defer client.Close()
	return coord.ClusterVersionOf(must.Value(coord.Describe(c.Context(), client))(c.T).Epoch)
}

// awaitMissedWrite waits until the last node has the write of which the release has stored a hint or a dirty range.
// No request may have read the key, because that would repair it too.
func (c *thawed) awaitMissedWrite() {
	node := c.dial(2)
	defer node.Close()
	harness.Eventually(c.T, harness.StartTimeout, func() error {
		page, err := coord.Ask(c.Context(), node, coord.Header{}, allRecords())
		isHinted := func(item coord.ScanItem) bool { return item.Position.Key == hinted }
		if err == nil && !slices.ContainsFunc(page.Items, isHinted) {
			return errors.New("the node lacks the write that it has missed")
		}
		return err
	})
}

// keys returns the tenant's keys, once the nodes can list them in order.
func (c *thawed) keys() (keys []string) {
	harness.Eventually(c.T, harness.StartTimeout, func() error {
		page, err := c.client.ListKeys(c.Context(), &pb.ListKeysRequest{TenantId: tenant, PageSize: 1000})
		if err == nil && !page.Ordered {
			return fmt.Errorf("the keys are not ordered: %q", page.Keys)
		}
		keys = page.GetKeys()
		return err
	})
	return keys
}

// wantFrozenKeys checks that the tenant has exactly the keys that were live on the first frozen disk.
func (c *thawed) wantFrozenKeys() {
	frozen := openAwake(c.T, unpack(c.T, filepath.Join(c.release, c.stores.kind+".zip")), "storage-1")
	defer frozen.Close()
	want := []string{locked} // Its value is still in the transaction's record.
	for _, item := range must.Value(coord.Ask(c.Context(), frozen, coord.Header{}, allRecords()))(c.T).Items {
		h := item.Head
		live := h.HasValue() && (h.Expires == 0 || h.Expires > time.Now().UnixNano())
		ofTenant := item.Position.Keyspace == coord.TenantKeyspace(tenant, 1) && !coord.IsInternalKey(item.Position.Key)
		unlisted := item.Position.Key == keyname.Stored(3, "plain") // It is in another database.
		if live && ofTenant && !unlisted {
			want = append(want, item.Position.Key)
		}
	}
	slices.Sort(want)
	if got := c.keys(); !slices.Equal(got, want) {
		c.Errorf("the keys are %q, and were %q", got, want)
	}
}

func allRecords() coord.ScanRequest { return coord.ScanRequest{Span: ring.Everything(), Limit: 1000} }

// openAwake opens the data directory of a node in this process, and gives it the newest version's last epoch.
func openAwake(t *testing.T, dir, id string) *pebble.Node {
	node := must.Value(pebble.OpenNode(pebble.NodeOptions{ID: id, Dir: filepath.Join(dir, id), MinFreeBytes: 1}))(t)
	newest := coord.Header{Epoch: (coord.NewestClusterVersion + 1).FirstEpoch() - 1}
	must.Value(coord.Ask(t.Context(), node, newest, allRecords()))(t)
	return node
}
