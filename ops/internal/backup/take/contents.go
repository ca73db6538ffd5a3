package take

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// pinKeyspaces adds the keyspace of each selected tenant to b.keyspaces, unless the tenant already has one there.
//
// The backup calls pinKeyspaces on both sides of the cut. The first call keeps a tenant that is created again after the
// cut from passing for the one in the snapshot. The second call adds the tenants that were created just before the cut.
func (b *backupJob) pinKeyspaces(ctx context.Context) error {
	pin := func(id, keyspace, partitionBy string) {
		b.keyspaces[id] = cmp.Or(b.keyspaces[id], keyspace)
		b.partitioned = b.partitioned || partitionBy != ""
	}
	if b.opts.Tenant != "" {
		t, err := b.tenant(ctx, b.opts.Tenant)
		if err == nil {
			pin(t.ID, t.Keyspace, t.PartitionBy)
			b.listed = map[string]*format.Tenant{t.ID: t}
		}
		return err
	}
	tenants, err := b.conn.TenantsWithLimits(ctx)
	b.listed = make(map[string]*format.Tenant, len(tenants))
	for _, t := range tenants {
		pin(t.GetTenantId(), t.GetKeyspace(), format.PartitionByOf(t))
		b.listed[t.GetTenantId()] = settingsOf(t.GetTenantId(), t, t.GetLimits())
	}
	return err
}

// list adds the tenants and the storage nodes to the contents of a backup.
func (b *backupJob) list(ctx context.Context, c *format.Contents) error {
	if err := b.pinKeyspaces(ctx); err != nil {
		return err
	}
	c.Tenants = slices.Sorted(maps.Keys(b.keyspaces))
	c.Partitioned = b.partitioned
	known, err := remote.Call(ctx, b.conn, b.conn.GetStatus, &pb.GetStatusRequest{})
	if err != nil {
		return err
	}
	c.Version = known.GetVersion()
	for _, state := range known.GetNodes() {
		n := state.GetNode()
		c.Nodes = append(c.Nodes, format.Node{
			ID: n.GetNodeId(), Host: n.GetHost(), Port: n.GetPort(),
			VirtualNodes: n.GetVirtualNodes(), Status: n.GetStatus(),
		})
	}
	for _, id := range known.GetUnrecordedTenants() {
		if b.opts.Tenant == "" {
			b.reporter.Printf("warning: the keys of %q are not backed up, because there is no such tenant; see: "+
				"coordinator status", id)
		}
	}
	return nil
}

// record reports a verified backup of all tenants to the cluster's metrics,
// unless the backup lacked a quorum or a tenant.
// A failure is only a warning: the backup is still good, and the alert for old backups reveals a lasting failure.
func (b *backupJob) record(ctx context.Context) {
	c := b.contents
	if c.Only != "" || c.DataLoss || len(b.unread) > 0 {
		return
	}
	err := b.conn.Retry(ctx, func(ctx context.Context) error {
		_, err := b.conn.RecordBackup(ctx, &pb.RecordBackupRequest{
			ClusterId: c.Cluster, AgeSeconds: uint32(time.Since(b.Start).Seconds()),
			IntervalSeconds: uint32(b.interval.Seconds()),
		})
		return err
	})
	if err != nil {
		b.reporter.Printf("warning: the backup is complete, but the metrics will not show it: %s", b.conn.Describe(err))
	}
}

func scope(only string) string {
	if only == "" {
		return "all tenants"
	}
	return fmt.Sprintf("tenant %q", only)
}
