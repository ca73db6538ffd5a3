package backup

import (
	"cmp"
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// Import writes versions from a backup to all replicas of their keys. It
// returns once a quorum holds each version or a higher one. Newer versions
// are never replaced, so an import can be repeated. Versions keep their
// clocks and change ids. Nobody may change their slices. If it fails,
// some versions may have been imported.
//
// If a key was deleted after the backup and its tombstone was collected since,
// an import restores the key.
func (s *Service) Import(ctx context.Context, tenantID string, versions []coord.KeyVersion) (result coord.ImportResult, err error) {
	if err := s.cluster.Begin(); err != nil {
		return result, err
	}
	defer s.cluster.End()
	for len(versions) > 0 {
		v, tenant, err := s.cluster.AwaitTenant(ctx, tenantID, time.Time{})
		if err != nil {
			return result, err
		}
		n := min(importWindow, len(versions))
		keys := make([]kv.Key, n)
		for i := range n {
			transfer := &protocol.Transfer{Restored: backdated(versions[i].Version)}
			keys[i] = kv.Key{Tenant: tenant, Name: versions[i].Key, Transfer: transfer}
		}
		if _, err := s.kv.ReadKeys(protocol.ModeRestore, v, keys); err != nil {
			return result, err
		}
		for _, key := range keys {
			t := key.Transfer
			// A restored version gets a higher ballot if a replica has promised one.
			switch newer := t.Version.Compare(&t.Restored.Head) > 0 && t.Version.Change() != t.Restored.Change(); {
			case newer:
				result.Kept++
				result.Newer++
			case t.Sent:
				result.Written++
			default:
				result.Kept++
			}
		}
		if ctx.Err() != nil {
			return result, cluster.AbandonError(ctx)
		}
		versions = versions[n:]
	}
	return result, nil
}

// backdated returns a version with the timestamp at which it took effect. A later ballot
// means nothing in another cluster, where it could replace a newer change.
func backdated(v coord.Version) *coord.Version {
	v.Timestamp = cmp.Or(v.Origin(), v.Timestamp)
	if v.History != nil && v.Timestamp == v.History.Plain.Timestamp {
		v.Writer = v.History.Plain.Writer
	}
	return &v
}
