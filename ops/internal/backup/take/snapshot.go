package take

import (
	"context"
	"uuid"

	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// maxRestarts is how often a backup begins again after losing its snapshot.
const maxRestarts = 2

// begin takes the snapshot, and decides whether the backup is incremental.
func (b *backupJob) begin(ctx context.Context) error {
	req := &pb.BeginBackupRequest{Snapshot: !b.opts.AcceptDataLoss}
	if b.bases != nil {
		b.bases.offer(req)
	} else if b.previous != nil {
		req.PreviousMark = b.previous.End.Mark
	}
	begun, err := b.conn.BeginSnapshot(ctx, req)
	if err != nil {
		return b.suggest(err)
	}
	c := &format.Contents{
		ID: uuid.NewV4().String(), CreatedAt: begun.GetMomentMs() / 1000, Only: b.opts.Tenant,
		Cluster: begun.GetClusterId(), DataLoss: b.opts.AcceptDataLoss, Indexed: true, Records: true,
	}
	for _, defined := range begun.GetIndexes() {
		if x := format.DefinitionOf(defined); c.Only == "" || x.Tenants.Match(c.Only) {
			c.Definitions = append(c.Definitions, x)
		}
	}
	b.contents = c
	b.snapshot = begun.GetSnapshot()
	if len(b.snapshot) > 0 {
		c.Moment = begun.GetMomentMs()
	}
	return b.continueChain(ctx, begun)
}

// fullReason returns why a backup cannot build on the previous backup, or "".
func fullReason(previous *source.File, begun *pb.BeginBackupResponse) string {
	switch {
	case previous.Contents.DataLoss:
		return "the previous backup was read without a quorum"
	case previous.Contents.Cluster != begun.GetClusterId():
		return "the previous backup is of another cluster"
	case len(begun.GetSnapshot()) == 0:
		return begun.GetFullReason()
	case previous.Contents.Moment == 0:
		return "the previous backup is not of one moment"
	case len(previous.End.Mark) == 0:
		return "the previous backup could not close its snapshot"
	}
	return begun.GetFullReason()
}

// end closes the snapshot, and returns the mark for the next backup. A backup without a mark can still be restored,
// so a failure is only a warning.
func (b *backupJob) end(ctx context.Context) (mark []byte) {
	if len(b.snapshot) == 0 {
		return nil
	}
	ended, err := remote.Call(ctx, b.conn, b.conn.EndBackup,
		&pb.EndBackupRequest{Snapshot: b.snapshot, MissingNodes: b.missing})
	if err == nil {
		b.snapshot = nil
	} else if ctx.Err() == nil {
		b.reporter.Printf("warning: the next backup will be a full one, because the snapshot could not be closed: %s",
			b.conn.Describe(err))
	}
	return ended.GetMark()
}

// abandon closes a snapshot that is still open.
func (b *backupJob) abandon(ctx context.Context) {
	if len(b.snapshot) == 0 {
		return
	}
	var nodes []string
	for _, n := range b.contents.Nodes {
		nodes = append(nodes, n.ID)
	}
	b.conn.AbandonSnapshot(ctx, b.snapshot, nodes)
}

// repeat calls write, which must discard its earlier output, until the snapshot lasts or b.restarts is used up.
func (b *backupJob) repeat(write func() error) error {
	for ; ; b.restarts-- {
		err := write()
		if !b.beginsAgain(err) {
			return err
		}
		b.reporter.Printf("beginning again: %s", b.conn.Describe(err))
	}
}

func (b *backupJob) beginsAgain(err error) bool {
	return remote.Reason(err) == "SNAPSHOT_LOST" && b.restarts > 0
}

// suggest adds a hint about -accept-data-loss to an error, unless the backup already has that flag.
func (b *backupJob) suggest(err error) error {
	if b.opts.AcceptDataLoss {
		return err
	}
	return remote.SuggestDataLoss(err)
}
