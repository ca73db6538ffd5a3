package client

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// upgrading is a cluster at some stage of its upgrade from release 0.3.0.
type upgrading struct {
	pb.UnimplementedCoordinatorServiceServer
	known, stored      uint32 // the cluster version in the coordinator's memory, and in the metadata store
	rule               string // the rule that the coordinator knows, if any
	surveys, creations atomic.Int64
}

func (u *upgrading) BeginBackup(context.Context, *pb.BeginBackupRequest) (*pb.BeginBackupResponse, error) {
	return &pb.BeginBackupResponse{ClusterVersion: u.known}, nil
}

func (u *upgrading) GetUpgradeStatus(
	context.Context, *pb.GetUpgradeStatusRequest,
) (*pb.GetUpgradeStatusResponse, error) {
	u.surveys.Add(1)
	if u.stored == 0 {
		return nil, errors.New("the store is down")
	}
	return &pb.GetUpgradeStatusResponse{ClusterVersion: u.stored}, nil
}

func (u *upgrading) CreateTenant(_ context.Context, r *pb.CreateTenantRequest) (*pb.CreateTenantResponse, error) {
	u.creations.Add(1)
	if r.PartitionBy != "" && r.PartitionBy != u.rule {
		return nil, status.Error(codes.InvalidArgument, "invalid request: field 3 of CreateTenantRequest is unknown")
	}
	return &pb.CreateTenantResponse{PartitionBy: u.rule}, nil
}

func (u *upgrading) serve(t *testing.T, test func(*testing.T, pb.CoordinatorServiceClient)) {
	virtualtime.Test(t, func(t *testing.T) {
		l := bufconn.Listen(1 << 20)
		g := grpc.NewServer()
		pb.RegisterCoordinatorServiceServer(g, u)
		go g.Serve(l)
		defer g.Stop()

		dialer := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return l.DialContext(ctx)
		})
		options := Options{Connections: 1, DialOptions: []grpc.DialOption{dialer}}
		c, err := Dial("passthrough:///upgrading", options)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		test(t, pb.NewCoordinatorServiceClient(c.Conn()))
	})
}

func TestPartitionRuleIsNeverIgnored(t *testing.T) {
	for name, c := range map[string]struct {
		cluster            *upgrading
		rule, failure      string
		surveys, creations int64
	}{
		"the default rule":    {&upgrading{stored: 3}, "key", "", 0, 1},
		"release 0.3.0":       {&upgrading{stored: 3}, "tag", "0.4.0", 1, 0},
		"before the finish":   {&upgrading{known: 3, stored: 3}, "tenant", "0.4.0", 1, 0},
		"an unknown version":  {&upgrading{known: 3}, "tag", "not_applied", 1, 0},
		"just after a finish": {&upgrading{known: 3, stored: 4, rule: "tag"}, "tag", "", 1, 1},
		"after the finish":    {&upgrading{known: 4, stored: 4, rule: "tag"}, "tag", "", 0, 1},
		"an old coordinator":  {&upgrading{known: 4, stored: 4}, "tag", "0.4.0", 0, 1},
	} {
		c.cluster.serve(t, func(t *testing.T, admin pb.CoordinatorServiceClient) {
			_, err := admin.CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: "shop", PartitionBy: c.rule})
			if (err == nil) != (c.failure == "") || (err != nil && !strings.Contains(err.Error(), c.failure)) {
				t.Errorf("%s: got %v, want %q", name, err, c.failure)
			}
			if c.cluster.surveys.Load() != c.surveys || c.cluster.creations.Load() != c.creations {
				t.Errorf("%s: %d surveys and %d creations", name, c.cluster.surveys.Load(), c.cluster.creations.Load())
			}
		})
	}
}

func TestFreezeNamesTheReleaseThatItNeeds(t *testing.T) {
	new(upgrading).serve(t, func(t *testing.T, admin pb.CoordinatorServiceClient) {
		_, err := admin.SetTenant(t.Context(), &pb.SetTenantRequest{TenantId: "shop", Frozen: new(true)})
		if !errors.Is(err, ErrUpgradeUnfinished) || !strings.Contains(err.Error(), "0.4.0") {
			t.Errorf("got %v", err)
		}
	})
}
