package undo

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Options select the changes that Run takes back.
type Options struct {
	Tenant   string
	From, To time.Time // From selects the last backup up to then, and To the first one from then on.
	Prefixes []string  // Prefixes, if any, select keys of Redis database 0.
	KeyFiles []string  // KeyFiles, if any, select keys by JSON lines. A key must pass both filters.

	Plan          bool // Plan stops after the check.
	SkipConflicts bool // SkipConflicts writes the other keys although some conflict.
	// Each, unless nil, is called once for every selected key that differs between the backups.
	Each func(*Decision) error

	// These fields are as in restore.Options.
	IdentityFiles []string
	Cluster       string
	Stdin         io.Reader
	Timeout       time.Duration
}

// CommandLine returns the equivalent shell command, for advice in messages.
func (o *Options) CommandLine(paths []string) string {
	words := append([]string{"coordinator", "undo"}, paths...)
	add := func(flag string, values ...string) {
		for _, value := range values {
			words = append(words, flag, value)
		}
	}
	add("-identity", o.IdentityFiles...)
	if o.Cluster != "" {
		add("-cluster", o.Cluster)
	}
	add("-tenant", o.Tenant)
	add("-from", archive.FormatMoment(o.From))
	add("-to", archive.FormatMoment(o.To))
	add("-prefix", o.Prefixes...)
	add("-keys", o.KeyFiles...)
	if o.Plan {
		words = append(words, "-plan")
	}
	if o.SkipConflicts {
		words = append(words, "-skip-conflicts")
	}
	return human.ShellLine(words...)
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
	inFlight      = "being written during the second backup; try a later -to"
)

// Decision is the decision about one key. Its JSON is a line that Options.KeyFiles accept.
type Decision struct {
	Tenant string `json:"tenant"`
	KeyName
	Action  Action `json:"action"`
	Reason  string `json:"reason,omitempty"`  // Reason explains a conflict.
	Planned bool   `json:"planned,omitempty"` // Planned is set if the undo has stopped after the check.
}

// Example is a key with excerpts of its content in the two backups.
type Example struct {
	Decision
	From, To string
}

// Result says what an undo has done, or would do.
type Result struct {
	From, To time.Time // From and To are the moments of the two backups.
	Applied  bool      // Applied is false if the undo has stopped after the check.
	Counts   map[Action]int64
	Excluded int64 // Excluded counts the keys that differ between the backups, but do not pass the filters.
	// Unchanged counts the keys that Options.KeyFiles name, but that do not differ between the backups.
	Unchanged int64

	Examples  []Example  // Examples has the first keys to restore or delete.
	Conflicts []Decision // Conflicts has the first keys that conflict.
}

// A Result lists at most so many keys.
const (
	listedExamples  = 5
	listedConflicts = 10
)

// job is an undo in progress.
type job struct {
	opts     Options
	conn     *remote.Conn
	reporter progress.Reporter

	from, to    []*source.File // Each chain is sorted oldest first. The two may share files.
	keyspace    string
	keys        *keySet // keys is nil without Options.KeyFiles.
	differences *scratch[[]difference]
	selected    int64 // selected counts the keys in differences.
	result      Result
}

// Run takes back the changes between two backups in the live tenant. It replaces only what the second backup holds,
// so it destroys nothing, and can be repeated. Nothing is written before both backups are verified and all keys are
// checked. The paths are one directory or bucket, or files in any order. A conflict is no error; see Result.Counts.
func Run(
	ctx context.Context, conn *remote.Conn, paths []string, opts Options, reporter progress.Reporter,
) (*Result, error) {
	u := &job{opts: opts, conn: conn, reporter: reporter}
	cluster, err := conn.DescribeCluster(ctx)
	if err != nil {
		return nil, err
	}
	if u.differences, err = newScratch[[]difference](); err != nil {
		return nil, err
	}
	defer u.differences.close()
	if err := u.readBackups(ctx, paths, cluster); err != nil {
		return nil, err
	}

	proceed, err := u.check(ctx)
	if err != nil {
		return nil, fmt.Errorf("check the keys: %w; nothing was written", err)
	}
	if !proceed {
		return &u.result, nil
	}

	// A conflict that arises now does not stop the undo, because that would leave even more keys damaged.
	u.result.Applied = true
	if err := u.sendAll(ctx, "undoing", opts.Each); err != nil {
		reporter.Printf("the undo is incomplete; run the same command again to continue")
		return nil, err
	}
	return &u.result, nil
}

// check asks what would happen to each key, and reports whether to write.
func (u *job) check(ctx context.Context) (proceed bool, err error) {
	if u.opts.Plan {
		return false, u.sendAll(ctx, "checking", u.opts.Each)
	}

	// The decisions are held back, because each key is reported only once.
	decisions, err := newScratch[*Decision]()
	if err != nil {
		return false, err
	}
	defer decisions.close()
	if err := u.sendAll(ctx, "checking", decisions.add); err != nil {
		return false, err
	}
	proceed = u.opts.SkipConflicts || u.result.Counts[ActionConflict] == 0
	if proceed || u.opts.Each == nil {
		return proceed, nil
	}
	return false, decisions.each(u.opts.Each)
}

// sendAll lets the coordinator decide all differences, and records the decisions. The function each may be nil.
func (u *job) sendAll(ctx context.Context, step string, each func(*Decision) error) error {
	u.result.Counts = map[Action]int64{}
	u.result.Examples = nil
	u.result.Conflicts = nil
	var done atomic.Int64
	defer u.reporter.Show(progress.Func(func() string {
		return fmt.Sprintf("%s: %d of %s", step, done.Load(), human.Count(u.selected, "key"))
	}))()

	return u.differences.each(func(batch []difference) error {
		outcomes, err := u.send(ctx, batch)
		if err != nil {
			return err
		}
		for i, outcome := range outcomes {
			key, err := u.record(&batch[i], outcome)
			if err == nil && each != nil {
				err = each(key)
			}
			if err != nil {
				return err
			}
		}
		done.Add(int64(len(batch)))
		return nil
	})
}

// send makes one request, and retries after transient errors.
func (u *job) send(ctx context.Context, batch []difference) ([]pb.UndoChangesResponse_Outcome, error) {
	req := &pb.UndoChangesRequest{TenantId: u.opts.Tenant, Keyspace: u.keyspace, Plan: !u.result.Applied}
	for _, d := range batch {
		req.Changes = append(req.Changes, d.Change)
	}
	var response *pb.UndoChangesResponse
	err := u.conn.RetryIf(ctx, remote.Transient, func(ctx context.Context) (err error) {
		response, err = u.conn.UndoChanges(ctx, req)
		return err
	})
	switch {
	case err != nil:
		return nil, err
	case len(response.Outcomes) != len(batch):
		return nil, fmt.Errorf("the coordinator has decided %d keys of %d", len(response.Outcomes), len(batch))
	}
	return response.Outcomes, nil
}

// record adds the outcome for one key to the result.
func (u *job) record(d *difference, outcome pb.UndoChangesResponse_Outcome) (*Decision, error) {
	r := &u.result
	key := Decision{Tenant: u.opts.Tenant, KeyName: nameOf(d.Change.Key), Planned: !r.Applied}
	switch outcome {
	case pb.UndoChangesResponse_OUTCOME_RESTORED:
		key.Action = ActionRestore
	case pb.UndoChangesResponse_OUTCOME_DELETED:
		key.Action = ActionDelete
	case pb.UndoChangesResponse_OUTCOME_ALREADY_UNDONE:
		key.Action = ActionNone
	case pb.UndoChangesResponse_OUTCOME_CONFLICT:
		key.Action = ActionConflict
		key.Reason = cmp.Or(d.Conflict, changedSince)
	default:
		return nil, fmt.Errorf("the coordinator reports the unknown outcome %d for %s", outcome, key.Label())
	}

	r.Counts[key.Action]++
	if key.Action == ActionConflict && len(r.Conflicts) < listedConflicts {
		r.Conflicts = append(r.Conflicts, key)
	}
	writes := key.Action == ActionRestore || key.Action == ActionDelete
	if writes && d.From != "" && len(r.Examples) < listedExamples {
		r.Examples = append(r.Examples, Example{key, d.From, d.To})
	}
	return &key, nil
}
