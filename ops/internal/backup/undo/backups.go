package undo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/backup/restore"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// readBackups chooses and verifies the two backups, and stores their differences.
func (u *job) readBackups(ctx context.Context, paths []string, cluster *pb.BeginBackupResponse) (err error) {
	a := &source.Opener{Stdin: u.opts.Stdin, Tenants: []string{u.opts.Tenant}}
	defer a.Close()
	if err := a.ReadIdentities(u.opts.IdentityFiles); err != nil {
		return err
	}
	if len(paths) == 1 && objectstore.IsLocation(paths[0]) {
		err = u.openStore(ctx, a, paths[0], cluster.GetClusterId())
	} else {
		err = u.openFiles(ctx, a, paths)
	}
	if err != nil {
		return err
	}

	if err := cmp.Or(source.CheckChain(u.from), source.CheckChain(u.to)); err != nil {
		return err
	}
	source.Inherit(u.from)
	source.Inherit(u.to)
	if err := u.checkTenant(ctx, paths); err != nil {
		return err
	}
	if of := u.to[0].Contents.Cluster; of != cluster.GetClusterId() {
		u.reporter.Printf("warning: the backups are of cluster %s, but this is cluster %s", of, cluster.GetClusterId())
	}
	return u.compare(ctx, time.UnixMilli(cluster.GetMomentMs()))
}

// openStore finds the two chains in a directory or a bucket. It prefers the backups of the live cluster.
func (u *job) openStore(ctx context.Context, a *source.Opener, location, live string) (err error) {
	if a.Store, err = objectstore.Open(ctx, location, u.opts.Timeout); err != nil {
		return err
	}
	x, err := archive.ListAround(ctx, a.Store, u.opts.From, u.opts.To)
	if err != nil {
		return err
	}
	entries := x.Entries
	cluster := u.opts.Cluster
	if cluster == "" && slices.ContainsFunc(entries, func(e *archive.Entry) bool { return e.Cluster == live }) {
		cluster = live
	}
	entries = slices.DeleteFunc(entries, func(e *archive.Entry) bool {
		return e.Readable() && cluster != "" && e.Cluster != cluster
	})
	from, to, err := u.choose(entries)
	if err != nil {
		return fmt.Errorf("%s: %w; see: %s", location, err, human.ShellLine("coordinator", "backup", "list", location))
	}
	if err := u.readKeys(ctx); err != nil {
		return err
	}

	a.Manifests = map[string]*archive.Manifest{}
	files := map[*archive.Entry]*source.File{}
	for _, e := range slices.Concat(from.Lineage(), to.Lineage()) {
		if files[e] != nil {
			continue
		}
		path := a.Store.Path(e.DataObject())
		a.Manifests[path] = &e.Manifest
		if files[e], err = u.verify(ctx, a, []string{path}, 0); err != nil {
			return err
		}
	}
	u.from = filesOf(from, files)
	u.to = filesOf(to, files)
	return nil
}

// openFiles finds the two chains among single files.
func (u *job) openFiles(ctx context.Context, a *source.Opener, paths []string) error {
	var entries []*archive.Entry
	files := map[*archive.Entry]*source.File{}
	byID := map[string]*archive.Entry{}
	for i := range paths {
		b, err := u.verify(ctx, a, paths, i)
		if err != nil {
			return err
		}
		c := b.Contents
		e := &archive.Entry{Manifest: archive.Manifest{
			Time: time.UnixMilli(cmp.Or(c.Moment, c.CreatedAt*1000)), OneMoment: c.Moment != 0,
			Cluster: c.Cluster, Only: c.Only,
		}}
		entries = append(entries, e)
		files[e] = b
		byID[c.ID] = e
	}
	for _, e := range entries {
		// Forged files could continue each other in a circle.
		if p := files[e].Contents.Previous; p != nil && !slices.Contains(byID[p.ID].Lineage(), e) {
			e.Parent = byID[p.ID]
		}
	}

	from, to, err := u.choose(entries)
	if err != nil {
		return err
	}
	u.from = filesOf(from, files)
	u.to = filesOf(to, files)
	return u.readKeys(ctx)
}

func filesOf(last *archive.Entry, files map[*archive.Entry]*source.File) (chain []*source.File) {
	for _, e := range last.Lineage() {
		chain = append(chain, files[e])
	}
	return chain
}

// verify reads the tenant's part of the backup paths[i].
func (u *job) verify(ctx context.Context, a *source.Opener, paths []string, i int) (*source.File, error) {
	piped := slices.Clone(paths)
	piped[i] = "-"
	return a.Verify(ctx, u.reporter, paths[i], u.opts.CommandLine(piped), nil)
}

// choose returns the two backups, and records their moments. An unusable backup is an error, because its neighbour
// would widen the period, and so revert more good writes.
func (u *job) choose(entries []*archive.Entry) (from, to *archive.Entry, err error) {
	entries = slices.DeleteFunc(entries, func(e *archive.Entry) bool { return e.Only != "" && e.Only != u.opts.Tenant })
	slices.SortStableFunc(entries, func(a, b *archive.Entry) int { return a.Time.Compare(b.Time) })
	for _, e := range entries {
		if !e.Time.After(u.opts.From) {
			from = e
		}
		if to == nil && !e.Time.Before(u.opts.To) {
			to = e
		}
	}

	switch {
	case len(entries) == 0:
		return nil, nil, fmt.Errorf("there are no backups of tenant %q", u.opts.Tenant)
	case from == nil:
		return nil, nil, fmt.Errorf("no backup is as old as -from: the first is of %s",
			archive.FormatMoment(entries[0].Time))
	case to == nil:
		return nil, nil, fmt.Errorf("no backup is as new as -to: the last is of %s; make a backup now, and try again",
			archive.FormatMoment(entries[len(entries)-1].Time))
	case !from.Time.Before(to.Time) || slices.Contains(from.Lineage(), to):
		return nil, nil, fmt.Errorf("-from selects the backup of %s and -to that of %s, want a later one",
			archive.FormatMoment(from.Time), archive.FormatMoment(to.Time))
	}
	for _, e := range []*archive.Entry{from, to} {
		if e.Problem != "" {
			return nil, nil, fmt.Errorf("the backup of %s cannot be used: %s", e.When(), e.Problem)
		}
		if !e.OneMoment {
			return nil, nil, fmt.Errorf("the backup of %s is not of one moment, which an undo needs", e.When())
		}
	}
	if from.Cluster != to.Cluster {
		return nil, nil, fmt.Errorf("the backups are of two clusters, %s and %s", from.Cluster, to.Cluster)
	}

	u.result.From = from.Time
	u.result.To = to.Time
	return from, to, nil
}

// checkTenant fails unless both backups hold the live tenant, and not a former one with its id.
func (u *job) checkTenant(ctx context.Context, paths []string) error {
	id := u.opts.Tenant
	from := u.from[len(u.from)-1]
	to := u.to[len(u.to)-1]
	if !from.Has(id) {
		return fmt.Errorf("the backup of %s lacks tenant %q", archive.FormatMoment(u.result.From), id)
	}
	first := from.Settings[id]
	u.keyspace = cmp.Or(first.Keyspace, id)

	live, err := remote.Call(ctx, u.conn, u.conn.GetTenant, &pb.GetTenantRequest{TenantId: id})
	switch second := to.Settings[id]; {
	case status.Code(err) == codes.NotFound:
		return fmt.Errorf("%w; %s", err, u.suggestRestore(paths))
	case err != nil:
		return err
	case live.GetKeyspace() != u.keyspace, to.Has(id) && cmp.Or(second.Keyspace, id) != u.keyspace:
		return fmt.Errorf("tenant %q was deleted and created again; %s", id, u.suggestRestore(paths))
	case !to.Has(id):
		return fmt.Errorf("the backup of %s lacks tenant %q", archive.FormatMoment(u.result.To), id)
	case first.PartitionBy != second.PartitionBy:
		return errors.New("the two backups disagree about the tenant's partition rule")
	}
	return nil
}

// suggestRestore says how to get the keys of the first backup without an undo.
func (u *job) suggestRestore(paths []string) string {
	o := restore.Options{
		Tenant: u.opts.Tenant, Into: "NEW", Create: true, IdentityFiles: u.opts.IdentityFiles, Cluster: u.opts.Cluster,
	}
	if objectstore.IsLocation(paths[0]) {
		o.At = u.result.From
	} else {
		paths = nil
		for _, b := range u.from {
			paths = append(paths, b.Path)
		}
	}
	return "restore -into brings back its former keys: " + o.CommandLine(paths)
}
