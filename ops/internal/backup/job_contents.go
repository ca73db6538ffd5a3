package backup

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/pairdb/coordinator/ops/internal/human"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// maxPartialAge is the age up to which an interrupted backup is resumed. The limit is well below a day,
// so that a nightly backup does not complete the partial file of the night before.
const maxPartialAge = 6 * time.Hour

// mustBeFullError says why an incremental backup would miss data, so that a full backup is needed.
type mustBeFullError struct{ reason string }

func (e *mustBeFullError) Error() string {
	return "an incremental backup is not possible, because " + e.reason
}

// mark fetches the cluster's id, and the position after which the next incremental backup will export changes.
// The result full is not nil if this backup was meant to be incremental, but must be a full backup.
func (b *backupJob) mark(ctx context.Context) (begun *pb.BeginBackupResponse, full *mustBeFullError, err error) {
	req := new(pb.BeginBackupRequest)
	if b.previous != nil {
		req.PreviousMark = b.previous.contents.Mark
	}
	err = b.conn.Retry(ctx, func(ctx context.Context) (err error) {
		begun, err = b.conn.BeginBackup(ctx, req)
		return err
	})
	if err != nil || b.previous == nil {
		return begun, nil, err
	}
	switch previous := b.previous.contents; {
	case previous.DataLoss:
		full = &mustBeFullError{"the previous backup was read without a quorum"}
	case previous.Cluster != begun.GetClusterId():
		full = &mustBeFullError{"the previous backup is of another cluster"}
	case begun.GetFullReason() != "":
		full = &mustBeFullError{begun.GetFullReason()}
	}
	return begun, full, nil
}

// describe returns the Contents of a backup that begins now, and decides whether the backup is incremental.
// Contents.Mark, the starting point of the next incremental backup, is fetched before any data is read.
func (b *backupJob) describe(ctx context.Context) (*Contents, error) {
	c := &Contents{ID: uuid.NewString(), CreatedAt: time.Now().Unix(), Only: b.opts.Tenant, DataLoss: b.opts.AcceptDataLoss}
	begun, full, err := b.mark(ctx)
	if err != nil {
		return nil, err
	}
	if c.Cluster = begun.GetClusterId(); !c.DataLoss {
		c.Mark = begun.GetMark()
	}
	if full != nil {
		b.makeFull(full)
	}
	if b.previous != nil {
		c.Previous = &Previous{ID: b.previous.contents.ID, CreatedAt: b.previous.contents.CreatedAt}
	}
	return c, nil
}

func (b *backupJob) makeFull(reason *mustBeFullError) {
	b.reporter.Printf("%v; making a full backup", reason)
	b.previous = nil
}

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

// record reports a verified backup of all tenants to the cluster's metrics, unless the backup lacked a quorum.
// A failure is only a warning: the backup is still good, and the alert for old backups reveals a lasting failure.
func (b *backupJob) record(ctx context.Context) {
	c := b.contents
	if c.Only != "" || c.DataLoss {
		return
	}
	err := b.conn.Retry(ctx, func(ctx context.Context) error {
		_, err := b.conn.RecordBackup(ctx, &pb.RecordBackupRequest{ClusterId: c.Cluster, AgeSeconds: uint32(max(0, time.Now().Unix()-c.CreatedAt))})
		return err
	})
	if err != nil {
		b.reporter.Printf("warning: the backup is complete, but the metrics will not show it: %s", b.conn.Describe(err))
	}
}

// obsolete compares an interrupted backup (begun) with the backup that would start instead (now), and returns why
// the interrupted backup must be replaced, or "" if resuming is possible. An error means that the partial file must
// be left alone. The argument since is the id of the backup that the flag -since names.
func obsolete(begun, now *Contents, since string) (reason string, err error) {
	age := time.Unix(now.CreatedAt, 0).Sub(time.Unix(begun.CreatedAt, 0))
	switch {
	case begun.Cluster != now.Cluster:
		return "", fmt.Errorf("is a backup of cluster %s, not of %s; choose another file, or remove it", begun.Cluster, now.Cluster)
	case begun.Only != now.Only:
		return "", fmt.Errorf("is a backup of %s, not of %s; choose another file, or remove it", scope(begun.Only), scope(now.Only))
	case age.Abs() > maxPartialAge:
		return "it began at " + human.Time(begun.CreatedAt), nil
	case begun.DataLoss != now.DataLoss:
		return "it differs in -accept-data-loss", nil
	case begun.Previous != nil && begun.Previous.ID != since:
		return "", fmt.Errorf("contains what has changed since the backup of %s; name that one with -since, or remove the file", human.Time(begun.Previous.CreatedAt))
	case begun.Previous != nil && now.Previous == nil:
		return "it is incremental", nil
	}
	return "", nil
}

func scope(only string) string {
	if only == "" {
		return "all tenants"
	}
	return fmt.Sprintf("tenant %q", only)
}
