package client

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// tenantFeaturesVersion is the cluster version that partition rules and the settings of tenants need.
const tenantFeaturesVersion = 4

// createTenant sends a partition rule only to a cluster whose version permits the rule.
func (f *failover) createTenant(
	ctx context.Context, method string, request *pb.CreateTenantRequest, response any, options []grpc.CallOption,
) error {
	rule := request.GetPartitionBy()
	if rule == "key" {
		request = proto.CloneOf(request)
		request.PartitionBy = "" // Release 0.3.0 refuses the field even if it names the default.
	}
	if request.GetPartitionBy() == "" {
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

	err = f.invoke(ctx, method, request, response, options)
	if status.Code(err) == codes.InvalidArgument && strings.Contains(err.Error(), "of CreateTenantRequest is unknown") {
		// Unlike the check, the request has reached a coordinator of release 0.3.0, which refuses unknown fields.
		return needsUpgrade("the partition rule " + rule)
	}
	return err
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
