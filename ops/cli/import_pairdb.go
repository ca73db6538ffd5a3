package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/urfave/cli/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/internal/imports"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (in *invocation) importPairDBCommand() *cli.Command {
	i := &importing{in: in}
	var tenants string
	return &cli.Command{
		Name: "pairdb", ArgsUsage: "DIR...", Usage: "Import the data folders of the earlier PairDB's storage nodes",
		Description: `Stop the storage nodes first, and give the folders of all of them: each may have
missed writes. Of each key, the newest value is imported. Temporary files need
as much space as the folders; $TMPDIR is their directory.

The tenants must exist, or -tenants-from creates them as the earlier PairDB's
Postgres lists them ($PGPASSWORD is its password):

  coordinator import pairdb -tenants-from postgres://USER@HOST/DATABASE DIR...

Existing keys keep their values, unless -overwrite is given. If an import was
interrupted, run the command again to continue it.`,
		Flags: i.flags("", &cli.StringFlag{Name: "tenants-from", Destination: &tenants, Usage: "`URL` of the earlier PairDB's Postgres database"}),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			source, err := imports.FindPairDB(in.args, i)
			if err != nil {
				return err
			}
			if tenants != "" {
				if err := in.createTenants(ctx, tenants); err != nil {
					return err
				}
			}
			hide := in.show(lineFunc(func() string { return fmt.Sprintf("read %s of %s", size(source.Read.Load()), size(source.Size)) }))
			err = source.Load(ctx)
			hide()
			if err == nil {
				err = i.run(ctx, source.Tenants, source.Each)
			}
			return errors.Join(err, source.Close())
		}),
	}
}

// createTenants creates the tenants of the earlier PairDB that do not exist.
func (in *invocation) createTenants(ctx context.Context, url string) error {
	tenants, err := imports.ReadTenants(ctx, url)
	if err != nil {
		return err
	}
	for _, t := range tenants {
		_, err := ask(ctx, in, pb.CoordinatorServiceClient.CreateTenant, &pb.CreateTenantRequest{TenantId: t.ID, ReplicationFactor: t.ReplicationFactor})
		if err != nil && status.Code(err) != codes.AlreadyExists {
			return fmt.Errorf("create tenant %q with replication factor %d: %w", t.ID, t.ReplicationFactor, err)
		}
	}
	return nil
}

// needTenants fails unless all tenants exist.
func (in *invocation) needTenants(ctx context.Context, ids []string) error {
	for _, id := range ids {
		_, err := ask(ctx, in, pb.CoordinatorServiceClient.GetTenant, &pb.GetTenantRequest{TenantId: id})
		if status.Code(err) == codes.NotFound {
			return fmt.Errorf("%w; create it with: coordinator tenant create %s", err, id)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
