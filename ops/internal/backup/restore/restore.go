package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/merge"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ring"
)

// importsAtOnce is the number of ImportVersions requests that a restore has in flight.
const importsAtOnce = 4

// Options select what is restored, and how.
type Options struct {
	Tenant   string   // Tenant selects one tenant. An empty Tenant selects all tenants.
	Into     string   // Into, together with Tenant, is the id under which the tenant is restored.
	Prefixes []string // Prefixes select keys. Without prefixes, all keys are restored.
	// Merge permits mixing two moments: it writes into the tenant that was backed up, or that has had the backup, and
	// with Into into any tenant. It creates no tenant.
	Merge bool
	Stdin io.Reader // Stdin is read for the path "-".
	Since string    // The field Since names a backup that was restored already, so that only later changes are sent.

	IdentityFiles []string // IdentityFiles hold the secret keys for encrypted backups.
	// At and Cluster choose among the backups in a directory or bucket (see objectstore.IsLocation).
	At      time.Time     // The last backup whose Manifest.Time is not later is chosen; zero chooses the newest.
	Cluster string        // Cluster selects by cluster id. An empty Cluster accepts any cluster.
	Timeout time.Duration // Timeout is how long an S3 request may transfer no byte; see objectstore.Open.

	check bool // check is set by Check, which verifies without restoring.
}

// CommandLine returns the equivalent shell command, for advice in messages.
func (o *Options) CommandLine(paths []string) string {
	words := []string{"coordinator", "restore"}
	add := func(set bool, flag ...string) {
		if set {
			words = append(words, flag...)
		}
	}
	add(o.Merge, "-merge")
	add(o.check, "-check")
	add(o.Tenant != "", "-tenant", o.Tenant)
	add(o.Into != "", "-into", o.Into)
	add(o.Since != "", "-since", o.Since)
	for _, file := range o.IdentityFiles {
		words = append(words, "-identity", file)
	}
	add(!o.At.IsZero(), "-at", o.At.Format(time.RFC3339Nano))
	add(o.Cluster != "", "-cluster", o.Cluster)
	for _, prefix := range o.Prefixes {
		words = append(words, "-prefix", prefix)
	}
	return human.ShellLine(words...) + " " + coord.ShellArguments(paths...)
}

// job is a restore in progress.
type job struct {
	progress.Tally
	source.Opener
	opts  Options
	paths []string
	// index is nil unless the backups are in a store. The options have then chosen the backup in located.
	index    *archive.Index
	located  *archive.Entry
	location string
	conn     *remote.Conn
	reporter progress.Reporter
	files    []*source.File // files is sorted oldest first.
	findings map[*source.File]findings
	catchUp  *catchUp // catchUp is nil without Options.Since.
	// versions is how many versions will be restored, or an upper bound if there are several files.
	versions    int64
	now         time.Time // now is when the restore has begun, by the cluster's clock.
	sameCluster bool      // sameCluster is set if the backup is of the cluster that it is restored to.

	comparing sync.Mutex // comparing keeps tenants that finish together from using the Opener at once.

	mu     sync.Mutex
	result Result // While versions are imported, mu guards result.
}

func (r *job) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return fmt.Sprintf("of %s versions %s; %d already existed or were newer", r.most(), &r.Tally, r.result.Kept)
}

// most formats the number of versions to restore, with "at most" if there are several files.
func (r *job) most() string {
	if len(r.files) > 1 || r.catchUp != nil { // A key is counted for each file that has it, but restored once.
		return fmt.Sprintf("at most %d", r.versions)
	}
	return fmt.Sprint(r.versions)
}

// last returns the newest file, which determines the tenants to restore.
func (r *job) last() *source.File { return r.files[len(r.files)-1] }

// Result is the result of a restore.
type Result struct {
	File     string `json:"file"`
	Tenants  int    `json:"tenants"`
	Versions int64  `json:"versions"`
	Written  int64  `json:"written"`
	// Kept counts keys that the cluster had in the backup's version or a newer one.
	Kept int64 `json:"kept"`
	// Newer counts the keys not restored because the cluster has a newer version.
	Newer int64 `json:"newer"`
	Bytes int64 `json:"bytes"`

	// Missing lists the tenants that were not restored completely. The reporter has received the reasons.
	Missing []string `json:"missing_tenants,omitempty"`
	// Created and Skipped list the tenants that were created, and those that were left out because they are deleted,
	// or have had the backup already. The reporter has received a line for each.
	Created []string `json:"created_tenants,omitempty"`
	Skipped []string `json:"skipped_tenants,omitempty"`
	// CreatedIndexes lists the indexes that a whole restore has declared, and MissingIndexes those that another restore
	// leaves to the user. The reporter has received a line for each.
	CreatedIndexes []coord.Index `json:"created_indexes,omitempty"`
	MissingIndexes []coord.Index `json:"missing_indexes,omitempty"`
	// UniqueIndexes has those that a whole restore has declared unique. Duplicates has the first of each restored
	// tenant, which is then among the Missing. The reporter has received a line for each.
	UniqueIndexes []*remote.UniqueCheck `json:"unique_indexes,omitempty"`
	Duplicates    []remote.Duplicate    `json:"duplicates,omitempty"`
	// Closed lists the tenants that stay closed. The reporter has received the reasons.
	Closed []string `json:"closed_tenants,omitempty"`
	// Revocations counts the backup's revocations that the cluster lacked.
	Revocations int64 `json:"revocations,omitempty"`

	DataLoss bool `json:"data_loss,omitempty"` // DataLoss is set if the backup was read without a quorum.

}

// Check verifies backup files without a coordinator. Several files must be a full backup and its incremental
// backups, in order. At most one path may be "-".
func Check(
	ctx context.Context, paths []string, opts Options, reporter progress.Reporter,
) ([]CheckResult, error) {
	opts.check = true
	r := &job{opts: opts, paths: paths, reporter: reporter}
	defer r.Close()
	if err := r.readAll(ctx); err != nil {
		return nil, err
	}
	for _, m := range r.Manifests { // A listing reads only the beginning of a large manifest.
		if _, err := archive.ReadManifest(ctx, r.Store, m.Name); err != nil {
			return nil, err
		}
	}
	results := make([]CheckResult, len(r.files))
	for i, b := range r.files {
		for _, id := range b.Contents.Tenants {
			if err := r.findings[b].refused[id]; err != nil {
				return nil, err
			}
		}
		results[i] = checked(b)
	}
	for _, id := range r.last().IDs() {
		if !r.chosen(id) {
			continue
		}
		if err := r.unread(ctx, id); err != nil {
			return nil, err
		}
	}
	return results, nil
}

// Run restores a full backup and the following incremental backups, oldest first.
// All files are verified before anything changes. At most one path may be "-".
// If the only path is a directory or a bucket (see objectstore.IsLocation), the options choose among the backups there.
// The failure of one among several tenants is no error; see Result.Missing.
func Run(
	ctx context.Context, conn *remote.Conn, paths []string, opts Options, reporter progress.Reporter,
) (*Result, error) {
	r := &job{conn: conn, opts: opts, paths: paths, reporter: reporter}
	defer r.Close()
	if err := r.readAll(ctx); err != nil {
		return nil, err
	}
	if err := r.checkSelection(ctx); err != nil {
		return nil, err
	}
	last := r.last()
	r.result = Result{File: last.Path, DataLoss: last.Contents.DataLoss}
	if last.Contents.DataLoss {
		reporter.Printf("warning: %s was %s", last.Path, remote.DataLoss)
	}
	targets, err := r.findTargets(ctx)
	if err != nil {
		return nil, err
	}
	if targets, err = r.admit(ctx, targets); err != nil {
		return nil, err
	}
	if len(targets) == 0 && len(r.result.Missing) > 0 {
		return &r.result, nil // A restore that is refused as a whole must not bring back indexes either.
	}
	if err := r.revoke(ctx, targets); err != nil {
		return nil, fmt.Errorf("no key was restored: apply the backup's revocations: %w", err)
	}
	if r.isWhole() {
		if err := r.declareIndexes(ctx); err != nil {
			return nil, err
		}
	}

	r.Start = time.Now()
	err = r.restoreAll(ctx, targets)
	r.leave(ctx, targets)
	if err != nil {
		return nil, err
	}
	if !r.isWhole() {
		// The keys are restored, so a lack of advice is no failure.
		if err := r.nameMissingIndexes(ctx, targets); err != nil {
			reporter.Printf("warning: indexes of the backup may be missing here: %s", conn.Describe(err))
		}
	}
	r.suggestSince(targets)
	r.result.Versions = r.Records.Load()
	r.result.Bytes = r.Bytes.Load()
	return &r.result, nil
}

// suggestSince prints the flags that continue this restore, unless some tenant would refuse them.
func (r *job) suggestSince(targets []*target) {
	hasOther := func(t *target) bool { return r.isKnownTo(t) && t.live.GetRestore().GetRestored() != r.mark() }
	if r.Store == nil || len(r.result.Missing) > 0 || slices.ContainsFunc(targets, hasOther) {
		return
	}
	var words []string
	for _, prefix := range r.opts.Prefixes {
		words = append(words, "-prefix", prefix)
	}
	words = append(words, "-since", r.last().Path)
	r.reporter.Printf("to add only the changes of a later backup, use: %s", human.ShellLine(words...))
}

// readAll opens and verifies the files.
func (r *job) readAll(ctx context.Context) error {
	r.Stdin = r.opts.Stdin
	if r.opts.Tenant != "" && !r.opts.check { // A check finds damage to any tenant.
		r.Tenants = []string{r.opts.Tenant}
	}
	r.findings = map[*source.File]findings{}
	if err := r.ReadIdentities(r.opts.IdentityFiles); err != nil {
		return err
	}
	if len(r.paths) == 1 && objectstore.IsLocation(r.paths[0]) {
		if err := r.locate(ctx, r.paths[0]); err != nil {
			return err
		}
	}
	if r.opts.Since != "" {
		return r.readSince(ctx)
	}
	for _, path := range r.paths {
		b, err := r.read(ctx, path)
		if err != nil && r.Store != nil && len(r.files) > 0 {
			return archive.WithEarlier(err, r.Manifests[r.last().Path])
		}
		if err != nil {
			return err
		}
		r.files = append(r.files, b)
	}
	if r.opts.check && len(r.files) == 1 && r.Store == nil { // A single file may be checked without its predecessors.
		return nil
	}
	source.Inherit(r.files)
	return source.CheckChain(r.files)
}

// checkSelection fails if the files lack the selected tenant or prefixes.
func (r *job) checkSelection(ctx context.Context) error {
	last := r.last()
	switch id := r.opts.Tenant; {
	case id == "" || last.Has(id):
	case last.Totals[id] == nil:
		return r.suggestTenant(ctx, id, r.lacksTenant(id))
	case last.Totals[id].Gone:
		return r.suggestTenant(ctx, id,
			fmt.Errorf("%s lacks tenant %q, which was deleted during the backup", last.Path, id))
	default:
		return r.unread(ctx, id)
	}
	if r.versions == 0 && len(r.opts.Prefixes) > 0 && r.catchUp == nil {
		contain := "contains"
		if len(r.files) > 1 {
			contain = "contain"
		}
		var names, prefixes []string
		for _, b := range r.files {
			names = append(names, b.Path)
		}
		for _, prefix := range r.opts.Prefixes {
			prefixes = append(prefixes, human.Quote(prefix))
		}
		return fmt.Errorf("%s %s no key that begins with %s",
			human.Enumerate("and", names...), contain, human.Enumerate("or", prefixes...))
	}
	return nil
}

// interrupted adds to an error how many versions were restored before the error.
func (r *job) interrupted(err error) error {
	done := r.Records.Load()
	again := ""
	if done == 0 {
		return err
	}
	if remote.Transient(err) {
		again = "; run it again to continue"
	}
	return fmt.Errorf("%w (%d of %s versions were restored%s)", err, done, r.most(), again)
}

// chosen reports whether to restore a tenant.
func (r *job) chosen(id string) bool {
	return (r.opts.Tenant == "" || r.opts.Tenant == id) && !r.last().Totals[id].Gone
}

// selected returns the versions whose keys begin with one of Options.Prefixes, if any prefix is given. The
// name of an idempotency record does not tell its key, so all records are selected.
func (r *job) selected(versions []*format.Version) []*format.Version {
	if len(r.opts.Prefixes) == 0 {
		return versions
	}
	return slices.DeleteFunc(versions, func(v *format.Version) bool {
		return !isRecord(v) && !slices.ContainsFunc(r.opts.Prefixes, func(prefix string) bool {
			return strings.HasPrefix(v.Key, prefix)
		})
	})
}

func isRecord(v *format.Version) bool { return coord.IsBackedUpRecord(v.Key) }

// versionSource yields a tenant's versions as Chain.Next does.
type versionSource interface {
	Next() ([]*format.Version, error)
}

// tenantOpener returns a tenant's settings, and the versions to send. Callers must ask in id order.
type tenantOpener func(ctx context.Context, id string) (*format.Tenant, versionSource, error)

// reopen prepares to read the verified files again.
func (r *job) reopen() (_ tenantOpener, err error) {
	if r.catchUp != nil {
		return r.openChanges, nil
	}
	files := make([]format.Blocks, len(r.files))
	for i, b := range r.files {
		if files[i], err = b.Reopen(); err != nil {
			return nil, err
		}
	}
	chain := merge.NewChain(files...)
	return func(_ context.Context, id string) (*format.Tenant, versionSource, error) {
		settings, err := r.openTenant(chain, id)
		if err != nil {
			return nil, nil, fatalError{err}
		}
		return settings, chain, nil
	}, nil
}

// admit reports the tenants that are skipped or refused, and returns the others.
func (r *job) admit(ctx context.Context, targets []*target) (admitted []*target, _ error) {
	for _, id := range r.last().IDs() {
		if r.last().Totals[id].Gone {
			r.reporter.Printf("skipping tenant %q, which was deleted during the backup", id)
			r.result.Skipped = append(r.result.Skipped, id)
		}
	}
	skipped := 0
	for _, t := range targets {
		switch {
		case t.err != nil:
			if err := r.fail(ctx, t, t.err); err != nil {
				return nil, err
			}
		case t.standing == deleted:
			r.reporter.Printf("skipping tenant %q, which was deleted in this cluster; to bring it back, use: %s",
				t.id, human.ShellLine("-tenant", t.id))
			r.result.Skipped = append(r.result.Skipped, t.id)
			skipped++
		default:
			admitted = append(admitted, t)
		}
	}
	if skipped > 0 && skipped == len(targets) {
		return nil, errors.New("nothing was restored, because each tenant of the backup was deleted in this cluster")
	}
	return admitted, nil
}

// restoreAll restores the targets, and opens each as soon as it is complete.
func (r *job) restoreAll(ctx context.Context, targets []*target) error {
	unique, err := r.uniqueToDeclare(ctx)
	if err != nil {
		return err
	}
	var finishing errgroup.Group
	finishing.SetLimit(settingsAtOnce)
	finish := func(t *target) {
		finishing.Go(func() error {
			t.err = r.finish(ctx, t)
			if t.err != nil {
				return r.fail(ctx, t, t.err)
			}
			return nil
		})
	}

	// A tenant waits for its new unique indexes, or a client could make a duplicate.
	var waiting []*target
	hide := r.reporter.Show(r)
	err = r.send(ctx, targets, func(t *target) {
		if slices.ContainsFunc(unique, func(x coord.Index) bool { return x.Tenants.Match(t.id) }) {
			waiting = append(waiting, t)
		} else {
			finish(t)
		}
	})
	hide()
	finished := finishing.Wait()
	if err != nil {
		return r.interrupted(err)
	}
	if finished != nil {
		return finished
	}

	if err := r.declareUnique(ctx, unique); err != nil {
		return fmt.Errorf("the keys are restored, but the unique indexes are not: %w", err)
	}
	for _, t := range waiting {
		finish(t)
	}
	return finishing.Wait()
}

// send restores the keys of one tenant after another, and passes each tenant that has all keys to sent.
func (r *job) send(ctx context.Context, targets []*target, sent func(*target)) error {
	open, err := r.reopen()
	if err != nil {
		return err
	}
	for len(targets) > 0 {
		group := r.nextGroup(targets)
		targets = targets[len(group):]
		r.closeAll(ctx, group)
		for _, t := range group {
			if t.err == nil {
				t.err = r.restoreTenant(ctx, t, open)
			}
			switch {
			case t.err != nil:
				if err := r.fail(ctx, t, t.err); err != nil {
					return err
				}
			case t.isInService():
				r.reporter.Printf("skipping tenant %q, which has had this backup already", t.id)
				r.mu.Lock()
				r.result.Skipped = append(r.result.Skipped, t.id)
				r.mu.Unlock()
			case t.standing == idle:
				r.mu.Lock()
				r.result.Tenants++
				r.mu.Unlock()
			default:
				sent(t)
			}
		}
	}
	return nil
}

// fail records that a tenant cannot be restored, so that the others go on. It returns err if there is no use in that.
func (r *job) fail(ctx context.Context, t *target, err error) error {
	if r.opts.Tenant != "" || len(r.last().Totals) == 1 || ctx.Err() != nil || errors.As(err, new(fatalError)) {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reporter.Printf("error: %s", r.conn.Describe(err))
	r.result.Missing = append(r.result.Missing, t.from)
	return nil
}

// fatalError is a failure that would recur for every tenant, because the backup or the coordinator cannot be read.
type fatalError struct{ error }

func (e fatalError) Unwrap() error { return e.error }

// openTenant is like Chain.Tenant, but can also merge files that lack the tenant's rule.
func (r *job) openTenant(chain *merge.Chain, id string) (*format.Tenant, error) {
	settings, err := chain.Tenant(id)
	if err != nil || settings.PartitionBy != "" {
		return settings, err
	}

	var orders []*merge.KeyOrder
	for _, b := range r.files {
		orders = append(orders, r.findings[b].orders[id])
	}
	rule := chain.InferRule(orders)
	if rule != ring.ByKey {
		r.reporter.Printf("warning: tenant %q had partitions, probably by %v, but release 0.3.0 has not stored "+
			"the rule; to keep them, restore into a tenant that you have created with -partition-by", id, rule)
	}
	return settings, nil
}
