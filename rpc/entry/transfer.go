package entry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/pagetoken"
)

// A coordinator executes this many imports and exports at once. Other imports
// wait, and other exports are rejected.
const (
	maxImports = 4
	maxExports = 4
)

// exportBytes is the size limit of one part of an export. A single version may be
// larger.
const exportBytes = 1 << 20

// transfers limits imports and exports. Each channel has a token for each
// transfer in progress.
type transfers struct {
	imports chan struct{}
	exports chan struct{}
}

func (t *transfers) open() {
	t.imports = make(chan struct{}, maxImports)
	t.exports = make(chan struct{}, maxExports)
}

// BeginBackup returns the encoded mark for the next backup. If previous is an earlier mark,
// start says whether an export since then would contain everything that has changed.
func (g *Gate) BeginBackup(ctx context.Context, previous []byte) (mark []byte, start coord.BackupStart, err error) {
	earlier, err := decodeMark(previous)
	if err != nil {
		return nil, start, err
	}
	if start, err = g.engine().BeginBackup(ctx, earlier); err != nil {
		return nil, start, err
	}
	mark, err = encodeMark(&start.Mark)
	return mark, start, err
}

// RecordBackup records a verified backup of a cluster, which began age ago.
func (g *Gate) RecordBackup(ctx context.Context, cluster string, age time.Duration) error {
	if err := check.Text("cluster_id", cluster, 1, coord.MaxIDBytes); err != nil {
		return err
	}
	return g.engine().RecordBackup(ctx, cluster, age)
}

// ExportRequest is a coord.ExportRequest as a client sends it.
type ExportRequest struct {
	Tenant            string
	Token             string // continues an export; it names the keyspace, too
	Since             []byte // the mark of a backup; empty: all versions
	Cluster, Keyspace string // empty: any
	AcceptLoss        bool
}

// Export passes the versions of a tenant to send, together with the token to continue after
// them, which is empty at the end, and with coord.ExportPage.Missing.
func (g *Gate) Export(ctx context.Context, r ExportRequest, send func(part []coord.KeyVersion, next string, missing []string) error) error {
	if err := check.Tenant(r.Tenant); err != nil {
		return err
	}
	if err := check.Text("cluster_id", r.Cluster, 0, coord.MaxIDBytes); err != nil {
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
	case g.transfers.exports <- struct{}{}:
	default:
		return fmt.Errorf("%w: %d exports are in progress", coord.ErrOverloaded, maxExports)
	}
	defer func() { <-g.transfers.exports }()
	req := coord.ExportRequest{Tenant: r.Tenant, Keyspace: cmp.Or(keyspace, r.Keyspace), After: after, Since: mark, Cluster: r.Cluster, AcceptLoss: r.AcceptLoss}
	return g.engine().Export(ctx, req, func(page coord.ExportPage) error {
		if err := g.Closed(); err != nil {
			return err
		}
		return sendParts(r.Tenant, &page, func(part []coord.KeyVersion, next string) error { return send(part, next, page.Missing) })
	})
}

// sendParts splits a page into parts within the limits.
func sendParts(tenant string, page *coord.ExportPage, send func([]coord.KeyVersion, string) error) error {
	from, size := 0, 0
	for i := range page.Versions {
		v := &page.Versions[i]
		bytes := len(v.Key) + len(v.Version.Value)
		if i > from && (size+bytes > exportBytes || i-from == MaxBatchItems) {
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

// Import writes versions to a quorum of their replicas. A replica keeps the
// version that it has if that one is greater.
func (g *Gate) Import(ctx context.Context, tenant string, versions []coord.KeyVersion) (coord.ImportResult, error) {
	end, err := g.beginImport(ctx, tenant, versions)
	if err != nil {
		return coord.ImportResult{}, err
	}
	defer end()
	stores, now := 0, time.Now()
	for i := range versions {
		if v := &versions[i]; v.Version.Live(now) {
			stores += len(v.Key) + len(v.Version.Value)
		}
	}
	g.limiter.Refresh(tenant)
	if err := g.limiter.Store(tenant, stores); err != nil {
		return coord.ImportResult{}, err
	}
	return g.engine().Import(ctx, tenant, versions)
}

// beginImport checks an import and waits until it may begin. The caller calls end.
func (g *Gate) beginImport(ctx context.Context, tenant string, versions []coord.KeyVersion) (end func(), err error) {
	if err := check.Tenant(tenant); err != nil {
		return nil, err
	}
	for i := range versions {
		if err := checkVersion(&versions[i], g.opts.MaxValue); err != nil {
			return nil, fmt.Errorf("%w: versions[%d]: %w", coord.ErrInvalidRequest, i, err)
		}
	}
	select {
	case g.transfers.imports <- struct{}{}:
		return func() { <-g.transfers.imports }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %d imports are in progress", coord.ErrOverloaded, maxImports)
	}
}

func checkVersion(v *coord.KeyVersion, maxValue int) error {
	if err := check.Key(v.Key, true); err != nil {
		return err
	}
	if err := check.Value(v.Version.Value, maxValue); err != nil {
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
		return collection.Validate(v.Version.Type, v.Version.Value, 0) // a restore keeps what an earlier limit permitted
	}
	return nil
}

// Repair compares the replicas of the keys with tokens from first to last, and
// repairs what differs. An empty tenant stands for all tenants, and two tokens of
// 0 for all keys. A repair in progress ends when the gate begins to drain.
func (g *Gate) Repair(ctx context.Context, tenant string, first, last uint64, progress func(coord.RepairProgress)) error {
	if tenant != "" {
		if err := check.Tenant(tenant); err != nil {
			return err
		}
	}
	span := ring.Span{First: ring.Token(first), Last: ring.Token(last)}
	if first == 0 && last == 0 {
		span = ring.Everything()
	}
	if span.First > span.Last {
		return fmt.Errorf("%w: first_token is greater than last_token", coord.ErrInvalidRequest)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(g.traffic.serving, func() { cancel(coord.ErrShuttingDown) })()
	err := g.engine().Repair(ctx, coord.RepairRequest{Tenant: tenant, Span: span}, progress)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, coord.ErrShuttingDown) {
		return cause
	}
	return err
}
