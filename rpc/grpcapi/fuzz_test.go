package grpcapi

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/fakeengine"
	"github.com/pairdb/coordinator/rpc/entry"
)

// willing returns an engine that accepts every request.
func willing() *script {
	tenant := coord.Tenant{ID: "t", ReplicationFactor: 3}
	return &script{
		watch: rejectToken,
		write: func(context.Context, coord.WriteRequest) (coord.WriteResult, error) {
			return coord.WriteResult{Level: coord.Quorum}, nil
		},
		read: func(context.Context, coord.ReadRequest) (coord.ReadResult, error) { return coord.ReadResult{}, nil },
		update: func(r coord.UpdateRequest) (coord.UpdateResult, error) {
			_, answer := r.Update(coord.State{}, time.Now())
			return coord.UpdateResult{Response: answer, Level: coord.Quorum}, nil
		},
		keys:    func(coord.KeysRequest) (coord.KeysPage, error) { return coord.KeysPage{}, nil },
		tenants: func(string, int) ([]coord.Tenant, error) { return []coord.Tenant{tenant}, nil },
		tenant:  func(string) (coord.Tenant, error) { return tenant, nil },
		create:  func(string, int) (coord.Tenant, error) { return tenant, nil },
		setRF:   func(string, int) (coord.Tenant, coord.Migration, error) { return tenant, coord.Migration{}, nil },
		setLimits: func(string, coord.LimitsChange) (coord.Tenant, error) {
			return tenant, nil
		},
		accept:     func(ids []string) ([]string, error) { return ids, nil },
		drop:       func(string) error { return nil },
		addNode:    func(coord.StorageNode) (coord.Migration, error) { return coord.Migration{}, nil },
		removeNode: func(string, coord.Removal) (coord.Migration, error) { return coord.Migration{}, nil },
		explain: func(string, string, coord.Level) (coord.Explanation, error) {
			return coord.Explanation{}, nil
		},
		plan:   func(coord.PlanRequest) (coord.Plan, error) { return coord.Plan{}, nil },
		cancel: func(string) error { return nil },
		repair: func(context.Context, coord.RepairRequest, func(coord.RepairProgress)) error { return nil },
		nodes:  func() ([]coord.NodeState, error) { return nil, nil },
		mark:   func(*coord.BackupMark) (coord.BackupStart, error) { return coord.BackupStart{}, nil },
		export: func(_ coord.ExportRequest, send func(coord.ExportPage) error) error {
			return send(coord.ExportPage{})
		},
		imports: func(string, []coord.KeyVersion) (coord.ImportResult, error) {
			return coord.ImportResult{}, nil
		},
	}
}

// Whatever bytes a request contains, it is either served or rejected as invalid. It never
// causes an internal error.
func FuzzRequest(f *testing.F) {
	_, conn := start(f, entry.Options{Engine: fakeengine.Parts(willing())})
	methods := methodNames()
	slices.Sort(methods)
	for i, method := range methods {
		raw, err := proto.Marshal(goodRequests()[method])
		if err != nil {
			f.Fatal(err)
		}
		f.Add(uint8(i), raw)
	}
	f.Fuzz(func(t *testing.T, which uint8, raw []byte) {
		method := methods[int(which)%len(methods)]
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		operation, err := deliver(ctx, conn, method, raw)
		if errors.Is(err, io.EOF) {
			return // a stream without an operation
		}
		code := status.Code(err)
		if operation != nil {
			code = codes.Code(operation.Code)
		}
		switch code {
		case codes.OK, codes.InvalidArgument, codes.NotFound, codes.FailedPrecondition:
		default:
			t.Errorf("%s: %v, %v", method, err, operation)
		}
	})
}
