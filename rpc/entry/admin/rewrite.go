package admin

import (
	"bytes"
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/coord"
)

// rewritesAtOnce is how many keys Service.Rewrite restores from a backup at the same time.
const rewritesAtOnce = 32

// Rewritten says what Service.Rewrite has done with the versions from a backup.
type Rewritten struct {
	Changed []string // Changed lists the keys that were written, or that a dry run would write.
	Kept    int64    // Kept counts the keys that were left alone.
	Differ  int64    // Differ counts the keys that differ from the backup, but were left alone because of OnlyAbsent.
	Skipped int64    // Skipped counts the versions that are deletions or have expired.
}

// RewriteOptions limit what Service.Rewrite does when restoring values from a backup.
type RewriteOptions struct {
	Plan       bool // Plan asks for a dry run, which only counts.
	OnlyAbsent bool // OnlyAbsent writes only keys that do not exist.
}

// rewriting is what Service.Rewrite does with one version from a backup.
type rewriting uint8

const (
	rewriteSkip  rewriting = iota
	rewriteKeep            // The key already has the backup's value.
	rewriteLeave           // The key has another value, but OnlyAbsent is set.
	rewriteChange
)

// Rewrite writes the values from a backup as new versions, which replace even values written after the backup. Only
// keys whose value or expiry differs from the backup change. After an error, some keys may have been written.
// As in Import, no limit for clients applies.
func (s *Service) Rewrite(
	ctx context.Context, tenant string, versions []coord.KeyVersion, opts RewriteOptions,
) (Rewritten, error) {
	end, err := s.beginImport(ctx, tenant, versions)
	if err != nil {
		return Rewritten{}, err
	}
	defer end()
	did := make([]rewriting, len(versions))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(rewritesAtOnce)
	for i := range versions {
		if versions[i].Version.Tombstone {
			continue
		}
		group.Go(func() (err error) {
			did[i], err = s.rewrite(ctx, tenant, &versions[i], opts)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return Rewritten{}, err
	}
	var r Rewritten
	for i, d := range did {
		switch d {
		case rewriteSkip:
			r.Skipped++
		case rewriteKeep:
			r.Kept++
		case rewriteLeave:
			r.Kept++
			r.Differ++
		case rewriteChange:
			r.Changed = append(r.Changed, versions[i].Key)
		}
	}
	return r, nil
}

func (s *Service) rewrite(
	ctx context.Context, tenant string, v *coord.KeyVersion, opts RewriteOptions,
) (rewriting, error) {
	decide := rewriteAs(&v.Version, opts.OnlyAbsent)
	if opts.Plan {
		found, err := s.Engine().Reads.Read(ctx, coord.ReadRequest{Tenant: tenant, Key: v.Key, Level: coord.Quorum})
		absent := errors.Is(err, coord.ErrKeyNotFound)
		if err != nil && !absent {
			return rewriteSkip, err
		}
		_, response := decide(found.State(!absent), time.Now())
		return response.(rewriting), nil
	}
	var did rewriting
	done := make(chan error, 1)
	s.Engine().StartUpdate(ctx, coord.UpdateRequest{
		Tenant: tenant, Key: v.Key, Update: decide, NeedsValue: true, Uncharged: true, Level: coord.Quorum,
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
