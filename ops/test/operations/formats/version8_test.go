package formats

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// hasVersion8 reports whether the cluster in a release's directory has at least cluster version 8.
func hasVersion8(release string) bool {
	return hasVersion7(release) && filepath.Base(release) != "0.7.0"
}

// From version 8 on, all tenants have an index of the polls, on a field that ignores case and one with a quoted name.
const (
	pollPrefix = "poll/"
	pollTitle  = "title[nocase]"
	pollVote   = `votes["ada@example.com"]`
)

// closedCopy is a tenant that was restored from the tenant byTag, and then closed.
const closedCopy = "closed-copy"

// wantPolls checks that the index is there without a new declaration, and that a time with a space is an instant.
func wantPolls(t *testing.T, coordinator *harness.Process) {
	db := coordinator.Client(client.Options{Tenant: tenant})
	q := client.Query{Prefix: pollPrefix, Where: client.Where{pollTitle: "été"}, OrderBy: []string{pollVote}, Limit: 10}
	wantPage(t, db, q, "morning", "evening")
}

// wantClosedCopy checks that the tenant knows its origin, and serves its keys only after it is opened.
func wantClosedCopy(t *testing.T, coordinator *harness.Process) {
	admin := coordinator.Dial()
	got := must.Value(admin.GetTenant(t.Context(), &pb.GetTenantRequest{TenantId: closedCopy}))(t)
	if !got.Closed || got.Restore.GetOrigin() == "" || got.Restore.GetRestored() == "" {
		t.Errorf("the tenant is %v", got)
	}
	key := partitionedKeys()[0]
	_, err := admin.ReadKeyValue(t.Context(), &pb.ReadKeyValueRequest{TenantId: closedCopy, Key: key})
	if harness.ReasonOf(err) != "TENANT_CLOSED" {
		t.Errorf("a read of the closed tenant: %v", err)
	}

	run(t, coordinator, "tenant", "set", closedCopy, "-closed=false")
	coordinator.Expect(0, key, "get", "-tenant", closedCopy, key)
}

// wantRestoredRevocation checks that a backup has brought the revocation of a subject.
func wantRestoredRevocation(t *testing.T, client pb.CoordinatorServiceClient) {
	got := must.Value(client.ListRevocations(t.Context(), &pb.ListRevocationsRequest{}))(t).Revocations
	if !slices.ContainsFunc(got, func(r *pb.Revocation) bool { return r.Subject == revokedSubject }) {
		t.Errorf("the revocations are %v", got)
	}
}
