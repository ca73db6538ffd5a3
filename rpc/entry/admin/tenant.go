package admin

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/ring"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/pagetoken"
	"github.com/pairdb/coordinator/rpc/internal/convert"
)

// DefaultReplicationFactor applies if a request to create a tenant names no replication factor.
const DefaultReplicationFactor = 3

// CreateTenant creates a tenant. A replication factor of 0 stands for DefaultReplicationFactor.
func (s *Service) CreateTenant(ctx context.Context, req *pb.CreateTenantRequest) (*pb.CreateTenantResponse, error) {
	factor := cmp.Or(req.ReplicationFactor, DefaultReplicationFactor)
	if err := cmp.Or(check.Tenant(req.TenantId), check.ReplicationFactor("replication_factor", factor)); err != nil {
		return nil, err
	}
	rule, err := ring.ParsePartitionRule(req.PartitionBy)
	if err != nil {
		return nil, fmt.Errorf("%w: partition_by: %w", coord.ErrInvalidRequest, err)
	}

	spec := coord.TenantSpec{ID: req.TenantId, ReplicationFactor: int(factor), PartitionBy: rule, Audit: req.Audit}
	spec.State.Closed = req.Closed
	if spec.State.Restore, err = readRestore(req.Restore); err != nil {
		return nil, err
	}
	tenant, err := s.Engine().Tenants.CreateTenant(ctx, spec)
	if err != nil {
		return nil, err
	}
	return &pb.CreateTenantResponse{
		Success:           true,
		TenantId:          tenant.ID,
		ReplicationFactor: int32(tenant.ReplicationFactor),
		PartitionBy:       tenant.PartitionBy.String(),
		Audit:             tenant.Audit,
		Closed:            tenant.Closed,
		CreatedAt:         tenant.CreatedAt.Unix(),
	}, nil
}

// UpdateReplicationFactor changes a tenant's replication factor, and starts a migration if data must move.
func (s *Service) UpdateReplicationFactor(
	ctx context.Context, req *pb.UpdateReplicationFactorRequest,
) (*pb.UpdateReplicationFactorResponse, error) {
	if err := cmp.Or(check.Tenant(req.TenantId),
		check.ReplicationFactor("new_replication_factor", req.NewReplicationFactor)); err != nil {
		return nil, err
	}
	before, migration, err := s.Engine().Members.SetReplicationFactor(ctx, req.TenantId, int(req.NewReplicationFactor))
	if err != nil {
		return nil, err
	}
	return &pb.UpdateReplicationFactorResponse{
		Success:              true,
		TenantId:             before.ID,
		OldReplicationFactor: int32(before.ReplicationFactor),
		NewReplicationFactor: req.NewReplicationFactor,
		MigrationId:          migration.ID,
		UpdatedAt:            before.UpdatedAt.Unix(),
	}, nil
}

// GetTenant reads a tenant from the metadata store.
func (s *Service) GetTenant(ctx context.Context, req *pb.GetTenantRequest) (*pb.GetTenantResponse, error) {
	tenant, err := s.Engine().tenant(ctx, req.TenantId)
	if err != nil {
		return nil, err
	}
	return tenantMessage(tenant), nil
}

func tenantMessage(t coord.Tenant) *pb.GetTenantResponse {
	return &pb.GetTenantResponse{
		Success:           true,
		TenantId:          t.ID,
		ReplicationFactor: int32(t.ReplicationFactor),
		PartitionBy:       t.PartitionBy.String(),
		Frozen:            t.Frozen,
		Audit:             t.Audit,
		Closed:            t.Closed,
		Restore:           restoreMessage(t.Restore),
		ClosedForUndo:     t.ClosedForUndo,
		BegunUndo:         t.BegunUndo,
		Undone:            undoneMessages(&t.Undone),
		CreatedAt:         t.CreatedAt.Unix(),
		UpdatedAt:         t.UpdatedAt.Unix(),
		Keyspace:          t.Keyspace,
	}
}

// tenant validates an id, and reads the tenant if the request may reach it.
func (e *Engine) tenant(ctx context.Context, id string) (coord.Tenant, error) {
	if err := check.Tenant(id); err != nil {
		return coord.Tenant{}, err
	}
	t, err := e.Tenants.Tenant(ctx, id)
	if err != nil {
		return coord.Tenant{}, err
	}
	return t, guard.Of(ctx).Check(&t)
}

// ListTenants returns a page of the tenants, ordered by id.
func (s *Service) ListTenants(ctx context.Context, req *pb.ListTenantsRequest) (*pb.ListTenantsResponse, error) {
	limit, err := check.PageSize(req.PageSize)
	if err != nil {
		return nil, err
	}
	after, err := pagetoken.ParseTenants(req.PageToken)
	if err != nil {
		return nil, err
	}
	// One extra tenant shows whether another page follows.
	tenants, err := s.Engine().Tenants.Tenants(ctx, after, limit+1)
	if err != nil {
		return nil, err
	}
	resp := new(pb.ListTenantsResponse)
	if len(tenants) > limit {
		tenants = tenants[:limit]
		resp.NextPageToken = pagetoken.ForTenants(tenants[limit-1].ID)
	}
	resp.Tenants = convert.Each(tenants, tenantMessage)
	if req.IncludeLimits {
		for i := range tenants {
			resp.Tenants[i].Limits = limitsMessage(tenants[i].Limits)
		}
	}
	if req.IncludeSizes {
		// Tenants can be listed while the storage nodes are down.
		sizes, _ := s.Engine().Cluster.StoredSizes(ctx, tenants)
		for i, u := range sizes.Usage {
			if u.Live >= 0 {
				resp.Tenants[i].StoredBytes = &u.Live
			}
		}
	}
	return resp, nil
}

// ListHotKeys returns the keys with a prefix that this coordinator has recently served most often.
// The context must come from entry.Gate.Serve.
func (s *Service) ListHotKeys(ctx context.Context, req *pb.ListHotKeysRequest) (*pb.ListHotKeysResponse, error) {
	if err := entry.CallOf(ctx).Caller.MayRead(req.TenantId, req.Prefix); err != nil {
		return nil, err
	}
	t, err := s.Engine().tenant(ctx, req.TenantId)
	if err != nil {
		return nil, err
	}
	return s.gate.Sample.Hot(&t, req.Prefix, time.Now())
}

// DeleteTenant revokes the tokens that name a tenant, and deletes the tenant. In that order, no failure lets a token
// outlive its tenant. The tenant's data is removed in the background. The warnings are for the operator.
func (s *Service) DeleteTenant(ctx context.Context, req *pb.DeleteTenantRequest) (*pb.DeleteTenantResponse, error) {
	return s.DeleteTenantIf(ctx, req.TenantId, "")
}

// DeleteTenantIf is like DeleteTenant, but fails with coord.ErrTenantNotFound if the tenant has another keyspace.
// The empty keyspace stands for that of the tenant that has the id when the call begins.
func (s *Service) DeleteTenantIf(ctx context.Context, id, keyspace string) (*pb.DeleteTenantResponse, error) {
	e := s.Engine()
	t, err := e.tenant(ctx, id)
	if err != nil {
		return nil, err
	}
	same := guard.Keyspace(cmp.Or(keyspace, t.Keyspace))
	if err := same.Check(&t); err != nil {
		return nil, err
	}

	r, wait, err := e.Revocations.RevokeKeyspace(ctx, t.Keyspace)
	if err != nil {
		return nil, err
	}
	cut := time.Now().Add(wait)
	resp := &pb.DeleteTenantResponse{Success: true}
	// The caller's guard is replaced, because the revocation may include the caller's own token.
	if err := e.Tenants.DeleteTenant(guard.With(ctx, same), id); err != nil || !s.gate.NeedsTokens() {
		return resp, err
	}
	resp.Warnings = standingGrants(s.gate.Tokens(), r)
	if id == coord.AllTenants {
		resp.Warnings = append(resp.Warnings, "tokens for this tenant still open all tenants; revoke their subjects")
	}

	// A duplicate of this request may have chosen a later second, up to the one that follows the deletion.
	for !cut.After(time.Now()) {
		cut = cut.Add(time.Second)
	}
	time.Sleep(time.Until(cut))
	return resp, nil
}

// SetTenant changes a tenant's settings, and the state that restores and undos keep.
func (s *Service) SetTenant(ctx context.Context, req *pb.SetTenantRequest) (*pb.SetTenantResponse, error) {
	change, err := settingsChange(req)
	if err != nil {
		return nil, err
	}
	if req.Keyspace != "" {
		ctx = guard.With(ctx, fence{guard.Of(ctx), guard.Keyspace(req.Keyspace)})
	}
	t, err := s.Engine().Tenants.SetTenant(ctx, req.TenantId, change)
	if err != nil {
		return nil, err
	}
	return &pb.SetTenantResponse{TenantId: t.ID, Frozen: t.Frozen, Audit: t.Audit, Closed: t.Closed}, nil
}

// settingsChange validates a request, and converts it.
func settingsChange(req *pb.SetTenantRequest) (coord.SettingsChange, error) {
	change := coord.SettingsChange{Frozen: req.Frozen, Audit: req.Audit}
	change.Closed = req.Closed
	change.ForUndo = req.ForUndo
	change.BegunUndo = req.BegunUndo
	if req.Restore != nil {
		state, err := readRestore(req.Restore)
		if err != nil {
			return change, err
		}
		change.Restore = &state
	}
	if p := req.Undone; p != nil {
		if p.From < 0 || p.To < p.From {
			return change, check.Invalid("undone is from %d to %d, want 0 <= from <= to", p.From, p.To)
		}
		change.Undone = &coord.UndonePeriod{From: p.From, To: p.To}
	}

	if req.ForUndo != "" && req.Closed == nil {
		return change, check.Invalid("for_undo is set, want it only with closed")
	}
	if err := check.Text("for_undo", req.ForUndo, 0, coord.MaxIDBytes); err != nil {
		return change, err
	}
	if err := check.Text("begun_undo", req.BegunUndo, 0, coord.MaxIDBytes); err != nil {
		return change, err
	}
	if change == (coord.SettingsChange{}) {
		return change, check.Invalid("no setting is given, want frozen, closed or audit")
	}
	return change, check.Tenant(req.TenantId)
}

// readRestore validates and copies a state, which may be nil.
func readRestore(m *pb.RestoreState) (coord.RestoreState, error) {
	s := coord.RestoreState{
		Origin: strings.Clone(m.GetOrigin()), RecordsKeyspace: strings.Clone(m.GetRecordsKeyspace()),
		Restored: strings.Clone(m.GetRestored()), Restoring: strings.Clone(m.GetRestoring()), Reopens: m.GetReopens(),
		Moment: m.GetMoment(), Newest: m.GetNewest(),
	}
	return s, cmp.Or(
		check.Text("restore.origin", s.Origin, 0, coord.MaxIDBytes),
		check.Text("restore.records_keyspace", s.RecordsKeyspace, 0, coord.MaxTenantBytes+coord.MaxKeyspaceBytes),
		check.Text("restore.restored", s.Restored, 0, coord.MaxIDBytes),
		check.Text("restore.restoring", s.Restoring, 0, coord.MaxIDBytes),
	)
}

func restoreMessage(s coord.RestoreState) *pb.RestoreState {
	if s == (coord.RestoreState{}) {
		return nil
	}
	return &pb.RestoreState{
		Origin: s.Origin, RecordsKeyspace: s.RecordsKeyspace, Restored: s.Restored, Restoring: s.Restoring,
		Reopens: s.Reopens, Moment: s.Moment, Newest: s.Newest,
	}
}

func undoneMessages(periods *coord.UndonePeriods) (all []*pb.UndonePeriod) {
	for _, p := range periods {
		if p.Until > time.Now().UnixNano() {
			all = append(all, &pb.UndonePeriod{From: p.From, To: p.To})
		}
	}
	return all
}

// SetTenantLimits changes a tenant's own limits.
func (s *Service) SetTenantLimits(
	ctx context.Context, req *pb.SetTenantLimitsRequest,
) (*pb.SetTenantLimitsResponse, error) {
	if err := cmp.Or(
		check.Tenant(req.TenantId),
		check.Limit("operations_per_second", req.OperationsPerSecond),
		check.Limit("bytes_per_second", req.BytesPerSecond),
		check.Limit("concurrency", req.Concurrency),
		check.Limit("stored_bytes", req.StoredBytes),
	); err != nil {
		return nil, err
	}
	t, err := s.Engine().Tenants.SetTenantLimits(ctx, req.TenantId, coord.LimitsChange{
		OperationsPerSecond: req.OperationsPerSecond, BytesPerSecond: req.BytesPerSecond,
		Concurrency: req.Concurrency, StoredBytes: req.StoredBytes,
	})
	if err != nil {
		return nil, err
	}
	return &pb.SetTenantLimitsResponse{
		Success: true, TenantId: t.ID, Set: limitsMessage(t.Limits),
		InForce: limitsMessage(s.gate.Limiter().InForce(t.Limits)),
	}, nil
}

// GetTenantLimits returns a tenant's limits, and its usage if the caller may see it and enough storage nodes respond.
func (s *Service) GetTenantLimits(
	ctx context.Context, req *pb.GetTenantLimitsRequest,
) (*pb.GetTenantLimitsResponse, error) {
	t, err := s.Engine().tenant(ctx, req.TenantId)
	if err != nil {
		return nil, err
	}
	resp := &pb.GetTenantLimitsResponse{
		Success: true, TenantId: t.ID, Set: limitsMessage(t.Limits),
		InForce: limitsMessage(s.gate.Limiter().InForce(t.Limits)),
	}
	if !entry.SeesUsage(ctx, t.ID) {
		return resp, nil
	}
	if stored, err := s.Engine().Cluster.StoredSizes(ctx, []coord.Tenant{t}); err == nil {
		u := stored.Usage[0]
		resp.StoredBytes = &u.Live
		resp.LeaseAndReceiptBytes = u.LeasesAndReceipts
		resp.TombstoneBytes = u.Tombstones
		resp.TransientBytes = u.Transient
	}
	return resp, nil
}

// limitsMessage converts limits for a response.
func limitsMessage(l coord.TenantLimits) *pb.TenantLimits {
	return &pb.TenantLimits{
		OperationsPerSecond: l.OperationsPerSecond, BytesPerSecond: l.BytesPerSecond,
		Concurrency: l.Concurrency, StoredBytes: l.StoredBytes,
	}
}
