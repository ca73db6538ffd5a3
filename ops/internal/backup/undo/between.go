package undo

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
)

// longestBackup bounds the time between the start of a minute or hourly backup, which its name shows, and its moment.
const longestBackup = time.Hour

// needsBetween reports whether the backups between the first and the second can change a decision.
func (u *job) needsBetween() bool { return u.log != nil || (u.keys != nil && len(u.keys.versions) > 0) }

// between returns the backups after from and before to, oldest first, or none if the undo does not need them.
func (u *job) between(entries []*archive.Entry, from, to *archive.Entry) (between []*archive.Entry) {
	if !u.needsBetween() {
		return nil
	}
	for _, e := range archive.ByTime(entries) {
		ofCluster := e.Cluster == to.Cluster || e.Cluster == "" // An unreadable manifest names no cluster.
		ofTenants := e.Only == "" || u.tenants[e.Only] != nil
		if ofCluster && ofTenants && e.Time.After(from.Time) && e.Time.Before(to.Time) {
			between = append(between, e)
		}
	}
	return between
}

// loadBetween adds to an index the frequent backups of the period.
func (u *job) loadBetween(ctx context.Context, x *archive.Index) error {
	if !u.needsBetween() {
		return nil
	}
	return x.LoadIf(ctx, func(l archive.Label) bool {
		return l.Began.After(u.report.From.Add(-longestBackup)) && l.Began.Before(u.report.To.Add(time.Minute))
	})
}

// skipBetween decides whether the undo can go on without a backup in between.
func (u *job) skipBetween(ctx context.Context, e *archive.Entry, problem error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	// The backup may hold the only trace of a write that no line names.
	problem = fmt.Errorf("the backup of %s, in between, cannot be read: %w", e.When(), problem)
	if u.log == nil {
		return problem
	}
	return u.noteHoles(problem.Error())
}

// inspection passes the versions in one backup in between to the log and to the keys. Each version in the file is one
// that the backup holds, and what the file omits is in an earlier one. So no chain has to be merged.
type inspection struct {
	job    *job
	number int32 // number counts the backups in between from 1, oldest first.

	recordsAudit bool
	tenant       string
	err          error // err is the first failure of visit.
}

func (n *inspection) visit(block *format.Block) {
	if block.Kind == format.KindTenant {
		n.tenant = block.Tenant.ID
	}
	switch t := n.job.tenants[n.tenant]; {
	case block.Kind == format.KindContents:
		n.recordsAudit = recordsAudit(block.Contents)
	case t == nil:
	case block.Kind == format.KindTenant:
		t.keyspaces = slices.Compact(append(t.keyspaces, cmp.Or(block.Tenant.Keyspace, n.tenant)))
		if n.recordsAudit {
			t.audits = slices.Compact(append(t.audits, block.Tenant.Audit))
		}
	case block.Kind == format.KindVersions:
		for _, v := range block.Versions.Versions {
			if n.err == nil && !coord.IsBackedUpRecord(v.Key) {
				n.err = n.see(v)
			}
		}
	}
}

func (n *inspection) see(v *format.Version) error {
	head, _, err := headcodec.DecodeHead(v.Head, nil)
	if err != nil {
		return err
	}
	version := head.Change()
	if version == (coord.ChangeID{}) {
		return nil // The key has only carried a lock.
	}

	if n.job.keys != nil {
		n.job.keys.see(v.Key, version)
	}
	if n.job.log == nil {
		return nil
	}
	return n.job.log.see(n.number, n.tenant, v, version)
}

// reread inspects a backup that is verified already.
func (n *inspection) reread(ctx context.Context, b *source.File) error {
	blocks, err := b.Reopen()
	if err != nil {
		return err
	}
	for n.err == nil && ctx.Err() == nil {
		block, err := blocks.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%s: %w", b.Path, err)
		}
		n.visit(block)
	}
	return cmp.Or(n.err, ctx.Err())
}
