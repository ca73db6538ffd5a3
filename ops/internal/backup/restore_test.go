package backup

import (
	"context"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func TestExcerpts(t *testing.T) {
	long := strings.Repeat("ä", 500)
	for _, test := range []struct{ a, b, wantA, wantB string }{
		{"", "text\n", `""`, `"text\n"`},
		{"\x00\x01", "\xff", "2 bytes", "1 bytes"},
		{long + "1", long + "2", `…"` + strings.Repeat("ä", 9) + `1"`, `…"` + strings.Repeat("ä", 9) + `2"`},
		{"x" + long, "y", `"x` + strings.Repeat("ä", 65) + `"…`, `"y"`},
		{strings.Repeat("\n", 500), "", `"` + strings.Repeat(`\n`, 33) + `"…`, `""`},
	} {
		a, b := excerpts([]byte(test.a), []byte(test.b))
		if a != test.wantA || b != test.wantB || utf8.RuneCountInString(a) > excerptWidth {
			t.Errorf("%.20q and %.20q: %s and %s, want %s and %s", test.a, test.b, a, b, test.wantA, test.wantB)
		}
	}
}

// slowImports is a coordinator that finds each version in place, as after an attempt that has timed out.
type slowImports struct {
	pb.CoordinatorServiceClient
	exists bool
}

func (c *slowImports) GetTenant(
	context.Context, *pb.GetTenantRequest, ...grpc.CallOption,
) (*pb.GetTenantResponse, error) {
	if !c.exists {
		return nil, status.Error(codes.NotFound, "no tenant")
	}
	return new(pb.GetTenantResponse), nil
}

func (c *slowImports) CreateTenant(
	context.Context, *pb.CreateTenantRequest, ...grpc.CallOption,
) (*pb.CreateTenantResponse, error) {
	c.exists = true
	return new(pb.CreateTenantResponse), nil
}

func (*slowImports) ImportVersions(
	_ context.Context, req *pb.ImportVersionsRequest, _ ...grpc.CallOption,
) (*pb.ImportVersionsResponse, error) {
	return &pb.ImportVersionsResponse{Kept: int64(len(req.Versions))}, nil
}

func TestNothingIsAlreadyInANewTenant(t *testing.T) {
	conn := &remote.Conn{CoordinatorServiceClient: new(slowImports), Endpoint: &remote.Endpoint{Timeout: time.Minute}}
	paths := []string{wrote(10, "v").save(t, firstMoment)}
	for kept := range int64(2) {
		r, err := Restore(t.Context(), conn, paths, RestoreOptions{Create: true}, unreported{})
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
		r := &restoreJob{versions: 5}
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
