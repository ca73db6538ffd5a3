package backup

import (
	"context"
	"fmt"
	"time"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// list adds the tenants and the storage nodes to the contents of a backup.
func (b *backupJob) list(ctx context.Context, c *Contents) error {
	if b.opts.Tenant != "" {
		if _, err := b.tenant(ctx, b.opts.Tenant); err != nil {
			return err
		}
		c.Tenants = []string{b.opts.Tenant}
	} else {
		for token := ""; ; {
			page, err := b.conn.TenantPage(ctx, token)
			if err != nil {
				return err
			}
			for _, t := range page.GetTenants() {
				c.Tenants = append(c.Tenants, t.GetTenantId())
			}
			if token = page.GetNextPageToken(); token == "" {
				break
			}
		}
	}
	return b.conn.Retry(ctx, func(ctx context.Context) error {
		known, err := b.conn.GetStatus(ctx, &pb.GetStatusRequest{})
		if err != nil {
			return err
		}
		c.Version = known.GetVersion()
		for _, n := range known.GetNodes() {
			c.Nodes = append(c.Nodes, Node{
				ID: n.GetNode().GetNodeId(), Host: n.GetNode().GetHost(), Port: n.GetNode().GetPort(),
				VirtualNodes: n.GetNode().GetVirtualNodes(), Status: n.GetNode().GetStatus(),
			})
		}
		for _, id := range known.GetUnrecordedTenants() {
			if b.opts.Tenant == "" {
				b.reporter.Printf("warning: the keys of %q are not backed up, because there is no such tenant; see: coordinator status", id)
			}
		}
		return nil
	})
}

// record reports a verified backup of all tenants to the cluster's metrics, unless the backup lacked a quorum or a tenant.
// A failure is only a warning: the backup is still good, and the alert for old backups reveals a lasting failure.
func (b *backupJob) record(ctx context.Context) {
	c := b.contents
	if c.Only != "" || c.DataLoss || len(b.unread) > 0 {
		return
	}
	err := b.conn.Retry(ctx, func(ctx context.Context) error {
		_, err := b.conn.RecordBackup(ctx, &pb.RecordBackupRequest{ClusterId: c.Cluster, AgeSeconds: uint32(time.Since(b.Start).Seconds())})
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
