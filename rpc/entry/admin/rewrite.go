package admin

import (
	"bytes"
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// rewritesAtOnce is how many keys rewriteAll restores from a backup at the same time.
const rewritesAtOnce = 32

// rewriting is what rewriteAll does with one version from a backup.
type rewriting uint8

const (
	rewriteSkip  rewriting = iota
	rewriteKeep            // The key already has the backup's value.
	rewriteLeave           // The key has another value, but OnlyAbsent is set.
	rewriteChange
)

// rewriteAll writes the values from a backup as new versions, which replace even values written after the backup. Only
// keys whose value or expiry differs from the backup change. After an error, some keys may have been written.
func (e *Engine) rewriteAll(
	ctx context.Context, req *pb.ImportVersionsRequest, versions []coord.KeyVersion,
) (*pb.ImportVersionsResponse, error) {
	did := make([]rewriting, len(versions))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(rewritesAtOnce)
	for i := range versions {
		if versions[i].Version.Tombstone {
			continue
		}
		group.Go(func() (err error) {
			defer panics.Catch(&err)
			did[i], err = e.rewrite(ctx, req, &versions[i])
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	r := &pb.ImportVersionsResponse{Success: true}
	for i, d := range did {
		switch d {
		case rewriteSkip:
			r.Skipped++
		case rewriteKeep:
			r.Kept++
		case rewriteLeave:
			r.Kept++
			r.Newer++
		case rewriteChange:
			r.Written++
			if req.Plan {
				r.ChangedKeys = append(r.ChangedKeys, versions[i].Key)
			}
		}
	}
	return r, nil
}

func (e *Engine) rewrite(ctx context.Context, req *pb.ImportVersionsRequest, v *coord.KeyVersion) (rewriting, error) {
	decide := rewriteAs(&v.Version, req.OnlyAbsent)
	if req.Plan {
		found, err := e.Reads.Read(ctx, coord.ReadRequest{Tenant: req.TenantId, Key: v.Key, Level: coord.Quorum})
		absent := errors.Is(err, coord.ErrKeyNotFound)
		if err != nil && !absent {
			return rewriteSkip, err
		}
		_, response := decide(found.State(!absent), time.Now())
		return response.(rewriting), nil
	}
	var did rewriting
	done := make(chan error, 1)
	e.StartUpdate(ctx, coord.UpdateRequest{
		Tenant: req.TenantId, Key: v.Key, Update: decide, NeedsValue: true, Uncharged: true, Level: coord.Quorum,
	}, func(result coord.UpdateResult, err error) {
		did, _ = result.Response.(rewriting)
		done <- err
	})
	err := <-done
	return did, err
}

// rewriteAs returns a function that gives a key the value, type and expiry of v. With onlyAbsent, existing keys stay.
func rewriteAs(v *coord.Version, onlyAbsent bool) coord.UpdateFunc {
	return func(found coord.State, now time.Time) (coord.Mutation, any) {
		switch {
		case v.Expired(now):
			return coord.Mutation{}, rewriteSkip
		case found.Exists && found.Type == v.Type && found.Expires == v.Expires && bytes.Equal(found.Value, v.Value):
			return coord.Mutation{}, rewriteKeep
		case found.Exists && onlyAbsent:
			return coord.Mutation{}, rewriteLeave
		}
		return coord.Mutation{Kind: coord.MutationSet, Value: v.Value, Type: v.Type, Expires: v.Expires}, rewriteChange
	}
}
