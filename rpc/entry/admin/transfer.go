package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/pagetoken"
	"github.com/pairdb/coordinator/rpc/limit"
)

// A coordinator runs this many imports and exports at once. Further imports wait, and further exports are rejected.
const (
	maxImports = 4
	maxExports = 4
)

// exportBytes is the size limit of one message of an export. A message with a single version may be larger.
const exportBytes = 1 << 20

// BeginBackup returns mark, an encoded record of the storage nodes' present state, as the base of the next incremental
// backup. If previous is an earlier such record, start says whether an export since then would contain every change.
func (s *Service) BeginBackup(ctx context.Context, previous []byte) (mark []byte, start coord.BackupStart, err error) {
	earlier, err := decodeMark(previous)
	if err != nil {
		return nil, start, err
	}
	if start, err = s.Engine().Backups.BeginBackup(ctx, earlier); err != nil {
		return nil, start, err
	}
	mark, err = encodeMark(&start.Mark)
	return mark, start, err
}

// RecordBackup stores that a backup of the cluster has been verified. The argument age is how long ago the backup began.
func (s *Service) RecordBackup(ctx context.Context, cluster string, age time.Duration) error {
	if err := check.Text("cluster_id", cluster, 1, coord.MaxIDBytes); err != nil {
		return err
	}
	return s.Engine().Backups.Record(ctx, cluster, age)
}

// ExportRequest is a client's unchecked coord.ExportRequest.
type ExportRequest struct {
	Tenant            string
	Token             string // Token is a page token that continues an earlier export, and overrides Keyspace.
	Since             []byte // An earlier result of BeginBackup limits the export to later changes.
	Cluster, Keyspace string // Nonempty values must match the cluster's id and the tenant's keyspace.
	AcceptLoss        bool
}

// Export passes a tenant's versions to send in parts. The token next continues after a part, and is empty after
// the last part. The argument missing lists the nodes that have failed so far, if r.AcceptLoss tolerates failures.
func (s *Service) Export(ctx context.Context, r ExportRequest, send func(part []coord.KeyVersion, next string, missing []string) error) error {
	if err := cmp.Or(check.Tenant(r.Tenant), check.Text("cluster_id", r.Cluster, 0, coord.MaxIDBytes)); err != nil {
		return err
	}
	mark, err := decodeMark(r.Since)
	if err != nil {
		return err
	}
	keyspace, after, err := pagetoken.ParseExport(r.Token)
	if err != nil {
		return err
	}
	select {
	case s.exports <- struct{}{}:
	default:
		return fmt.Errorf("%w: %d exports are in progress", coord.ErrOverloaded, maxExports)
	}
	defer func() { <-s.exports }()
	req := coord.ExportRequest{Tenant: r.Tenant, Keyspace: cmp.Or(keyspace, r.Keyspace), After: after, Since: mark, Cluster: r.Cluster, AcceptLoss: r.AcceptLoss}
	return s.Engine().Backups.Export(ctx, req, func(page coord.ExportPage) error {
		if err := s.gate.Traffic.Closed(); err != nil {
			return err
		}
		return sendParts(r.Tenant, &page, func(part []coord.KeyVersion, next string) error { return send(part, next, page.Missing) })
	})
}

// sendParts splits a page into parts of at most exportBytes and entry.MaxBatchItems versions.
func sendParts(tenant string, page *coord.ExportPage, send func([]coord.KeyVersion, string) error) error {
	from, size := 0, 0
	for i := range page.Versions {
		v := &page.Versions[i]
		bytes := len(v.Key) + len(v.Version.Value)
		if i > from && (size+bytes > exportBytes || i-from == entry.MaxBatchItems) {
			last := page.Versions[i-1].Key
			next := &coord.Position{Token: ring.KeyToken(tenant, last), Keyspace: page.Keyspace, Key: last}
			if err := send(page.Versions[from:i], pagetoken.ForExport(page.Keyspace, next)); err != nil {
				return err
			}
			from, size = i, 0
		}
		size += bytes
	}
	return send(page.Versions[from:], pagetoken.ForExport(page.Keyspace, page.After))
}

// Import writes each version to a quorum. A replica that holds a higher version keeps the higher version.
func (s *Service) Import(ctx context.Context, tenant string, versions []coord.KeyVersion) (coord.ImportResult, error) {
	end, err := s.beginImport(ctx, tenant, versions)
	if err != nil {
		return coord.ImportResult{}, err
	}
	defer end()
	bytes, need, now := 0, limit.Need{}, time.Now()
	for i := range versions {
		bytes += len(versions[i].Version.Value)
		if v := &versions[i]; v.Version.Live(now) {
			need[limit.Data] += int64(len(v.Key) + len(v.Version.Value))
		} else {
			need[limit.Names] += int64(coord.HeadBytes + len(v.Key))
		}
	}
	if err := s.gate.Limiter().Prepay(tenant, bytes); err != nil {
		return coord.ImportResult{}, err
	}
	if err := s.gate.Limiter().Store(tenant, need); err != nil {
		return coord.ImportResult{}, err
	}
	return s.Engine().Backups.Import(ctx, tenant, versions)
}

// beginImport validates an import, and waits until fewer than maxImports are running. The caller must call end.
func (s *Service) beginImport(ctx context.Context, tenant string, versions []coord.KeyVersion) (end func(), err error) {
	if err := check.Tenant(tenant); err != nil {
		return nil, err
	}
	for i := range versions {
		if err := checkVersion(&versions[i], s.gate.Checker.MaxValue()); err != nil {
			return nil, fmt.Errorf("%w: versions[%d]: %w", coord.ErrInvalidRequest, i, err)
		}
	}
	select {
	case s.imports <- struct{}{}:
		return func() { <-s.imports }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %d imports are in progress", coord.ErrOverloaded, maxImports)
	}
}

func checkVersion(v *coord.KeyVersion, maxValue int) error {
	if err := cmp.Or(check.Key(v.Key, true), check.Value(v.Version.Value, maxValue)); err != nil {
		return err
	}
	if v.Version.Tombstone && len(v.Version.Value) > 0 {
		return fmt.Errorf("a deletion has a value of %d bytes, want none", len(v.Version.Value))
	}
	if v.Version.Lock != nil {
		return errors.New("the version has the lock of a transaction, want none")
	}
	if v.Version.Stripped && len(v.Version.Value) > 0 {
		return fmt.Errorf("a version whose value was dropped has a value of %d bytes, want none", len(v.Version.Value))
	}
	if v.Version.Type != coord.TypeString && !v.Version.Stripped {
		return collection.Validate(v.Version.Type, v.Version.Value, 0) // A restore ignores the current limit on a collection's members.
	}
	return nil
}
