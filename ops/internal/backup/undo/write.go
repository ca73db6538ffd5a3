package undo

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/human"
	"github.com/pairdb/coordinator/ops/internal/remote"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

var errTooLarge = errors.New("the undo does not fit into one transaction")

// undo checks the keys of one tenant, and writes them if the options and the check permit that. No client sees or
// changes a part of the undo: it is one transaction, or else the tenant is closed.
func (u *job) undo(ctx context.Context, t *tenant) error {
	if u.opts.Plan || t.Outside > 0 {
		_, _, err := u.check(ctx, t)
		return err
	}

	// A transaction would take the keys that an earlier run has written for conflicts.
	if t.selected <= coord.MaxTransactionKeys && t.bytes <= coord.MaxChangedBytes && !t.begun {
		err := u.checkAndApply(ctx, t, u.decideTogether)
		if !errors.Is(err, errTooLarge) {
			return u.reopen(ctx, t, err)
		}
		t.Applied = false
	}

	if err := u.close(ctx, t); err != nil {
		return u.reopen(ctx, t, err)
	}
	return u.reopen(ctx, t, u.checkAndApply(ctx, t, u.decideAll))
}

// checkAndApply checks a tenant's keys, and has decide write them if the check permits that.
func (u *job) checkAndApply(ctx context.Context, t *tenant, decide decider) error {
	conflicts, proceed, err := u.check(ctx, t)
	if err != nil || !proceed {
		return err
	}
	if t.Counts[ActionRestore]+t.Counts[ActionDelete] > 0 {
		if err := u.recordPeriod(ctx, t); err != nil {
			return err
		}
	}

	t.Applied = true
	return u.apply(ctx, t, conflicts, decide)
}

// decideTogether is a decider that makes one transaction. It clears Result.Applied if a conflict prevents that.
func (u *job) decideTogether(ctx context.Context, t *tenant, decided func([]difference) error) error {
	var all []difference
	err := u.differences.each(t.start, t.end, func(batch []difference) error {
		all = append(all, batch...)
		return nil
	})
	if err != nil || len(all) == 0 {
		return err
	}

	transaction := &pb.UndoTransaction{IdempotencyKey: rand.Text(), SkipConflicts: u.opts.SkipConflicts}
	req := &pb.UndoChangesRequest{Transaction: transaction, Changes: changesOf(all)}
	response, err := u.send(ctx, t, req)
	if errors.Is(err, errTooLarge) {
		return err
	}
	if err != nil {
		return fmt.Errorf("%w; all keys are undone or none, so run the same command again", err)
	}

	t.Applied = !response.Withheld
	for i, outcome := range response.Outcomes {
		if err := all[i].decide(outcome); err != nil {
			return err
		}
	}
	return decided(all)
}

// close closes a tenant, and returns once no client's write can succeed any more. A tenant that is closed already needs
// the call too, because the command that closed it may not have waited.
func (u *job) close(ctx context.Context, t *tenant) error {
	req := &pb.SetTenantRequest{TenantId: t.Tenant, Keyspace: t.keyspace, Closed: new(true), ForUndo: u.id()}
	if !t.closed {
		u.reporter.Printf("closing tenant %s, because its undo is too large for one transaction", human.Text(t.Tenant))
		t.closing = true // Even a call that fails may close it.
	}
	if _, err := remote.Call(ctx, u.conn, u.conn.SetTenant, req); err != nil {
		return fmt.Errorf("close the tenant: %w; nothing was written", err)
	}
	t.drained = true
	return nil
}

// reopen opens a tenant that this undo or an interrupted one has closed, unless it may be undone only in part. failure
// is the error of the undo so far, and a part of the result.
func (u *job) reopen(ctx context.Context, t *tenant, failure error) error {
	if !t.closing && !t.interrupted {
		if t.halfUndone {
			u.reporter.Printf("tenant %s stays closed, because another undo is unfinished; run that one again",
				human.Text(t.Tenant))
		} else if t.closed {
			u.reporter.Printf("tenant %s was closed before the undo, and stays closed; to open it: %s",
				human.Text(t.Tenant), openCommand(t.Tenant))
		}
		return failure
	}

	// If an interrupted run has written a key, a check finds the earlier content there.
	noneUndone := failure == nil && t.Counts[ActionNone] == 0
	untouched := !t.Applied && (!t.interrupted || noneUndone)
	complete := failure == nil && t.Applied && (u.opts.SkipConflicts || t.Counts[ActionConflict] == 0)
	if untouched || complete {
		// A signal that has ended the check must not leave the tenant closed.
		err := u.open(context.WithoutCancel(ctx), t)
		if err == nil {
			return failure
		}
		failure = errors.Join(failure, fmt.Errorf("open the tenant: %w", err))
	}

	next := "run the same command again"
	if failure == nil {
		next = "resolve the conflicts and run the same command again, or add -skip-conflicts"
	}
	u.reporter.Printf("the undo is incomplete, and tenant %s stays closed; to continue, %s. To open the tenant as "+
		"it is: %s", human.Text(t.Tenant), next, openCommand(t.Tenant))
	return failure
}

// open opens a tenant, unless it is closed for another reason by now. The coordinator decides that within the change,
// because a read could find a store that has gone back to before the closing.
func (u *job) open(ctx context.Context, t *tenant) error {
	req := &pb.SetTenantRequest{TenantId: t.Tenant, Keyspace: t.keyspace, Closed: new(false), ForUndo: u.id()}
	_, err := remote.Call(ctx, u.conn, u.conn.SetTenant, req)
	return err
}

// id names an undo by what it selects. Another undo must not open a tenant that this one has left half undone.
func (u *job) id() string {
	o := &u.opts
	selection := fmt.Appendf(nil, "%d %d %q %q %q",
		u.report.From.UnixMilli(), u.report.To.UnixMilli(), o.Subject, o.Prefixes, o.KeyFiles)
	hash := sha256.Sum256(selection)
	return hex.EncodeToString(hash[:8])
}

func openCommand(id string) string {
	return coord.TenantCommand("set", id, "-closed=false")
}
