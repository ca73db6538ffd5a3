package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/auth"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// Revocations keeps the revocations of access tokens for all coordinators.
type Revocations interface {
	// Admit fails if the list is full.
	Admit(coord.Revocation) error
	// Revoke stores a revocation, whatever Admit says. It chooses Before if that is 0, and returns the time until then.
	Revoke(context.Context, coord.Revocation) (coord.Revocation, time.Duration, error)
	// RevokeKeyspace is like Revoke for the tenant of a keyspace. It chooses Before while that tenant exists, or fails.
	RevokeKeyspace(ctx context.Context, keyspace string) (coord.Revocation, time.Duration, error)
	List(context.Context) ([]coord.Revocation, error)
	// Known is like List, but may lack the latest revocations, and needs no storage node.
	Known() []coord.Revocation
}

// RevokeTokens ends the tokens that were issued until now for a subject or a tenant. A token that is issued after the
// return is valid. The warnings are for the operator.
func (s *Service) RevokeTokens(ctx context.Context, req *pb.RevokeTokensRequest) (*pb.RevokeTokensResponse, error) {
	r := coord.Revocation{Subject: req.Subject, Tenant: req.TenantId, Before: req.IssuedBefore}
	if err := checkRevocation(r); err != nil {
		return nil, err
	}
	// The list may be full of deleted tenants that count only here. Whatever a cluster has held must be restorable.
	if err := s.Engine().Revocations.Admit(r); err != nil && r.Before == 0 {
		return nil, err
	}
	r, wait, err := s.Engine().Revocations.Revoke(ctx, r)
	if err != nil {
		return nil, err
	}
	warnings := standingGrants(s.gate.Tokens(), r)
	if _, err := s.Engine().tenant(ctx, r.Tenant); errors.Is(err, coord.ErrTenantNotFound) {
		warnings = append(warnings, fmt.Sprintf("there is no tenant %q; check the id", r.Tenant))
	}
	time.Sleep(wait)
	return &pb.RevokeTokensResponse{IssuedBefore: r.Before, Warnings: warnings}, nil
}

// ListRevocations returns all revocations.
func (s *Service) ListRevocations(
	ctx context.Context, req *pb.ListRevocationsRequest,
) (*pb.ListRevocationsResponse, error) {
	all, err := s.Engine().Revocations.List(ctx)
	if err != nil && req.GetAcceptDataLoss() {
		all = s.Engine().Revocations.Known()
	} else if err != nil {
		return nil, err
	}
	resp := new(pb.ListRevocationsResponse)
	for _, r := range all {
		resp.Revocations = append(resp.Revocations,
			&pb.Revocation{Subject: r.Subject, TenantId: r.Tenant, IssuedBefore: r.Before, UnusedTenantId: r.UnusedID})
	}
	return resp, nil
}

func checkRevocation(r coord.Revocation) error {
	switch {
	case (r.Subject == "") == (r.Tenant == ""):
		return check.Invalid("want either subject or tenant_id")
	case r.Before < 0:
		return check.Invalid("issued_before is %d, want a Unix time or 0", r.Before)
	case r.Tenant == auth.AllTenants && r.Before == 0: // A backup can have the deletion of a tenant with this id.
		return check.Invalid("tokens for all tenants are revoked only by their subject")
	case r.Tenant != "":
		return check.Tenant(r.Tenant)
	}
	return check.Text("subject", r.Subject, 1, auth.MaxTokenBytes)
}

// standingGrants returns a warning for each subject block through which later tokens get the access that r ends.
func standingGrants(tokens *auth.Verifier, r coord.Revocation) (warnings []string) {
	for _, subject := range tokens.SubjectsFor(r.Subject, r.Tenant) {
		warnings = append(warnings, fmt.Sprintf(
			"the block subject %q in auth.jwt still grants access to new tokens; change it everywhere", subject))
	}
	return warnings
}
