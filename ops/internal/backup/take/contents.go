package take

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// pinKeyspaces adds the keyspace of each selected tenant to b.keyspaces, unless the tenant already has one there.
// It returns the tenants by id.
//
// The backup calls pinKeyspaces on both sides of the cut. The first call keeps a tenant that is created again after the
// cut from passing for the one in the snapshot. The second call adds the tenants that were created just before the cut.
func (b *backupJob) pinKeyspaces(ctx context.Context) (map[string]*pb.GetTenantResponse, error) {
	tenants, err := b.selectedTenants(ctx)
	byID := make(map[string]*pb.GetTenantResponse, len(tenants))
	for _, t := range tenants {
		id := t.GetTenantId()
		byID[id] = t
		b.keyspaces[id] = cmp.Or(b.keyspaces[id], t.GetKeyspace())
		b.partitioned = b.partitioned || format.PartitionByOf(t) != ""
	}
	return byID, err
}

// selectedTenants returns the tenants to back up, with their own limits.
func (b *backupJob) selectedTenants(ctx context.Context) ([]*pb.GetTenantResponse, error) {
	if b.opts.Tenant == "" {
		return b.conn.TenantsWithLimits(ctx)
	}
	t, err := b.tenant(ctx, b.opts.Tenant)
	if err != nil {
		return nil, err
	}
	return []*pb.GetTenantResponse{t}, nil
}

// listTenants finds the tenants' settings, and concludes from both sides of the cut what they were at the cut.
func (b *backupJob) listTenants(ctx context.Context) error {
	afterCut, err := b.pinKeyspaces(ctx)
	b.listed = make(map[string]*format.Tenant, len(afterCut))
	b.halfRestored = map[string]bool{}
	for id, after := range afterCut {
		t := settingsOf(after)
		b.listed[id] = t

		before := b.beforeCut[id]
		t.Frozen = before.GetFrozen() && after.GetFrozen()
		t.Closed = before.GetClosed() || after.GetClosed()
		t.RecordsKeyspace = after.GetRestore().GetRecordsKeyspace()
		for i, p := range after.GetUndone()[:min(len(after.GetUndone()), len(t.Undone))] {
			t.Undone[i] = coord.UndonePeriod{From: p.GetFrom(), To: p.GetTo()}
		}

		unfinished := cmp.Or(before.GetRestore().GetRestoring(), after.GetRestore().GetRestoring()) != ""
		b.halfRestored[id] = unfinished || before.GetRestore().GetRestored() != after.GetRestore().GetRestored()
	}
	return err
}

// listRevocations adds the revocations to the contents. They are read after the cut, and so miss none before it.
func (b *backupJob) listRevocations(ctx context.Context, c *format.Contents) error {
	list, err := remote.Call(ctx, b.conn, b.conn.ListRevocations,
		&pb.ListRevocationsRequest{AcceptDataLoss: c.DataLoss})
	if err != nil {
		return fmt.Errorf("read the revocations: %w", b.suggest(err))
	}
	own := coord.Revocation{Tenant: c.Only}.Record().ID // A revocation shortens a long id.
	for _, m := range list.GetRevocations() {
		r := coord.Revocation{Tenant: m.GetTenantId()}
		if c.Only == "" || r.Tenant == "" || r.Record().ID == own {
			c.Revocations = append(c.Revocations,
				format.Revocation{Subject: m.GetSubject(), Tenant: r.Tenant, Before: m.GetIssuedBefore()})
		}
	}
	return nil
}

// list adds the tenants, the revocations and the storage nodes to the contents of a backup.
func (b *backupJob) list(ctx context.Context, c *format.Contents) error {
	if err := b.listTenants(ctx); err != nil {
		return err
	}
	if err := b.listRevocations(ctx, c); err != nil {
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
