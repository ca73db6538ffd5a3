package undo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/merge"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/backup/restore"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// readBackups chooses and verifies the backups, and stores the differences of all tenants.
func (u *job) readBackups(ctx context.Context, paths []string) (err error) {
	defer func() {
		u.log.close()
		u.log = nil // The histories can be large.
	}()
	a := &source.Opener{Stdin: u.opts.Stdin}
	defer a.Close()
	if u.opts.Tenant != "" {
		a.Tenants = []string{u.opts.Tenant}
	}
	if err := a.ReadIdentities(u.opts.IdentityFiles); err != nil {
		return err
	}
	if err := u.readKeys(ctx); err != nil {
		return err
	}
	if len(paths) == 1 && objectstore.IsLocation(paths[0]) {
		err = u.openStore(ctx, a, paths[0])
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
	for _, chain := range [][]*source.File{u.from, u.to} {
		if last := chain[len(chain)-1]; u.log != nil && recordsAudit(last.Contents) {
			u.noteUnlogged(last.Settings)
		}
	}

	// All tenants are checked first, and written last, so that no download waits for the cluster.
	for _, id := range u.tenantIDs() {
		if t := u.tenants[id]; t.Err == nil {
			t.Err = u.checkTenant(ctx, t, paths)
		}
	}
	if err := u.listIndexes(ctx); err != nil {
		return err
	}
	var cursors merge.Cursors
	for _, id := range u.tenantIDs() {
		if t := u.tenants[id]; t.Err == nil {
			t.Err = u.compare(ctx, t, &cursors)
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return u.checkExplained()
}

// selectTenants finds the tenants to undo, once the two moments are known.
func (u *job) selectTenants(ctx context.Context) error {
	ids := []string{u.opts.Tenant}
	if u.opts.Subject != "" {
		if err := u.findUnlogged(ctx); err != nil {
			return err
		}
		if err := u.readLogs(ctx); err != nil {
			return err
		}
		ids = slices.Collect(maps.Keys(u.log.histories))
	}

	u.tenants = map[string]*tenant{}
	for _, id := range ids {
		u.tenants[id] = &tenant{Result: Result{Tenant: id}}
	}
	return nil
}

// openStore finds the two chains in a directory or a bucket. It prefers the backups of the live cluster.
func (u *job) openStore(ctx context.Context, a *source.Opener, location string) (err error) {
	if a.Store, err = objectstore.Open(ctx, location, u.opts.Timeout); err != nil {
		return err
	}
	x, err := archive.ListAround(ctx, a.Store, cmp.Or(u.opts.Start, u.opts.From), u.opts.From, u.opts.To)
	if err != nil {
		return err
	}
	cluster := u.opts.Cluster
	if cluster == "" && slices.ContainsFunc(x.Entries, func(e *archive.Entry) bool { return e.Cluster == u.cluster }) {
		cluster = u.cluster
	}
	from, to, err := u.choose(slices.DeleteFunc(slices.Clone(x.Entries), func(e *archive.Entry) bool {
		return e.Readable() && cluster != "" && e.Cluster != cluster
	}))
	if err != nil {
		return fmt.Errorf("%s: %w; see: %s", location, err, coord.Command("backup list", location))
	}

	u.findFormerlyUnlogged(ctx, a.Store, from)
	u.findFormerlyUnlogged(ctx, a.Store, to)
	if err := u.selectTenants(ctx); err != nil {
		return err
	}
	if err := u.loadBetween(ctx, x); err != nil {
		return err
	}
	err = u.readStored(ctx, a, from, to, u.between(x.Entries, from, to))
	if _, damaged := errors.AsType[*format.PartError](err); damaged && len(u.tenants) > 1 {
		return fmt.Errorf("%w; with -tenant, only that tenant's parts must be intact", err)
	}
	return err
}

// readStored verifies the two chains, and inspects the backups in between. It reads each backup once.
func (u *job) readStored(
	ctx context.Context, a *source.Opener, from, to *archive.Entry, between []*archive.Entry,
) (err error) {
	a.Tenants = u.tenantIDs()
	a.Manifests = map[string]*archive.Manifest{}
	chains := slices.Concat(from.Lineage(), to.Lineage())
	verify := func(e *archive.Entry, each func(*format.Block)) (*source.File, error) {
		if !e.Readable() {
			return nil, errors.New(e.Problem)
		}
		path := a.Store.Path(e.DataObject())
		a.Manifests[path] = &e.Manifest
		dispensable := u.opts.AcceptHoles && !slices.Contains(chains, e)
		for {
			b, err := u.verify(ctx, a, []string{path}, 0, each)
			if err == nil || dispensable || !u.dropDamaged(a, err) {
				return b, err
			}
		}
	}

	files := map[*archive.Entry]*source.File{}
	for i, e := range between {
		n := &inspection{job: u, number: int32(i + 1)}
		b, err := verify(e, n.visit)
		if slices.Contains(chains, e) {
			files[e] = b
		} else if err != nil {
			err = u.skipBetween(ctx, e, err)
		}
		if err = cmp.Or(err, n.err); err != nil {
			return err
		}
	}

	for _, e := range chains {
		if files[e] != nil {
			continue
		}
		if files[e], err = verify(e, nil); err != nil {
			return err
		}
	}
	u.from = filesOf(from, files)
	u.to = filesOf(to, files)
	return nil
}

// maxDamaged limits the tenants that dropDamaged gives up, because a backup is read again after each.
const maxDamaged = 16

// dropDamaged fails the tenant in whose part of a backup err has occurred, and stops reading that tenant. It reports
// whether the others can go on.
func (u *job) dropDamaged(a *source.Opener, err error) bool {
	part, ofTenant := errors.AsType[*format.PartError](err)
	if !ofTenant || !slices.Contains(a.Tenants, part.Tenant) { // Without ranges, all parts are read in any case.
		return false
	}
	if len(a.Tenants) == 1 || len(u.tenants)-len(a.Tenants) == maxDamaged {
		return false
	}
	u.tenants[part.Tenant].Err = err
	a.Tenants = slices.DeleteFunc(a.Tenants, func(id string) bool { return id == part.Tenant })
	return true
}

// openFiles finds the two chains among single files.
func (u *job) openFiles(ctx context.Context, a *source.Opener, paths []string) error {
	var entries []*archive.Entry
	files := map[*archive.Entry]*source.File{}
	byID := map[string]*archive.Entry{}
	for i := range paths {
		b, err := u.verify(ctx, a, paths, i, nil)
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
	if err := u.selectTenants(ctx); err != nil {
		return err
	}
	for i, e := range u.between(entries, from, to) {
		n := &inspection{job: u, number: int32(i + 1)}
		if err := n.reread(ctx, files[e]); err != nil {
			return err
		}
	}
	return nil
}

func filesOf(last *archive.Entry, files map[*archive.Entry]*source.File) (chain []*source.File) {
	for _, e := range last.Lineage() {
		chain = append(chain, files[e])
	}
	return chain
}

// verify reads the selected tenants' parts of the backup paths[i].
func (u *job) verify(
	ctx context.Context, a *source.Opener, paths []string, i int, each func(*format.Block),
) (*source.File, error) {
	piped := slices.Clone(paths)
	piped[i] = "-"
	return a.Verify(ctx, u.reporter, paths[i], u.opts.CommandLine(piped), each)
}

// choose returns the two backups, and records their moments. An unusable backup is an error, because its neighbour
// would widen the period, and so revert more good writes.
func (u *job) choose(entries []*archive.Entry) (from, to *archive.Entry, err error) {
	entries = archive.ByTime(entries)
	entries = slices.DeleteFunc(entries, func(e *archive.Entry) bool { return e.Only != "" && e.Only != u.opts.Tenant })
	for _, e := range entries {
		// A backup from later in the second of -from may hold the first bad writes. With the log, an earlier backup
		// takes back no more good ones.
		mayBeLate := u.opts.Subject != "" && !u.opts.Start.IsZero() && e.Time.After(u.opts.Start)
		if !e.Time.After(u.opts.From) && (from == nil || !mayBeLate) {
			from = e
		}
		if to == nil && !e.Time.Before(u.opts.To) {
			to = e
		}
	}

	switch {
	case len(entries) == 0 && u.opts.Tenant == "":
		return nil, nil, errors.New("there are no backups of all tenants; those of one tenant need -tenant")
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
	// Two clusters can have tenants with the same id and keyspace, as staging and production often do.
	if to.Cluster != cmp.Or(u.opts.Cluster, u.cluster) {
		return nil, nil, fmt.Errorf("the backups are of cluster %s, and this is cluster %s; "+
			"to use them here, give -cluster %[1]s", to.Cluster, u.cluster)
	}

	u.setPeriod(from.Time, to.Time)
	return from, to, nil
}

// setPeriod records the moments of the two backups, and the period of the writes to undo between them.
func (u *job) setPeriod(from, to time.Time) {
	r := &u.report
	r.From = from
	r.To = to
	r.Start = from
	r.End = to
	if u.opts.Start.After(from) {
		r.Start = u.opts.Start
	}
	if !u.opts.End.IsZero() && u.opts.End.Before(to) {
		r.End = u.opts.End
	}
}

// checkTenant fails unless both backups hold the live tenant, and not a former one with its id.
func (u *job) checkTenant(ctx context.Context, t *tenant, paths []string) error {
	id := t.Tenant
	from := u.from[len(u.from)-1]
	to := u.to[len(u.to)-1]
	first := from.Settings[id]
	switch {
	case from.Has(id):
	// The time of the creation tells a new tenant from one that the first backup has failed to read.
	case u.log != nil && first == nil && to.Has(id) && to.Settings[id].CreatedAt >= u.report.From.Unix():
		first = to.Settings[id]
		t.created = time.Unix(first.CreatedAt, 0)
	default:
		return fmt.Errorf("the backup of %s lacks tenant %q; if the tenant is newer, give a later -from",
			archive.FormatMoment(u.report.From), id)
	}
	t.keyspace = cmp.Or(first.Keyspace, id)

	live, err := remote.Call(ctx, u.conn, u.conn.GetTenant, &pb.GetTenantRequest{TenantId: id})
	switch second := to.Settings[id]; {
	case status.Code(err) == codes.NotFound:
		return fmt.Errorf("%w; %s", err, u.suggestRestore(id, paths))
	case err != nil:
		return err
	case live.GetKeyspace() != t.keyspace, to.Has(id) && cmp.Or(second.Keyspace, id) != t.keyspace:
		return fmt.Errorf("tenant %q was deleted and created again; %s", id, u.suggestRestore(id, paths))
	case slices.ContainsFunc(t.keyspaces, func(k string) bool { return k != t.keyspace }):
		return fmt.Errorf("a former tenant had the id %q in the period; give a later -from", id)
	case !to.Has(id):
		return fmt.Errorf("the backup of %s lacks tenant %q", archive.FormatMoment(u.report.To), id)
	case first.PartitionBy != second.PartitionBy:
		return errors.New("the two backups disagree about the tenant's partition rule")
	}
	t.closed = live.GetClosed()
	t.begun = live.GetBegunUndo() == u.id()
	t.halfUndone = live.GetClosedForUndo() != ""
	t.interrupted = live.GetClosedForUndo() == u.id()
	return u.checkAudit(t, from, to)
}

// suggestRestore says how to get the keys of the first backup without an undo.
func (u *job) suggestRestore(id string, paths []string) string {
	o := restore.Options{
		Tenant: id, Into: "NEW", IdentityFiles: u.opts.IdentityFiles, Cluster: u.opts.Cluster,
	}
	if objectstore.IsLocation(paths[0]) {
		o.At = u.report.From
	} else {
		paths = nil
		for _, b := range u.from {
			paths = append(paths, b.Path)
		}
	}
	return "restore -into brings back its former keys: " + o.CommandLine(paths)
}
