package admin

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/coord/panics"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// undosAtOnce is how many keys of one request are decided at the same time.
const undosAtOnce = 32

// UndoChanges gives keys their content from an earlier backup, if they are still as in a later one. As in an import,
// no limit for clients applies. After an error, some keys may have been written.
func (s *Service) UndoChanges(ctx context.Context, req *pb.UndoChangesRequest) (*pb.UndoChangesResponse, error) {
	undos, err := decodeUndos(req)
	if err != nil {
		return nil, err
	}
	if err := s.beginImport(ctx); err != nil {
		return nil, err
	}
	defer s.endImport()

	run := s.Engine().applyUndo
	if req.Plan {
		run = s.Engine().planUndo
	}
	outcomes := make([]pb.UndoChangesResponse_Outcome, len(undos))
	group, ctx := errgroup.WithContext(guard.With(ctx, fence{guard.Of(ctx), guard.Keyspace(req.Keyspace)}))
	group.SetLimit(undosAtOnce)
	for i, u := range undos {
		group.Go(func() (err error) {
			defer panics.Catch(&err)
			outcome, err := run(ctx, req.TenantId, u)
			outcomes[i], _ = outcome.(pb.UndoChangesResponse_Outcome)
			return err
		})
	}
	return &pb.UndoChangesResponse{Outcomes: outcomes}, group.Wait()
}

// fence keeps a request in one keyspace, in addition to the guard of its caller.
type fence struct {
	caller   guard.Guard
	keyspace guard.Keyspace
}

// Check implements guard.Guard.
func (f fence) Check(t *coord.Tenant) error { return cmp.Or(f.caller.Check(t), f.keyspace.Check(t)) }

func (e *Engine) planUndo(ctx context.Context, tenant string, u *undo) (outcome any, _ error) {
	found, err := e.Reads.Read(ctx, coord.ReadRequest{Tenant: tenant, Key: u.Key, Level: coord.Quorum})
	if err != nil && !errors.Is(err, coord.ErrKeyNotFound) {
		return nil, err
	}
	_, outcome = u.decide(found.State(err == nil), found.Now)
	return outcome, nil
}

func (e *Engine) applyUndo(ctx context.Context, tenant string, u *undo) (outcome any, _ error) {
	done := make(chan error, 1)
	e.StartUpdate(ctx, coord.UpdateRequest{
		Tenant: tenant, Key: u.Key, Update: u.decide, NeedsValue: true, Uncharged: true, Level: coord.Quorum,
		IgnoresFreeze: true,
	}, func(result coord.UpdateResult, err error) {
		outcome = result.Response
		done <- err
	})
	err := <-done
	return outcome, err
}

// undo is a valid change with its decoded heads. A head is zero if its backup lacks the key.
type undo struct {
	*pb.UndoChange
	from, to coord.Head
}

func decodeUndos(req *pb.UndoChangesRequest) ([]*undo, error) {
	if err := check.Tenant(req.TenantId); err != nil {
		return nil, err
	}
	if req.Keyspace == "" {
		return nil, check.Invalid("keyspace is empty, want that of GetTenant")
	}
	undos := make([]*undo, len(req.Changes))
	for i, change := range req.Changes {
		undos[i] = &undo{UndoChange: change}
		if err := undos[i].decode(); err != nil {
			return nil, check.Invalid("changes[%d]: %w", i, err)
		}
	}
	return undos, nil
}

func (u *undo) decode() (err error) {
	if len(u.GetFromHead()) > 0 {
		if u.from, err = decodeHead(u.FromHead); err != nil {
			return fmt.Errorf("from_head: %w", err)
		}
	} else if len(u.GetFromValue()) > 0 {
		return errors.New("from_value needs from_head")
	}
	if len(u.GetToHead()) > 0 {
		if u.to, err = decodeHead(u.ToHead); err != nil {
			return fmt.Errorf("to_head: %w", err)
		}
	}
	if u.GetToUndecided() && len(u.ToSha256) != sha256.Size {
		return fmt.Errorf("to_sha256 has %d bytes, want %d", len(u.ToSha256), sha256.Size)
	}
	return check.Version(u.GetKey(), &coord.Version{Head: u.from, Value: u.GetFromValue()})
}

// decide is the coord.UpdateFunc of an undo.
func (u *undo) decide(found coord.State, now time.Time) (coord.Mutation, any) {
	switch {
	case u.hasEarlierContent(&found, now):
		return coord.Mutation{}, pb.UndoChangesResponse_OUTCOME_ALREADY_UNDONE
	case u.Keep || !u.unchanged(&found, now):
		return coord.Mutation{}, pb.UndoChangesResponse_OUTCOME_CONFLICT
	case !u.from.Live(now):
		return coord.Mutation{Kind: coord.MutationDelete}, pb.UndoChangesResponse_OUTCOME_DELETED
	}
	earlier := coord.Mutation{Kind: coord.MutationSet, Value: u.FromValue, Type: u.from.Type, Expires: u.from.Expires}
	return earlier, pb.UndoChangesResponse_OUTCOME_RESTORED
}

// unchanged reports whether nobody has written the key since the later backup.
func (u *undo) unchanged(found *coord.State, now time.Time) bool {
	id := u.to.Change()
	collected := id == coord.ChangeID{} || found.Change == coord.ChangeID{}
	// A collected tombstone leaves no id. That of an undecided version may be an invention of the export.
	if collected || u.ToUndecided {
		return u.hasLaterContent(found, now)
	}
	return found.Change == id
}

func (u *undo) hasEarlierContent(found *coord.State, now time.Time) bool {
	if !u.from.Live(now) {
		return !found.Exists
	}
	return existsLike(found, &u.from) && bytes.Equal(found.Value, u.FromValue)
}

func (u *undo) hasLaterContent(found *coord.State, now time.Time) bool {
	if !u.to.Live(now) {
		return !found.Exists
	}
	sum := sha256.Sum256(found.Value)
	return existsLike(found, &u.to) && bytes.Equal(sum[:], u.ToSha256)
}

// existsLike reports whether a key has a value with the type and the expiry of h.
func existsLike(found *coord.State, h *coord.Head) bool {
	return found.Exists && found.Type == h.Type && found.Expires == h.Expires
}
