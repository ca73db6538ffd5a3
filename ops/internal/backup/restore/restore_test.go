package restore

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/backuptest"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/merge"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// slowImports is a coordinator that finds each version in place, as after an attempt that has timed out.
type slowImports struct {
	pb.CoordinatorServiceClient
	tenant *pb.GetTenantResponse // tenant is nil until it is created.
}

func (*slowImports) BeginBackup(
	context.Context, *pb.BeginBackupRequest, ...grpc.CallOption,
) (*pb.BeginBackupResponse, error) {
	return new(pb.BeginBackupResponse), nil
}

func (*slowImports) ListRevocations(
	context.Context, *pb.ListRevocationsRequest, ...grpc.CallOption,
) (*pb.ListRevocationsResponse, error) {
	return new(pb.ListRevocationsResponse), nil
}

func (*slowImports) ListIndexes(
	context.Context, *pb.ListIndexesRequest, ...grpc.CallOption,
) (*pb.ListIndexesResponse, error) {
	return new(pb.ListIndexesResponse), nil
}

func (c *slowImports) GetTenant(
	context.Context, *pb.GetTenantRequest, ...grpc.CallOption,
) (*pb.GetTenantResponse, error) {
	if c.tenant == nil {
		return nil, status.Error(codes.NotFound, "no tenant")
	}
	return proto.CloneOf(c.tenant), nil
}

func (c *slowImports) CreateTenant(
	_ context.Context, req *pb.CreateTenantRequest, _ ...grpc.CallOption,
) (*pb.CreateTenantResponse, error) {
	c.tenant = &pb.GetTenantResponse{TenantId: "shop", Keyspace: "shop", Restore: req.Restore}
	return new(pb.CreateTenantResponse), nil
}

func (c *slowImports) SetTenant(
	_ context.Context, req *pb.SetTenantRequest, _ ...grpc.CallOption,
) (*pb.SetTenantResponse, error) {
	c.tenant.Restore = req.Restore
	return new(pb.SetTenantResponse), nil
}

func (*slowImports) ImportVersions(
	_ context.Context, req *pb.ImportVersionsRequest, _ ...grpc.CallOption,
) (*pb.ImportVersionsResponse, error) {
	return &pb.ImportVersionsResponse{Kept: int64(len(req.Versions))}, nil
}

func TestNothingIsAlreadyInANewTenant(t *testing.T) {
	conn := &remote.Conn{CoordinatorServiceClient: new(slowImports), Endpoint: &remote.Endpoint{Timeout: time.Minute}}
	paths := []string{backuptest.Wrote(10, "v").Save(t, firstMoment)}
	for kept := range int64(2) {
		r, err := Run(t.Context(), conn, paths, Options{Merge: kept > 0}, progress.Silent{})
		must.Succeed(t, err)
		if r.Kept != kept || r.Written != 1-kept {
			t.Errorf("restore %d: %+v", kept+1, r)
		}
	}
}

func TestInterruptedRestore(t *testing.T) {
	for _, test := range []struct {
		done int64
		code codes.Code
		want string
	}{
		{0, codes.Unavailable, "no"},
		{2, codes.NotFound, "no (2 of 5 versions were restored)"},
		{2, codes.Unavailable, "no (2 of 5 versions were restored; run it again to continue)"},
	} {
		r := &job{versions: 5}
		r.Records.Store(test.done)
		failure, err := status.New(test.code, "no").WithDetails(&errdetails.ErrorInfo{Reason: "REASON"})
		if err != nil {
			t.Fatal(err)
		}
		if got := new(remote.Endpoint).Describe(r.interrupted(failure.Err())).Message; got != test.want {
			t.Errorf("%+v: %q", test, got)
		}
	}
}

func TestCheckNoticesAnIncrementalBackupThatPassesForAFullOne(t *testing.T) {
	store := backuptest.EmptyStore(t)
	contents := &format.Contents{ID: "b", Previous: &format.Previous{ID: "a"}}
	incremental := backuptest.Written(t, contents, []backuptest.Step{backuptest.EndFile})
	storeFile(t, store, storeNext(t, store, nil), incremental)
	_, err := Check(t.Context(), []string{store.Path("")}, Options{}, progress.Silent{})
	if err == nil || !strings.Contains(err.Error(), "only what has changed") {
		t.Errorf("got %v", err)
	}
}

func TestCheckReadsAllOfALargeManifest(t *testing.T) {
	store := backuptest.EmptyStore(t)
	m := storeNext(t, store, nil)
	m.Base.IndexSHA256 = "any"
	m.Base.Tenants = slices.Repeat([]*format.Tenant{{ID: "t"}}, 500)
	must.Succeed(t, archive.WriteManifest(t.Context(), store, m))
	path := store.Path(m.Name + archive.ManifestSuffix)
	text := must.Value(os.ReadFile(path))(t)
	text[len(text)/2] ^= 1
	must.Succeed(t, os.WriteFile(path, text, 0o600))
	_, err := Check(t.Context(), []string{store.Path("")}, Options{}, progress.Silent{})
	if !errors.Is(err, archive.ErrUnreadable) {
		t.Errorf("got %v", err)
	}
}

func TestRestoreWarnsOfANewerObject(t *testing.T) {
	store := backuptest.EmptyStore(t)
	full := storeNext(t, store, nil)
	last := storeNext(t, store, full)
	must.Succeed(t, store.Delete(t.Context(), last.Name+archive.ManifestSuffix))
	for at, warns := range map[time.Time]bool{{}: true, last.Time: true, full.Time: false} {
		said := new(backuptest.Transcript)
		r := &job{opts: Options{At: at}, reporter: said}
		must.Succeed(t, r.locate(t.Context(), store.Path("")))
		if strings.Contains(said.Text, last.DataObject()) != warns {
			t.Errorf("at %v: %s", at, said.Text)
		}
	}
}

// Release 0.3.0 receives the keys in the order of the rule, but does not store the rule.
func TestRestoreMergesFilesThatLackTheirRule(t *testing.T) {
	keys := []string{"a", "a{1}", "a{2}", "b{1}", "b{2}", "c{3}", "d{3}", "e{4}"}
	files := [][]byte{backuptest.TaggedFile(t, "", 1, 1, keys), backuptest.TaggedFile(t, "", 2, 2, keys[2:3])}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	r := &job{reporter: progress.Silent{}, findings: map[*source.File]findings{}}
	for _, file := range files {
		path := filepath.Join(t.TempDir(), "backup")
		must(os.WriteFile(path, file, 0o600))
		r.paths = append(r.paths, path)
		checked, err := r.read(t.Context(), path)
		must(err)
		r.files = append(r.files, checked)
	}

	chain := merge.NewChain(backuptest.Readers(t, files)...)
	_, err := r.openTenant(chain, "t")
	must(err)
	merged, err := chain.Next()
	must(err)
	wrong := func(v *format.Version) bool { return (string(v.Value) == "2") != (v.Key == keys[2]) }
	if len(merged) != len(keys) || slices.ContainsFunc(merged, wrong) {
		t.Errorf("got %v", merged)
	}
}
