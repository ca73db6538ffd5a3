package undo

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Options select the changes that Run takes back.
type Options struct {
	Tenant   string    // Tenant may be empty with a Subject, and then stands for all tenants in which it wrote.
	From, To time.Time // From selects the last backup up to then, and To the first one from then on.
	Prefixes []string  // Prefixes, if any, select keys of Redis database 0.
	KeyFiles []string  // KeyFiles, if any, select keys of Tenant by JSON lines. A key must pass all filters.

	// Subject, unless empty, selects the writes of the tokens with that subject, which Logs must have.
	Subject string
	Issuer  *string  // Issuer, unless nil, is the issuer of those tokens.
	Logs    []string // Logs are the files with the logs of writes of all coordinators.
	// Start and End, unless zero, narrow the period of the writes to undo, which is that between the two backups.
	Start, End time.Time
	// Coordinators is how many are known to have run in the period. Fewer logs than that are a hole.
	Coordinators int
	// AcceptHoles proceeds although the logs are incomplete. The flag and the messages call a hole a gap.
	AcceptHoles bool

	Plan          bool // Plan stops after the check.
	SkipConflicts bool // SkipConflicts writes the other keys although some conflict.
	// Each, unless nil, is called for every selected key that differs between the backups. It is called again for a key
	// only if Decision.TransactionConflicts has changed, because a client wrote another key after the check.
	Each func(*Decision) error

	// These fields are as in restore.Options.
	IdentityFiles []string
	Cluster       string
	Stdin         io.Reader
	Timeout       time.Duration
}

// CommandLine returns the equivalent shell command, for advice in messages.
func (o *Options) CommandLine(paths []string) string {
	words := []string{"coordinator", "undo"}
	for _, path := range paths {
		if path != "-" && strings.HasPrefix(path, "-") { // The flags follow, so -- cannot mark the path.
			path = "./" + path
		}
		words = append(words, path)
	}
	add := func(flag string, values ...string) {
		for _, value := range values {
			words = append(words, flag, value)
		}
	}
	add("-identity", o.IdentityFiles...)
	if o.Cluster != "" {
		add("-cluster", o.Cluster)
	}
	if o.Tenant != "" {
		add("-tenant", o.Tenant)
	}
	add("-from", archive.FormatMoment(o.From))
	add("-to", archive.FormatMoment(o.To))
	add("-prefix", o.Prefixes...)
	add("-keys", o.KeyFiles...)
	if o.Subject != "" {
		add("-subject", o.Subject)
	}
	if o.Issuer != nil {
		add("-issuer", *o.Issuer)
	}
	add("-log", o.Logs...)
	if o.AcceptHoles {
		words = append(words, "-accept-gaps")
	}
	if o.Plan {
		words = append(words, "-plan")
	}
	if o.SkipConflicts {
		words = append(words, "-skip-conflicts")
	}
	return human.ShellLine(words...)
}

// selects reports whether a stored key passes the prefixes.
func (o *Options) selects(key string) bool {
	db, name, _ := keyname.Parse(key)
	return len(o.Prefixes) == 0 || slices.ContainsFunc(o.Prefixes, func(prefix string) bool {
		return db == 0 && strings.HasPrefix(name, prefix)
	})
}

// Action is what an undo does with a key.
type Action string

// The actions.
const (
	ActionRestore  Action = "restore"
	ActionDelete   Action = "delete"
	ActionNone     Action = "none" // The key has the earlier content already.
	ActionConflict Action = "conflict"
)

// These are the reasons for a conflict.
const (
	changedSince  = "written again after the second backup"
	failedRequest = "the first backup may hold a write that failed; try an earlier -from"
	otherVersion  = "-keys does not name its version in the second backup"
	otherBetween  = "-keys does not name its version in a backup in between; repair the key by hand"
	inFlight      = "being written during the second backup; try a later -to"
	unexplained   = "a backup holds a version that no line explains; add the missing log, or repair the key by hand"
	valueTaken    = "another key has its earlier value in a unique index; change that key, and undo again. " +
		"Or the index cannot compare the earlier value; then write a correct one by hand. " +
		"If keys of a large undo have swapped their values, first use: coordinator index delete -unique"

	// These formats take writes and authors.
	changedSinceBy     = changedSince + ", by %s; if that was bad too, make a backup and give a later -to"
	writtenByOther     = "written by %s, after the first write of %s; check the key, and repair it by hand"
	writtenAfterPeriod = "written again after -to, by %s; if that was bad too, give a later -to"
	notBackedUp        = "no backup holds the last good write, by %s; have that write repeated"
	unknownVersion     = "the log cannot tell the effect of a write without a version, by %s; repair the key by hand"
	unknownOrder       = "the log cannot tell which write was last, by %s or by %s; repair the key by hand"
)

// unknownWriter is Decision.LaterWriter if only a backup shows the later write.
const unknownWriter = "somebody whom no line names"

// Decision is the decision about one key. Its JSON is a line that Options.KeyFiles accept.
type Decision struct {
	Tenant string `json:"tenant"`
	KeyName
	Action  Action `json:"action"`
	Reason  string `json:"reason,omitempty"`  // Reason explains a conflict.
	Planned bool   `json:"planned,omitempty"` // Planned is set if the undo has stopped after the check.

	// LaterWriter names who wrote after the subject, if the key exists and has the earlier content all the same.
	LaterWriter string `json:"later_writer,omitempty"`
	Caveats

	// Only a conflict that Options.Each gets has these fields. Current and LastGood are each a line of a dump, or
	// {"absent":true}, or empty if the content is unknown.
	Current        json.RawMessage `json:"current,omitempty"`
	CurrentVersion string          `json:"current_version,omitempty"`
	LastGood       json.RawMessage `json:"last_good,omitempty"`
}

// Example is a key with excerpts of its content in the two backups.
type Example struct {
	Decision
	From, To string
}

// Report says what an undo has done, or would do.
type Report struct {
	From, To   time.Time // From and To are the moments of the two backups.
	Start, End time.Time // Start and End bound the period of the writes to undo.
	Tenants    []*Result // Tenants is sorted by id.

	// Earlier counts the subject's writes before the period, which stay. Without Options.Subject, it counts the
	// selected keys of which the first backup holds a write from after Options.Start.
	Earlier int64

	// The other fields are set only with Options.Subject.
	Later     int64    // Later counts the subject's writes after the period, which stay.
	Holes     []string // Holes describes the holes that Options.AcceptHoles has accepted.
	StaleLogs []string // StaleLogs describes the logs that break off before the period.
	Unlogged  []string // Unlogged has the ids of the selected tenants whose log of writes is or was off.
	// Unexplained counts the versions from the period that no line names, of keys that the subject did not write.
	// They are one of the Holes.
	Unexplained int64
}

// Result is the part of a Report about one tenant.
type Result struct {
	Tenant string
	// Err says why the tenant was not undone, or only in part if Applied is set. The counts are then incomplete.
	Err     error
	Applied bool // Applied is false if the undo has stopped after the check.
	Counts  map[Action]int64
	Expired int64 // Expired counts the keys that are deleted only because their earlier value has expired.

	// Outside counts the keys that may have a write between a backup and the period. With any, nothing is written.
	Outside   int64
	Excluded  int64 // Excluded counts the keys that differ between the backups, but do not pass the filters.
	Unchanged int64 // Unchanged counts the selected keys that have their earlier content in the second backup.

	Examples  []Example  // Examples has the first keys of each action, except for conflicts.
	Conflicts []Decision // Conflicts has the first keys that conflict.

	Rewritten Listing // Rewritten has the keys with a Decision.LaterWriter.
	Torn      Listing // Torn has the keys with Caveats.TransactionConflicts.
	MaybeTorn int64   // MaybeTorn counts the keys with Caveats.TransactionUnknown.
}

// Listing counts the keys of one kind, and has the first of them.
type Listing struct {
	Count int64
	First []Decision
}

func (l *Listing) add(key *Decision) {
	l.Count++
	if len(l.First) < listedConflicts {
		l.First = append(l.First, *key)
	}
}

// A Result lists at most so many keys of one action.
const (
	listedExamples  = 5
	listedConflicts = 10
)

// job is an undo in progress.
type job struct {
	opts     Options
	conn     *remote.Conn
	reporter progress.Reporter
	cluster  string    // cluster is the id of the live cluster.
	now      time.Time // now is the start of the undo by the cluster's clock.
	began    time.Time // began is the same by this process's clock.

	from, to    []*source.File // Each chain is sorted oldest first. The two may share files.
	keys        *keySet        // keys is nil without Options.KeyFiles.
	log         *subjectLog    // log is nil without Options.Subject.
	indexes     []coord.Index  // indexes are those of the live cluster.
	tenants     map[string]*tenant
	differences *scratch[[]difference]
	report      Report
}

// tenant is the part of a job that concerns one tenant.
type tenant struct {
	Result
	keyspace string
	created  time.Time // created is zero unless the tenant was created after the first backup.
	// audits and keyspaces have the values that these settings take in the backups in between, in order.
	audits    []bool
	keyspaces []string

	start, end int64 // The tenant's differences lie between these positions.
	selected   int64 // selected counts the keys in those differences.
	bytes      int   // bytes is the size of their changes in a request.
	undone     coord.UndonePeriod
	returned   map[keyDigest]bool // returned has the keys that conflict although they have their earlier content.

	closed      bool // closed is set if the undo has found the tenant closed.
	interrupted bool // interrupted is set if an earlier run of this undo has left it so.
	halfUndone  bool // halfUndone is set if any undo has.
	closing     bool // closing is set once this undo has asked to close it.
	drained     bool // drained is set once this undo knows that no client's write can succeed any more.
	begun       bool // begun is set if an earlier run may have written some of the keys, and no client since.
}

// Run takes back the selected changes in the live tenants. It replaces only what the second backup holds, so it
// destroys nothing, and can be repeated. Nothing is written to a tenant before the backups are verified and all its
// keys are checked. The paths are one directory or bucket, or files in any order.
//
// A conflict is no error; see Result.Counts. Without Options.Tenant, neither is a tenant's failure; see Result.Err.
func Run(
	ctx context.Context, conn *remote.Conn, paths []string, opts Options, reporter progress.Reporter,
) (*Report, error) {
	began := time.Now()
	cluster, err := conn.DescribeCluster(ctx)
	if err != nil {
		return nil, err
	}
	u := &job{
		opts: opts, conn: conn, reporter: reporter,
		cluster: cluster.GetClusterId(), now: time.UnixMilli(cluster.GetMomentMs()), began: began,
	}
	if u.differences, err = newScratch[[]difference](); err != nil {
		return nil, err
	}
	defer u.differences.close()
	if err := u.readBackups(ctx, paths); err != nil {
		return nil, err
	}

	for _, id := range u.tenantIDs() {
		t := u.tenants[id]
		if t.Err == nil {
			t.Err = u.undo(ctx, t)
		}
		if t.Err != nil && (opts.Tenant != "" || ctx.Err() != nil) {
			return nil, t.Err
		}
		u.report.Tenants = append(u.report.Tenants, &t.Result)
	}
	return &u.report, nil
}

// tenantIDs returns the ids of the tenants to undo, in the order of a backup.
func (u *job) tenantIDs() []string { return slices.Sorted(maps.Keys(u.tenants)) }

// check asks what would happen to each key, and reports whether to write.
func (u *job) check(ctx context.Context, t *tenant) (_ *conflictSet, proceed bool, err error) {
	// The decisions are held back, because their caveats depend on the conflicts of later keys.
	decided, err := newScratch[[]difference]()
	if err != nil {
		return nil, false, err
	}
	defer decided.close()
	if err := u.askAll(ctx, t, decided); err != nil {
		return nil, false, fmt.Errorf("check the keys: %w; nothing was written", err)
	}
	conflicts := t.resetCounts()
	err = decided.each(0, decided.size, func(batch []difference) error {
		t.recordAll(batch, conflicts)
		return nil
	})
	if err != nil {
		return nil, false, err
	}

	permitted := u.opts.SkipConflicts || t.Counts[ActionConflict] == 0
	if permitted && !u.opts.Plan && t.Outside == 0 {
		return conflicts, true, nil
	}
	return conflicts, false, decided.each(0, decided.size, func(batch []difference) error {
		for i := range batch {
			t.markReturned(&batch[i])
		}
		t.recordCaveats(batch, conflicts)
		return u.publish(ctx, t, batch, conflicts)
	})
}

// askAll stores what would happen to each key of a tenant, and finds the keys that have returned.
func (u *job) askAll(ctx context.Context, t *tenant, decided *scratch[[]difference]) error {
	t.returned = nil
	returned := map[keyDigest]bool{}
	writes := false
	err := u.sendAll(ctx, t, "checking", u.decideAll, func(batch []difference) error {
		now := u.now.Add(time.Since(u.began))
		for i := range batch {
			d := &batch[i]
			writes = writes || d.Action == ActionRestore || d.Action == ActionDelete
			if !t.begun && d.hasReturned(now) {
				returned[digestOf(d.Change.Key, "")] = true
			} else {
				d.dropContent()
			}
		}
		return decided.add(batch)
	})
	if writes {
		t.returned = returned
	}
	return err
}

// apply writes the keys. It publishes each batch at once, so that an interrupted undo has told what it did. The caveats
// therefore follow the conflicts that the check has found, and are corrected at the end.
func (u *job) apply(ctx context.Context, t *tenant, expected *conflictSet, decide decider) error {
	decided, err := newScratch[[]difference]()
	if err != nil {
		return err
	}
	defer decided.close()
	conflicts := t.resetCounts()
	err = u.sendAll(ctx, t, "undoing", decide, func(batch []difference) error {
		t.recordAll(batch, conflicts)
		if err := u.publish(ctx, t, batch, expected); err != nil {
			return err
		}
		return decided.add(batch)
	})
	if err != nil {
		return err
	}

	return decided.each(0, decided.size, func(batch []difference) error {
		t.recordCaveats(batch, conflicts)
		corrected := slices.DeleteFunc(batch, func(d difference) bool {
			return slices.Equal(expected.beside(&d), conflicts.beside(&d))
		})
		return u.publish(ctx, t, corrected, conflicts)
	})
}

// decider lets the coordinator decide a tenant's differences, and passes each to decided once, in batches.
type decider func(ctx context.Context, t *tenant, decided func([]difference) error) error

// sendAll lets the coordinator decide a tenant's differences, shows the progress, and passes each decided batch on.
func (u *job) sendAll(
	ctx context.Context, t *tenant, step string, decide decider, each func([]difference) error,
) error {
	var done atomic.Int64
	defer u.reporter.Show(progress.Func(func() string {
		return fmt.Sprintf("%s %s: %d of %s", step, human.Text(t.Tenant), done.Load(), human.Count(t.selected, "key"))
	}))()
	return decide(ctx, t, func(batch []difference) error {
		done.Add(int64(len(batch)))
		return each(batch)
	})
}

// resetCounts forgets the decisions so far, and returns a set for the conflicts among the next.
func (t *tenant) resetCounts() *conflictSet {
	t.Counts = map[Action]int64{}
	t.Expired = 0
	t.Examples = nil
	t.Conflicts = nil
	t.Rewritten = Listing{}
	return newConflictSet()
}

// recordAll adds decided keys to the result, and to the conflicts.
func (t *tenant) recordAll(batch []difference, conflicts *conflictSet) {
	for i := range batch {
		d := &batch[i]
		t.markReturned(d)
		t.record(d)
		if d.Action == ActionConflict {
			conflicts.add(d)
		}
		d.dropContent()
	}
}

// dropContent forgets the earlier content of a decided key without a conflict. It would only fill a temporary file.
func (d *difference) dropContent() {
	if d.Action != ActionConflict {
		d.Change = &pb.UndoChange{Key: d.Change.Key}
	}
}

// send makes one request for a tenant, and retries after transient errors.
func (u *job) send(
	ctx context.Context, t *tenant, req *pb.UndoChangesRequest,
) (response *pb.UndoChangesResponse, err error) {
	req.TenantId = t.Tenant
	req.Keyspace = t.keyspace
	err = u.conn.RetryIf(ctx, remote.Transient, func(ctx context.Context) (err error) {
		response, err = u.conn.UndoChanges(ctx, req)
		return err
	})
	switch {
	case err != nil:
		return nil, err
	case response.TooLarge:
		return nil, errTooLarge
	case len(response.Outcomes) != len(req.Changes), len(response.Contents) > len(req.Changes):
		return nil, fmt.Errorf("the coordinator has decided %d keys of %d", len(response.Outcomes), len(req.Changes))
	}
	return response, nil
}

// decide sets the action that the coordinator's outcome stands for.
func (d *difference) decide(outcome pb.UndoChangesResponse_Outcome) error {
	if d.NoTarget {
		outcome = pb.UndoChangesResponse_OUTCOME_CONFLICT // An absent key would otherwise count as undone.
	}
	switch outcome {
	case pb.UndoChangesResponse_OUTCOME_RESTORED:
		d.Action = ActionRestore
	case pb.UndoChangesResponse_OUTCOME_DELETED:
		d.Action = ActionDelete
	case pb.UndoChangesResponse_OUTCOME_ALREADY_UNDONE:
		d.Action = ActionNone
	case pb.UndoChangesResponse_OUTCOME_CONFLICT:
		d.Action = ActionConflict
	case pb.UndoChangesResponse_OUTCOME_NOT_UNIQUE:
		d.Action = ActionConflict
		d.Reason = valueTaken
	default:
		name := nameOf(d.Change.Key)
		return fmt.Errorf("the coordinator reports the unknown outcome %d for %s", outcome, name.Label())
	}
	return nil
}

// decision describes a decided key, without caveats and contents.
func (r *Result) decision(d *difference) *Decision {
	key := &Decision{Tenant: r.Tenant, KeyName: nameOf(d.Change.Key), Action: d.Action, Planned: !r.Applied}
	switch d.Action {
	case ActionConflict:
		key.Reason = d.Reason
	case ActionNone:
		key.LaterWriter = d.LaterWriter
	}
	return key
}

// record adds a decided key to the result.
func (r *Result) record(d *difference) {
	key := r.decision(d)
	r.Counts[key.Action]++
	if key.Action == ActionDelete && d.Expires {
		r.Expired++
	}
	if key.LaterWriter != "" {
		r.Rewritten.add(key)
	}
	if key.Action == ActionConflict {
		if len(r.Conflicts) < listedConflicts {
			r.Conflicts = append(r.Conflicts, *key)
		}
	} else if r.Counts[key.Action] <= listedExamples {
		r.Examples = append(r.Examples, Example{*key, d.From, d.To})
	}
}

// recordCaveats adds the caveats of decided keys to the result, once all conflicts are known.
func (r *Result) recordCaveats(batch []difference, conflicts *conflictSet) {
	for i := range batch {
		key := r.decision(&batch[i])
		key.Caveats = conflicts.caveats(&batch[i])
		if len(key.TransactionConflicts) > 0 {
			r.Torn.add(key)
		}
		if key.TransactionUnknown {
			r.MaybeTorn++
		}
	}
}

// publish passes decided keys to Options.Each.
func (u *job) publish(ctx context.Context, t *tenant, batch []difference, conflicts *conflictSet) error {
	if u.opts.Each == nil {
		return nil
	}
	current := u.newContentReader(t, batch)
	for i := range batch {
		d := &batch[i]
		key := t.decision(d)
		key.Caveats = conflicts.caveats(d)
		if d.Action == ActionConflict {
			content, err := current.next(ctx)
			if err != nil {
				return fmt.Errorf("read the conflict %s: %w", key.Label(), err)
			}
			key.Current = currentLine(d.Change.Key, content)
			key.CurrentVersion = content.GetVersion()
			key.LastGood = d.lastGoodLine(u.now)
		}
		if err := u.opts.Each(key); err != nil {
			return err
		}
	}
	return nil
}
