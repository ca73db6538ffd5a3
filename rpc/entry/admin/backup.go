package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/pagetoken"
)

// maxExports is how many exports a coordinator runs at once. Further exports are rejected.
const maxExports = 4

// exportBytes is the size limit of one message of an export. A message with a single version may be larger.
const exportBytes = 1 << 20

// BackupStart is a coord.BackupStart with the opaque texts that a client keeps.
type BackupStart struct {
	coord.BackupStart
	SnapshotText []byte // SnapshotText is empty if there is no snapshot.
	// MarkText is for clients of release 0.1.0, which need a mark. No coordinator builds an incremental backup on it.
	MarkText []byte
}

// BeginBackup takes a snapshot if asked to. previous is empty, or a result of EndBackup.
func (s *Service) BeginBackup(ctx context.Context, previous []byte, snapshot bool) (start BackupStart, err error) {
	mark, err := decodeMark(previous)
	if err != nil {
		return start, err
	}
	start.BackupStart, err = s.Engine().Backups.BeginBackup(ctx,
		coord.BackupRequest{Snapshot: snapshot, Previous: mark})
	if err != nil {
		return start, err
	}
	if start.Snapshot != nil {
		start.SnapshotText, err = encodeSnapshot(start.Snapshot)
	} else {
		start.MarkText, err = json.Marshal(textOfMark(&coord.BackupMark{At: start.At}))
	}
	return start, err
}

// EndBackup closes a snapshot, and returns the base of the next incremental backup. missing has the ids
// of the storage nodes that any export of the snapshot has done without.
func (s *Service) EndBackup(ctx context.Context, snapshotText []byte, missing []string) (markText []byte, err error) {
	snapshot, err := decodeSnapshot(snapshotText)
	if err != nil {
		return nil, err
	}
	mark, err := s.Engine().Backups.EndBackup(ctx, snapshot, missing)
	if err != nil {
		return nil, err
	}
	return json.Marshal(textOfMark(&mark))
}

// RecordBackup stores that a backup of the cluster has been verified. age is how long ago the backup began.
func (s *Service) RecordBackup(ctx context.Context, cluster string, age time.Duration) error {
	if err := check.Text("cluster_id", cluster, 1, coord.MaxIDBytes); err != nil {
		return err
	}
	return s.Engine().Backups.Record(ctx, cluster, age)
}

// ExportRequest is a client's unchecked coord.ExportRequest.
type ExportRequest struct {
	Tenant            string
	Snapshot          []byte // Snapshot is empty, or comes from BeginBackup.
	Token             string // Token is a page token that continues an earlier export, and overrides Keyspace.
	Verdicts          coord.Verdicts
	Since             []byte // An earlier result of EndBackup limits the export to later changes.
	Cluster, Keyspace string // Nonempty values must match the cluster's id and the tenant's keyspace.
	AcceptLoss        bool
}

// Export passes a tenant's versions to send in parts. The token next continues after a part, and is empty after
// the last part. A part is valid only during the call of send.
func (s *Service) Export(
	ctx context.Context, r ExportRequest, send func(part *coord.ExportPage, next string) error,
) (err error) {
	if err := cmp.Or(check.Tenant(r.Tenant), check.Text("cluster_id", r.Cluster, 0, coord.MaxIDBytes)); err != nil {
		return err
	}
	req := coord.ExportRequest{Tenant: r.Tenant, Verdicts: r.Verdicts, Cluster: r.Cluster, AcceptLoss: r.AcceptLoss}
	if req.Since, err = decodeMark(r.Since); err != nil {
		return err
	}
	if len(r.Snapshot) > 0 {
		if req.Snapshot, err = decodeSnapshot(r.Snapshot); err != nil {
			return err
		}
	}
	if req.Keyspace, req.After, err = pagetoken.ParseExport(r.Token); err != nil {
		return err
	}
	req.Keyspace = cmp.Or(req.Keyspace, r.Keyspace)
	select {
	case s.exports <- struct{}{}:
	default:
		return fmt.Errorf("%w: %d exports are in progress", coord.ErrOverloaded, maxExports)
	}
	defer func() { <-s.exports }()
	return s.Engine().Backups.Export(ctx, req, func(page coord.ExportPage) error {
		if err := s.gate.Traffic.Closed(); err != nil {
			return err
		}
		return sendParts(r.Tenant, page, send)
	})
}

// sendParts splits a page into parts of at most exportBytes and entry.MaxBatchItems versions. The first part has the verdicts.
func sendParts(tenant string, page coord.ExportPage, send func(*coord.ExportPage, string) error) error {
	all, from, size := page.Versions, 0, 0
	for i := range all {
		bytes := len(all[i].Key) + len(all[i].Version.Value)
		if i > from && (size+bytes > exportBytes || i-from == entry.MaxBatchItems) {
			last := all[i-1].Key
			next := &coord.Position{Token: ring.KeyToken(tenant, last), Keyspace: page.Keyspace, Key: last}
			page.Versions = all[from:i]
			if err := send(&page, pagetoken.ForExport(page.Keyspace, next)); err != nil {
				return err
			}
			from, size, page.Verdicts = i, 0, nil
		}
		size += bytes
	}
	page.Versions = all[from:]
	return send(&page, pagetoken.ForExport(page.Keyspace, page.After))
}
