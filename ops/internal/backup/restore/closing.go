package restore

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// A tenant is closed from before its first restored key until after the last. Its record says how far the restore has
// come, so that the command can be killed at any time:
//
//	                      closed   restored   restoring
//	while keys are sent   yes      as before  this backup
//	with conflicts        yes      as before  this backup
//	with duplicates       yes      this       none
//	within a move         yes      this       none
//	at the end            no       this       none

const (
	// settingsAtOnce is how many tenants change their settings concurrently, since each waits for all coordinators.
	settingsAtOnce = 64
	// groupBytes ends a group of tenants that are closed together, so that none waits long for another's keys.
	groupBytes = 64 << 20
)

// markOf returns what a tenant's record keeps of a restore of the backup with an id. It includes the prefixes, because
// a part of a backup is no base for the changes of other keys.
func (r *job) markOf(backup string) string {
	if len(r.opts.Prefixes) == 0 {
		return backup
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", slices.Compact(slices.Sorted(slices.Values(r.opts.Prefixes)))))
	return fmt.Sprintf("%s/%x", backup, sum[:8])
}

func (r *job) mark() string { return r.markOf(r.last().Contents.ID) }

// nextGroup returns the first targets, which are closed together.
func (r *job) nextGroup(targets []*target) []*target {
	size := int64(0)
	for i, t := range targets {
		for _, b := range r.files {
			if totals := b.Totals[t.from]; totals != nil {
				size += totals.Bytes
			}
		}
		if i == settingsAtOnce || (i > 0 && size > groupBytes) {
			return targets[:i]
		}
	}
	return targets
}

// closeAll closes the existing tenants of a group that will get keys. It keeps each failure in the target.
func (r *job) closeAll(ctx context.Context, group []*target) {
	var closing errgroup.Group
	for _, t := range group {
		if t.standing != missing && t.standing != idle && !t.isInService() {
			closing.Go(func() error {
				t.err = r.close(ctx, t)
				return nil
			})
		}
	}
	_ = closing.Wait() // No function returns an error.
}

// close returns once no client can write to a target any more.
func (r *job) close(ctx context.Context, t *target) (err error) {
	// Hours may have passed since findTargets, in which an operator may have closed or opened the tenant.
	if t.live, err = r.stillThere(ctx, t); err != nil {
		return err
	}
	before := t.live.GetRestore()
	t.state = &pb.RestoreState{
		Origin: before.GetOrigin(), RecordsKeyspace: before.GetRecordsKeyspace(), Restored: before.GetRestored(),
		Restoring: r.mark(), Reopens: !t.live.GetClosed() || before.GetReopens(),
		Moment: before.GetMoment(), Newest: before.GetNewest(),
	}
	if t.standing == empty && t.saved != nil {
		r.adopt(t)
	}
	if t.complete || !r.hasVersions(t) {
		return nil
	}

	req := &pb.SetTenantRequest{Restore: t.state}
	// Between the steps of a move, there is no write to wait for, and the wait would prolong the last step's outage.
	if r.catchUp == nil || t.state.Reopens || before.GetRestoring() != "" {
		req.Closed = new(true)
	}
	t.closed = true // The request may take effect in spite of an error.
	if err := r.setTenant(ctx, t, req); err != nil {
		return fmt.Errorf("close tenant %q: %w", t.id, err)
	}
	return nil
}

// adopt makes a tenant without keys the successor of the backup's tenant.
func (r *job) adopt(t *target) {
	t.state.Origin = r.originOf(t)
	t.state.Moment = 0
	t.state.Newest = 0
	t.state.RecordsKeyspace = cmp.Or(t.saved.RecordsKeyspace, t.saved.Keyspace)
}

func (r *job) setTenant(ctx context.Context, t *target, req *pb.SetTenantRequest) error {
	req.TenantId = t.id
	req.Keyspace = t.live.GetKeyspace()
	_, err := remote.Call(ctx, r.conn, r.conn.SetTenant, req)
	return err
}

// finish records that a target has all keys, and opens it if nothing stands in the way.
func (r *job) finish(ctx context.Context, t *target) error {
	if err := r.restoreSettings(ctx, t); err != nil {
		return err
	}
	duplicates, err := r.checkUnique(ctx, t)
	if err != nil {
		return fmt.Errorf("check the unique indexes of tenant %q: %w", t.id, err)
	}
	now, err := r.stillThere(ctx, t)
	if err != nil {
		return err
	}
	// Another run of the same command may have finished first.
	s := now.GetRestore()
	finished := s.GetRestoring() == "" && s.GetRestored() == r.mark()
	if t.closed && !finished && s.GetRestoring() != r.mark() {
		t.closed = false
		return fmt.Errorf("somebody else has opened or restored tenant %q during the restore, so keys may be wrong",
			t.id)
	}
	if t.conflicts > 0 && !finished {
		return errConflicts(t) // The record stays as it is, so a repetition finds the same keys.
	}

	t.state.Reopens = !now.GetClosed() || now.GetRestore().GetReopens() // An operator may have closed it meanwhile.
	flaw := errDuplicates(t, duplicates)
	reason := r.reasonToStayClosed(t)
	if reason == "" {
		if reason, err = r.lacksUnique(ctx, t); err != nil {
			return err
		}
	}
	req := &pb.SetTenantRequest{Restore: r.finalState(t)}
	req.Restore.Reopens = flaw != nil && reason == "" && t.state.Reopens
	if closed := flaw != nil || reason != ""; closed != now.GetClosed() {
		req.Closed = &closed
	}
	if err := r.setTenant(ctx, t, req); err != nil {
		return fmt.Errorf("record the restore of tenant %q: %w", t.id, err)
	}

	t.closed = flaw != nil
	if flaw != nil {
		return flaw
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.result.Tenants++
	if reason != "" {
		r.result.Closed = append(r.result.Closed, t.id)
		r.reporter.Printf("tenant %q stays closed, because %s; to open it, use: %s", t.id, reason, opening(t))
	}
	return nil
}

// errDuplicates returns the error for a target's duplicates, or nil if it has none.
func errDuplicates(t *target, duplicates int64) error {
	if duplicates == 0 {
		return nil
	}
	return fmt.Errorf("tenant %q has %s in its unique indexes; change or delete one key of each pair, with a "+
		"token that has the role admin, or after opening the tenant", t.id, human.Count(duplicates, "duplicate"))
}

// reasonToStayClosed says why clients must not reach a target that has all keys of the backup, or returns "".
func (r *job) reasonToStayClosed(t *target) string {
	moves := !r.sameCluster
	switch {
	case r.isBackInService(t):
		return ""
	case t.saved != nil && t.saved.Closed && t.standing != own:
		return "it was closed when it was backed up"
	case moves && t.saved != nil && t.saved.Frozen:
		return "" // The former cluster takes no further writes, so this is the last step of a move.
	case moves && r.opts.Into == "" && r.last().Contents.Only != "" && (r.catchUp == nil || !t.state.Reopens):
		return "a move ends only with a backup of the frozen tenant"
	case !t.state.Reopens:
		return "it was closed before the restore"
	}
	return ""
}

// isBackInService reports whether a target was open, and the backup is nothing new to it.
func (r *job) isBackInService(t *target) bool { return t.state.Reopens && r.isKnownTo(t) }

// release gives a target back to its clients, which was closed, but has got no key.
func (r *job) release(ctx context.Context, t *target) error {
	req := &pb.SetTenantRequest{Restore: cmp.Or(t.live.GetRestore(), new(pb.RestoreState))}
	if !t.live.GetClosed() {
		req.Closed = new(false)
	}
	err := r.setTenant(ctx, t, req)
	t.closed = err != nil || t.live.GetRestore().GetRestoring() != ""
	return err
}

// leave opens the targets that a failure has left closed without need, and says how to go on with the others.
func (r *job) leave(ctx context.Context, targets []*target) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.conn.Timeout)
	defer cancel()
	var releasing errgroup.Group
	for _, t := range targets {
		if t.closed && !t.begun {
			releasing.Go(func() error { return r.release(ctx, t) })
		}
	}
	_ = releasing.Wait() // A tenant that is still closed is named below.

	for _, t := range targets {
		if t.closed && !errors.Is(t.err, errDeleted) {
			r.result.Closed = append(r.result.Closed, t.id)
			if errors.Is(t.err, errBothSides) {
				continue // A repetition does not help, and the error says what does.
			}
			r.reporter.Printf("tenant %q stays closed; to finish its restore, use: %s; to open it as it is, use: %s",
				t.id, r.again(), opening(t))
		}
	}
}

// again returns the command that restores the same backup, even if the store has later ones by then.
func (r *job) again() string {
	opts := r.opts
	if r.located == nil {
		return opts.CommandLine(r.paths)
	}
	opts.At = r.located.Time
	return opts.CommandLine([]string{r.location})
}

func opening(t *target) string {
	return coord.TenantCommand("set", t.id, "-closed=false")
}
