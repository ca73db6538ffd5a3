package api

import (
	"context"
	"strings"
	"unsafe"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/internal/steps"
)

// conditionOf converts the condition of a write or delete. An unknown condition becomes ConditionUnknown,
// so that the write is rejected instead of being applied unconditionally.
func conditionOf(c *coordinatorpb.Condition) entry.Condition {
	if c == nil {
		return entry.Condition{}
	}
	switch test := c.Test.(type) {
	case *coordinatorpb.Condition_Absent:
		if test.Absent {
			return entry.Condition{Kind: entry.ConditionAbsent}
		}
	case *coordinatorpb.Condition_Present:
		if test.Present {
			return entry.Condition{Kind: entry.ConditionPresent}
		}
	case *coordinatorpb.Condition_Version:
		return entry.Condition{Kind: entry.ConditionVersion, Version: test.Version}
	}
	return entry.Condition{Kind: entry.ConditionUnknown}
}

// version is a reusable buffer for the text of a version, which almost every response contains.
type version [64]byte

// set formats c into the buffer. The result is valid until the next set.
func (v *version) set(c coord.ChangeID) string {
	text := c.Append(v[:0])
	return unsafe.String(unsafe.SliceData(text), len(text))
}

func (s *service) IncrementKeyValue(ctx context.Context, req *coordinatorpb.IncrementKeyValueRequest) (*coordinatorpb.IncrementKeyValueResponse, error) {
	r := &entry.KeyRequest{
		Tenant: req.TenantId, Key: req.Key, TTLSeconds: req.TtlSeconds, IdempotencyKey: req.IdempotencyKey, Trace: newTrace(ctx),
	}
	number, result, err := s.gate.Increment(ctx, r, &entry.Increment{Delta: req.Delta, Min: req.Min, Max: req.Max, Initial: req.Initial})
	sendTrace(ctx, r.Trace)
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.IncrementKeyValueResponse{
		Success: true, Key: req.Key, Value: number, Version: result.Change.String(), IsDuplicate: result.Duplicate,
	}, nil
}

func (s *service) Transact(ctx context.Context, req *coordinatorpb.TransactRequest) (*coordinatorpb.TransactResponse, error) {
	req.TenantId = strings.Clone(req.TenantId) // A cached tenant id must not keep the whole message in memory.
	program, err := steps.Compile(s.gate, req)
	if err != nil {
		return nil, err
	}
	program.Trace = newTrace(ctx)
	response, err := program.Execute(ctx)
	sendTrace(ctx, program.Trace)
	return response, err
}

func (s *service) AcquireLease(ctx context.Context, req *coordinatorpb.AcquireLeaseRequest) (*coordinatorpb.AcquireLeaseResponse, error) {
	lease, err := s.gate.AcquireLease(ctx, &entry.LeaseRequest{Tenant: req.TenantId, Name: req.Name, Holder: req.Holder, TTLms: req.TtlMs, Token: req.FencingToken})
	if err != nil {
		return nil, err
	}
	return &coordinatorpb.AcquireLeaseResponse{Success: true, FencingToken: lease.Token, TtlMs: lease.TTL.Milliseconds()}, nil
}

func (s *service) ReleaseLease(ctx context.Context, req *coordinatorpb.ReleaseLeaseRequest) (*coordinatorpb.ReleaseLeaseResponse, error) {
	if err := s.gate.ReleaseLease(ctx, &entry.LeaseRequest{Tenant: req.TenantId, Name: req.Name, Holder: req.Holder, Token: req.FencingToken}); err != nil {
		return nil, err
	}
	return &coordinatorpb.ReleaseLeaseResponse{Success: true}, nil
}

func (s *service) ListLeases(ctx context.Context, req *coordinatorpb.ListLeasesRequest) (*coordinatorpb.ListLeasesResponse, error) {
	page, next, err := s.gate.Leases(ctx, rangeOf(req, req.PageToken), req.PageSize)
	if err != nil {
		return nil, err
	}
	resp := &coordinatorpb.ListLeasesResponse{Leases: make([]*coordinatorpb.HeldLease, len(page.Leases)), NextPageToken: next, Ordered: page.Ordered}
	for i, l := range page.Leases {
		resp.Leases[i] = &coordinatorpb.HeldLease{Name: l.Name, Holder: l.Holder, FencingToken: l.Token, LeftMs: max(l.Left.Milliseconds(), 1)}
	}
	return resp, nil
}
