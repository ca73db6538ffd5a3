package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/pairdb/coordinator/ops/internal/backup"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// importsAtOnce is the number of imports in flight.
const importsAtOnce = 4

func (in *invocation) restoreCommand() *cli.Command {
	r := &restoring{in: in}
	return &cli.Command{
		Name: "restore", ArgsUsage: "FILE...", Usage: "Restore a backup",
		Description: `Checks the whole file before it changes anything. FILE can be - for standard
input, which is first copied to a temporary file. Restores all tenants in the
file unless -tenant names one, and creates missing tenants with their
replication factor and limits. Needs the admin role if tokens are required.

For an incremental backup, name the full one and all incremental ones up to it,
oldest first. The result is the state of the last one:

  coordinator restore full.backup monday.backup tuesday.backup

Without -as-new, restore rebuilds lost data: each version is written to a quorum
of its replicas, and a newer version is never replaced.

With -as-new, restore undoes a mistake: keys that were deleted or changed since
the backup get their old values back, as new versions. Keys that were created
since the backup stay, and values that have expired are skipped. Use -plan
first, which shows what would change:

  coordinator restore -as-new -tenant shop -prefix cart/ -plan FILE

With -deleted, keys that exist now are left alone, whatever their value is.

If a restore was interrupted, run the command again to continue it.`,
		Flags: in.flags("", onlyTenant(&r.only),
			&cli.GenericFlag{Name: "prefix", Value: &r.prefixes, Usage: "restore only keys that begin with `TEXT`; can be repeated"},
			&cli.BoolFlag{Name: "as-new", Destination: &r.asNew, Usage: "write old values as new versions, which replace newer ones"},
			&cli.BoolFlag{Name: "plan", Destination: &r.plan, Usage: "with -as-new: show what would change, and change nothing"},
			&cli.BoolFlag{Name: "deleted", Destination: &r.deleted, Usage: "with -as-new: restore only keys that do not exist now"},
			&cli.BoolFlag{Name: "create", Destination: &r.create, Value: true, Usage: "create tenants that do not exist, which is the default; -create=false: fail instead"},
			&cli.BoolFlag{Name: "check", Destination: &r.check, Usage: "check the files and describe their contents, without a coordinator"}),
		Action: in.does(func(ctx context.Context, in *invocation) error {
			if r.plan && !r.asNew {
				return wrongUsage("-plan needs -as-new: without it, newer versions are never replaced")
			}
			if r.deleted && !r.asNew {
				return wrongUsage("-deleted needs -as-new: without it, deleted keys stay deleted")
			}
			return r.run(ctx, in.args)
		}),
	}
}

// restoreOptions are the flags of a restore.
type restoreOptions struct {
	only     string // the only tenant; empty: all
	prefixes texts  // of the keys; none: all keys
	asNew    bool
	deleted  bool
	plan     bool
	create   bool
	check    bool
}

// line returns the command line of a restore.
func (o *restoreOptions) line(paths []string) string {
	words := []string{"coordinator", "restore"}
	for _, flag := range []struct {
		set  bool
		name string
	}{{o.asNew, "-as-new"}, {o.deleted, "-deleted"}, {o.plan, "-plan"}, {!o.create, "-create=false"}, {o.check, "-check"}} {
		if flag.set {
			words = append(words, flag.name)
		}
	}
	if o.only != "" {
		words = append(words, "-tenant", o.only)
	}
	for _, prefix := range o.prefixes {
		words = append(words, "-prefix", prefix)
	}
	return shellLine(append(words, paths...)...)
}

// texts is the value of a flag that can be repeated.
type texts []string

func (t *texts) Set(text string) error { *t = append(*t, text); return nil }
func (t *texts) String() string        { return strings.Join(*t, " ") }
func (t *texts) Get() any              { return []string(*t) }

// restoring is a restore in progress.
type restoring struct {
	tally
	restoreOptions
	in       *invocation
	files    []*backupFile // oldest first
	client   pb.CoordinatorServiceClient
	versions int64 // to be restored; at most, if there are several files
	restored int   // tenants
	written  atomic.Int64
	kept     atomic.Int64
	newer    atomic.Int64 // of kept
	skipped  atomic.Int64
	listed   atomic.Int64 // keys of a plan, including some that it is too full for

	mu      sync.Mutex
	changes []change // the first ones of a plan
}

func (r *restoring) String() string {
	return fmt.Sprintf("of %s versions %s; %d already existed or were newer", r.most(), &r.tally, r.kept.Load())
}

// most returns the number of versions to restore.
func (r *restoring) most() string {
	if len(r.files) > 1 { // a key may be in several files
		return fmt.Sprintf("at most %d", r.versions)
	}
	return fmt.Sprint(r.versions)
}

// last returns the newest file. Its tenants are restored.
func (r *restoring) last() *backupFile { return r.files[len(r.files)-1] }

// restoreResult is the result of a restore.
type restoreResult struct {
	File     string `json:"file"`
	Tenants  int    `json:"tenants"`
	Versions int64  `json:"versions"`
	Written  int64  `json:"written"`
	Kept     int64  `json:"kept"`              // the cluster had the same or a newer version
	Newer    int64  `json:"newer"`             // of kept; with -deleted: those with another value
	Skipped  int64  `json:"skipped,omitempty"` // with -as-new: deletions and expired values
	Bytes    int64  `json:"bytes"`

	Plan    bool     `json:"plan,omitempty"`    // nothing was written
	Changes []change `json:"changes,omitempty"` // of a plan: the first keys that would be written

	replace string // the command that shows how -as-new would replace newer values; empty with -as-new
}

func (r *restoreResult) print(w io.Writer) error {
	done, newer := "written", "kept because they are newer"
	if r.Plan {
		done = "would be written"
	}
	if r.replace == "" {
		newer = "kept because they exist with another value"
	}
	what := fmt.Sprintf("%s of %s: %d %s", count(r.Versions, "version"), count(int64(r.Tenants), "tenant"), r.Written, done)
	for _, part := range []struct {
		n    int64
		text string
	}{
		{r.Newer, newer},
		{r.Kept - r.Newer, "already there"},
		{r.Skipped, "skipped because they were deleted or have expired"},
	} {
		if part.n > 0 {
			what += fmt.Sprintf(", %d %s", part.n, part.text)
		}
	}
	if r.Newer > 0 && r.replace != "" {
		what += "\n-as-new replaces newer values with those of the backup. To see what would change:\n  " + r.replace
	}
	for i := range r.Changes {
		what += r.Changes[i].String()
	}
	if more := r.Written - int64(len(r.Changes)); r.Plan && more > 0 {
		what += fmt.Sprintf("\n  and %d more", more)
	}
	_, err := fmt.Fprintln(w, what)
	return err
}

func (r *restoring) run(ctx context.Context, paths []string) error {
	if i := slices.Index(paths, "-"); i >= 0 && slices.Contains(paths[i+1:], "-") {
		return wrongUsage("only one FILE can be standard input")
	}
	for _, path := range paths {
		b, err := r.read(ctx, path)
		if err != nil {
			return err
		}
		defer b.file.Close()
		r.files = append(r.files, b)
	}
	if !r.check || len(r.files) > 1 {
		if err := belongTogether(r.files); err != nil {
			return err
		}
	}
	if r.check {
		for _, b := range r.files {
			if err := r.in.answerObject(b.checked(), b.describe); err != nil {
				return err
			}
		}
		return nil
	}
	last := r.last()
	if r.only != "" && !slices.Contains(last.contents.Tenants, r.only) {
		return fmt.Errorf("%s does not contain tenant %q; it contains %s", last.path, r.only, cmp.Or(enumerate("and", last.contents.Tenants...), "no tenant"))
	}
	if r.versions == 0 && len(r.prefixes) > 0 {
		contain := "contains"
		if len(r.files) > 1 {
			contain = "contain"
		}
		var names, prefixes []string
		for _, b := range r.files {
			names = append(names, b.path)
		}
		for _, prefix := range r.prefixes {
			prefixes = append(prefixes, quote(prefix))
		}
		return fmt.Errorf("%s %s no key that begins with %s", enumerate("and", names...), contain, enumerate("or", prefixes...))
	}
	conn, err := r.in.dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	r.client = pb.NewCoordinatorServiceClient(conn)
	r.start = time.Now()
	hide := r.in.show(r)
	err = r.send(ctx)
	hide()
	if err != nil {
		return r.interrupted(err)
	}
	slices.SortFunc(r.changes, func(a, b change) int {
		return cmp.Or(strings.Compare(a.Tenant, b.Tenant), strings.Compare(a.Key, b.Key))
	})
	result := restoreResult{
		File: last.path, Tenants: r.restored, Versions: r.records.Load(), Bytes: r.bytes.Load(),
		Written: r.written.Load(), Kept: r.kept.Load(), Newer: r.newer.Load(), Skipped: r.skipped.Load(),
		Plan: r.plan, Changes: r.changes,
	}
	if !r.asNew {
		plan := r.restoreOptions
		plan.asNew, plan.plan = true, true
		result.replace = plan.line(paths)
	}
	return r.in.answerObject(result, result.print)
}

// interrupted adds to an error how much was restored before it.
func (r *restoring) interrupted(err error) error {
	done, again := r.records.Load(), ""
	if done == 0 || r.plan {
		return err
	}
	if passes(err) {
		again = "; run it again to continue"
	}
	return fmt.Errorf("%w (%d of %s versions were restored%s)", err, done, r.most(), again)
}

// chosen reports whether to restore a tenant.
func (r *restoring) chosen(id string) bool {
	return (r.only == "" || r.only == id) && !r.last().tenants[id].Gone
}

// selected returns the versions whose keys begin with one of the prefixes.
func (r *restoring) selected(versions []backup.Version) []backup.Version {
	if len(r.prefixes) == 0 {
		return versions
	}
	return slices.DeleteFunc(versions, func(v backup.Version) bool {
		return !slices.ContainsFunc(r.prefixes, func(prefix string) bool { return strings.HasPrefix(v.Key, prefix) })
	})
}

// send restores one tenant after another.
func (r *restoring) send(ctx context.Context) error {
	files := make([]io.Reader, len(r.files))
	for i, b := range r.files {
		if _, err := b.file.Seek(0, io.SeekStart); err != nil {
			return err
		}
		files[i] = b.file
	}
	chain, err := backup.NewChain(files...)
	if err != nil {
		return err
	}
	for _, id := range r.last().contents.Tenants {
		if !r.chosen(id) {
			if r.last().tenants[id].Gone {
				fmt.Fprintf(r.in.Stderr, "skipping tenant %q, which was deleted during the backup\n", id)
			}
			continue
		}
		settings, err := chain.Tenant(id)
		if err != nil {
			return err
		}
		tenant, err := r.tenant(ctx, settings)
		if err != nil {
			return err
		}
		if err := r.sendTenant(ctx, id, tenant != nil, chain); err != nil {
			return fmt.Errorf("restore tenant %q: %w", id, err)
		}
		if tenant == nil {
			continue
		}
		if err := r.stillThere(ctx, tenant); err != nil {
			return err
		}
	}
	return nil
}
