package continuous

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/ops/internal/backup/backuptest"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ring"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// faults makes calls fail.
type faults struct {
	silent atomic.Bool  // A silent server lets each call time out.
	oneIn  atomic.Int64 // Unless oneIn is 0, one of that many calls fails.
}

func (f *faults) fault(ctx context.Context) error {
	if f.silent.Load() {
		backoff.Sleep(ctx, 15*time.Second)
		return status.Error(codes.DeadlineExceeded, "silence")
	}
	if n := f.oneIn.Load(); n > 0 && rand.N(n) == 0 {
		return errors.New("a fault")
	}
	return ctx.Err()
}

// memoryStore is a Store that counts its calls.
type memoryStore struct {
	faults
	objects     sync.Map // objects maps names to values of type memoryObject.
	lists, gets atomic.Int64
}

type memoryObject struct {
	objectstore.Object
	data []byte
}

func (*memoryStore) Path(name string) string                        { return name }
func (*memoryStore) Abort(context.Context, func(string) bool) error { return nil }

func (s *memoryStore) Put(
	ctx context.Context, name string, _ objectstore.Estimate, write func(io.Writer) error,
) error {
	var b bytes.Buffer
	if err := cmp.Or(write(&b), s.fault(ctx)); err != nil {
		return err
	}
	object := objectstore.Object{Name: name, Size: int64(b.Len()), Modified: time.Now()}
	s.objects.Store(name, memoryObject{object, b.Bytes()})
	return s.fault(ctx)
}

func (s *memoryStore) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	s.gets.Add(1)
	o, ok := s.objects.Load(name)
	if !ok {
		return nil, fs.ErrNotExist
	}
	return io.NopCloser(bytes.NewReader(o.(memoryObject).data)), s.fault(ctx)
}

func (*memoryStore) GetRange(context.Context, string, int64, int64) (io.ReadCloser, error) {
	return nil, objectstore.ErrNoRanges
}

func (s *memoryStore) List(ctx context.Context) (all []objectstore.Object, _ error) {
	s.lists.Add(1)
	for _, o := range s.objects.Range {
		all = append(all, o.(memoryObject).Object)
	}
	return all, s.fault(ctx)
}

func (s *memoryStore) Delete(ctx context.Context, name string) error {
	err := s.fault(ctx)
	if err == nil {
		s.objects.Delete(name)
	}
	return err
}

// modelPeriods has a number for each key of the model's tenants. The key is written once in that many minutes.
var modelPeriods = map[string][]int64{"busy": {1, 7, 601}, "quiet": {61, 3001}}

// modelVersions returns a tenant's keys at a moment, if they were written after another. Both are in milliseconds.
func modelVersions(tenant string, since, moment int64) (versions []*format.Version) {
	for _, period := range modelPeriods[tenant] {
		if at := moment - moment%(period*60_000); at > since {
			versions = append(versions, &format.Version{
				Key: fmt.Sprint(period), Head: backuptest.Head(at, false), Value: fmt.Append(nil, at),
			})
		}
	}
	token := ring.Partitioner{Tenant: tenant}.Token
	slices.SortFunc(versions, func(a, b *format.Version) int { return cmp.Compare(token(a.Key), token(b.Key)) })
	return versions
}

// modelCluster is a cluster of three nodes whose contents follow from the time.
type modelCluster struct {
	pb.CoordinatorServiceClient
	faults
	slow      time.Duration // slow is how long the export of more than half a day's changes takes.
	epoch     atomic.Int64
	down      atomic.Int64 // down has a bit for the node that is down, if any.
	migrating atomic.Bool
	deleted   atomic.Bool  // deleted hides the tenant "quiet".
	open      atomic.Int64 // open counts the snapshots.
}

// modelMark is a snapshot or a mark. Absent has a bit for each node that has not taken part.
type modelMark struct{ Moment, Epoch, Absent int64 }

func parseModelMark(text []byte) (m modelMark) {
	_ = json.Unmarshal(text, &m)
	return m
}

func (c *modelCluster) BeginBackup(
	ctx context.Context, req *pb.BeginBackupRequest, _ ...grpc.CallOption,
) (*pb.BeginBackupResponse, error) {
	time.Sleep(time.Millisecond)
	cut := modelMark{time.Now().UnixMilli(), c.epoch.Load(), c.down.Load()}
	r := &pb.BeginBackupResponse{ClusterId: "a", MomentMs: cut.Moment, Migrating: c.migrating.Load()}
	if err := c.fault(ctx); err != nil || !req.Snapshot {
		return r, err
	}

	var base modelMark
	for i, text := range append([][]byte{req.PreviousMark}, req.EarlierMarks...) {
		m := parseModelMark(text)
		absent := m.Absent | cut.Absent
		if m.Epoch != cut.Epoch || r.Migrating || cut.Moment-m.Moment > 25*3600_000 || absent&(absent-1) != 0 {
			continue
		}
		if base.Moment == 0 || absent == cut.Absent {
			base = m
			r.BaseIndex = uint32(i)
		}
		if absent == cut.Absent {
			break
		}
	}
	cut.Absent |= base.Absent
	r.Snapshot, _ = json.Marshal(cut)
	c.open.Add(1)
	if base.Moment == 0 {
		r.FullReason = "no base fits"
		return r, nil
	}

	r.Changes = &pb.BackupChanges{ReplicationFactors: []int32{3}}
	for _, id := range slices.Sorted(maps.Keys(modelPeriods)) {
		if len(modelVersions(id, base.Moment, cut.Moment)) > 0 {
			r.Changes.Keyspaces = append(r.Changes.Keyspaces, id)
		}
	}
	return r, nil
}

func (c *modelCluster) EndBackup(
	ctx context.Context, req *pb.EndBackupRequest, _ ...grpc.CallOption,
) (*pb.EndBackupResponse, error) {
	if err := c.fault(ctx); err != nil {
		return nil, err
	}
	c.open.Add(-1)
	return &pb.EndBackupResponse{Mark: req.Snapshot}, nil
}

func (c *modelCluster) ListTenants(
	ctx context.Context, _ *pb.ListTenantsRequest, _ ...grpc.CallOption,
) (*pb.ListTenantsResponse, error) {
	r := new(pb.ListTenantsResponse)
	for id := range modelPeriods {
		if id == "quiet" && c.deleted.Load() {
			continue
		}
		r.Tenants = append(r.Tenants,
			&pb.GetTenantResponse{TenantId: id, Keyspace: id, ReplicationFactor: 3, Limits: new(pb.TenantLimits)})
	}
	return r, c.fault(ctx)
}

func (c *modelCluster) GetStatus(
	ctx context.Context, _ *pb.GetStatusRequest, _ ...grpc.CallOption,
) (*pb.GetStatusResponse, error) {
	return &pb.GetStatusResponse{}, c.fault(ctx)
}

func (c *modelCluster) ListRevocations(
	ctx context.Context, _ *pb.ListRevocationsRequest, _ ...grpc.CallOption,
) (*pb.ListRevocationsResponse, error) {
	return &pb.ListRevocationsResponse{}, c.fault(ctx)
}

func (c *modelCluster) RecordBackup(
	ctx context.Context, _ *pb.RecordBackupRequest, _ ...grpc.CallOption,
) (*pb.RecordBackupResponse, error) {
	return nil, c.fault(ctx)
}

func (c *modelCluster) ExportVersions(
	ctx context.Context, req *pb.ExportVersionsRequest, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[pb.ExportVersionsResponse], error) {
	since := parseModelMark(req.Since).Moment
	moment := parseModelMark(req.Snapshot).Moment
	if req.TenantId == "busy" && moment-since > 12*3600_000 {
		backoff.Sleep(ctx, c.slow)
	}
	return modelExport{versions: modelVersions(req.TenantId, since, moment)}, c.fault(ctx)
}

type modelExport struct {
	grpc.ClientStream
	versions []*format.Version
}

func (e modelExport) Recv() (*pb.ExportVersionsResponse, error) {
	return &pb.ExportVersionsResponse{Versions: e.versions}, nil
}
