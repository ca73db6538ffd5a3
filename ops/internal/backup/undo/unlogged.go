package undo

import (
	"context"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// recordsAudit reports whether a backup says of its tenants whether their log of writes is on. That setting and the
// index came with the same cluster version.
func recordsAudit(c *format.Contents) bool { return c.Indexed }

// findUnlogged lists the selected tenants whose log of writes is off now.
func (u *job) findUnlogged(ctx context.Context) error {
	if id := u.opts.Tenant; id != "" {
		// An error is left to checkTenant, which has better advice.
		live, err := remote.Call(ctx, u.conn, u.conn.GetTenant, &pb.GetTenantRequest{TenantId: id})
		if err == nil && !live.GetAudit() {
			u.report.Unlogged = []string{id}
		}
		return nil
	}

	tenants, err := u.conn.Tenants(ctx, false)
	for _, t := range tenants {
		if !t.GetAudit() {
			u.report.Unlogged = append(u.report.Unlogged, t.GetTenantId())
		}
	}
	return err
}

// findFormerlyUnlogged adds the tenants whose log of writes was off at the moment of a stored backup. Somebody may
// have switched it on after the mistake. The manifests tell that also of the tenants whose parts are not read.
func (u *job) findFormerlyUnlogged(ctx context.Context, store objectstore.Store, e *archive.Entry) {
	if u.opts.Tenant != "" || e.IndexSHA256() == "" {
		return
	}
	var saved map[string]*format.Tenant
	m, err := archive.ReadManifest(ctx, store, e.Name)
	if err == nil {
		saved, err = archive.TenantsOf(ctx, store, m)
	}
	if err != nil {
		u.reporter.Printf("warning: cannot tell whose log of writes was off at %s: %v", e.When(), err)
	}
	u.noteUnlogged(saved)
}

// noteUnlogged adds those of a backup's tenants whose log of writes is off.
func (u *job) noteUnlogged(saved map[string]*format.Tenant) {
	for id, t := range saved {
		if !t.Audit {
			u.report.Unlogged = append(u.report.Unlogged, id)
		}
	}
	slices.Sort(u.report.Unlogged)
	u.report.Unlogged = slices.Compact(u.report.Unlogged)
}

// checkAudit treats it as a hole if a tenant's log of writes was switched on in the period. A good write from before
// then has no line, and its key would return to an older version.
func (u *job) checkAudit(t *tenant, from, to *source.File) error {
	auditIn := func(b *source.File) []bool {
		if !b.Has(t.Tenant) || !recordsAudit(b.Contents) {
			return nil
		}
		return []bool{b.Settings[t.Tenant].Audit}
	}
	audits := slices.Concat(auditIn(from), t.audits, auditIn(to))
	off := slices.Index(audits, false)
	if u.log == nil || off < 0 || !slices.Contains(audits[off:], true) {
		return nil
	}
	return u.noteHoles(fmt.Sprintf("the backups show the log of writes of tenant %q as on only in a part of the "+
		"period; a later -from may help", t.Tenant))
}
