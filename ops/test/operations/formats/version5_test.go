package formats

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// hasVersion5 reports whether the cluster in a release's directory has at least cluster version 5.
func hasVersion5(release string) bool {
	return !slices.Contains(append(releasesBeforeVersion4(), "0.4.0"), filepath.Base(release))
}

// promisedKeys were committed in one round, whose promise is still on two nodes. The value of each key is its name.
func promisedKeys() []string { return []string{"promised/1", "promised/2"} }

// wantVersion5 checks that the nodes have their group, and that the interrupted round is recovered as a whole.
func wantVersion5(t *testing.T, client pb.CoordinatorServiceClient) {
	for _, node := range must.Value(client.ListStorageNodes(t.Context(), &pb.ListStorageNodesRequest{}))(t).Nodes {
		if node.Group != "group-1" {
			t.Errorf("got %v, want a member of group-1", node)
		}
	}
	for _, key := range promisedKeys() {
		got, err := client.ReadKeyValue(t.Context(), &pb.ReadKeyValueRequest{TenantId: tenant, Key: key})
		if string(got.GetValue()) != key {
			t.Errorf("%q is %v, %v", key, got, err)
		}
	}
}

// wantPromise checks that a node has read its multi-key promise from the disk.
func wantPromise(t *testing.T, node coord.Asker) {
	open := must.Value(coord.Ask(t.Context(), node, coord.Header{}, coord.PromisesRequest{}))(t)
	names := func(promised coord.PromisedKeys) bool {
		named := func(k coord.RoundKey, name string) bool { return k.Key == name }
		return slices.EqualFunc(promised.Keys, promisedKeys(), named)
	}
	if !slices.ContainsFunc(open.Overdue, names) {
		t.Errorf("the promises are %+v, want one for %q", open, promisedKeys())
	}
}
