package client

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// tenantFeaturesVersion is the cluster version that partition rules and the settings of tenants need.
const tenantFeaturesVersion = 4

// createTenant sends a partition rule only to a cluster that obeys the rule. Release 0.3.0 would ignore it.
//
// The check and the request may reach different coordinators. That is safe, because the cluster version never falls,
// and a coordinator cannot create a tenant in a cluster whose version it does not support.
func (f *failover) createTenant(
	ctx context.Context, method string, request *pb.CreateTenantRequest, response any, options []grpc.CallOption,
) error {
	rule := request.GetPartitionBy()
	if rule == "" || rule == "key" {
		return f.invoke(ctx, method, request, response, options)
	}

	supported, err := f.supportsPartitions(ctx, options)
	if err != nil {
		var failed *Error
		if !errors.As(err, &failed) {
			failed = callError(err, false)
		}
		failed.Outcome = NotApplied
		return failed
	}
	if !supported {
		return needsUpgrade("the partition rule " + rule)
	}

	if err := f.invoke(ctx, method, request, response, options); err != nil {
		return err
	}
	if created, ok := response.(*pb.CreateTenantResponse); ok && created.GetPartitionBy() == "" {
		// The client does not delete the tenant, because the deletion could reach the other cluster.
		return status.Errorf(codes.FailedPrecondition, "tenant %q was created without its partition rule, "+
			"which needs 0.4.0; the addresses lead to two clusters, so delete the tenant in the older one",
			request.GetTenantId())
	}
	return nil
}

// supportsPartitions reports whether the cluster's version permits partition rules.
func (f *failover) supportsPartitions(ctx context.Context, options []grpc.CallOption) (bool, error) {
	admin := pb.NewCoordinatorServiceClient(f)

	// An empty request begins no backup, and is answered from memory. So a silent node does not delay a sign-up.
	known, err := admin.BeginBackup(ctx, new(pb.BeginBackupRequest), options...)
	if err == nil && known.GetClusterVersion() >= tenantFeaturesVersion {
		return true, nil
	}

	// The coordinator may not have heard of the finish yet. This request reads the metadata store, and asks all nodes.
	upgrade, err := admin.GetUpgradeStatus(ctx, new(pb.GetUpgradeStatusRequest), options...)
	return upgrade.GetClusterVersion() >= tenantFeaturesVersion, err
}

// needsUpgrade returns the error for a feature that the cluster does not have yet.
func needsUpgrade(feature string) *Error {
	return &Error{
		Code: codes.FailedPrecondition, Reason: "UPGRADE_UNFINISHED", Outcome: NotApplied,
		Message: fmt.Sprintf("%s needs cluster version %d; "+
			"once all processes are upgraded to 0.4.0, run: coordinator upgrade finish",
			feature, tenantFeaturesVersion),
	}
}
