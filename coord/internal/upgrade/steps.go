package upgrade

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/storename"
)

// Stores is what the steps need to know about the idempotency stores.
type Stores struct {
	// Name returns the name of the configured store, and gives it one if it has none.
	Name func(context.Context, *coord.Topology) (coord.StoreName, error)
	// Former is nil unless the metadata store is Postgres.
	Former coord.FormerRecords
}

// step brings a cluster to a version from the one before.
type step struct {
	to coord.ClusterVersion
	// convert changes only the next topology, so a refusal or a crash leaves the cluster as it was. It is nil if the
	// version needs no such change.
	convert func(ctx context.Context, next *coord.Topology) error
}

// steps returns one step for each cluster version.
//
// No step rewrites a key: values, leases, locks and receipts are read in all forms that they have ever had. The rest
// follows the new epoch atomically. The metadata store migrates its tables in the transaction that stores the epoch
// (sqlstore.Schema). A node begins its missing indexes in the commit that does, and builds them in the background.
func (s Stores) steps() []step {
	return []step{
		{2, nameMetadataStore}, // Nodes build the index by name.
		{3, nil},               // Stamped keys and revocations are only additions.
		{4, s.leavePostgres},   // Stored hints become dirty ranges. Nodes store a hash tree, and index their garbage.
		{5, nil},               // The ring stays without groups until an operator regroups it.
		{6, nil},               // Secondary indexes are only an addition.
		{7, nil},               // So are unique indexes.
		{8, nil},               // Tenants get a state, and page tokens a secret.
		{9, nil},               // Package reindex rebuilds any indexes.
	}
}

// convert takes next through the steps after a version.
func (s Stores) convert(ctx context.Context, from coord.ClusterVersion, next *coord.Topology) error {
	for _, step := range s.steps() {
		if step.to <= from || step.convert == nil {
			continue
		}
		if err := step.convert(ctx, next); err != nil {
			return fmt.Errorf("convert the cluster to version %d: %w", step.to, err)
		}
	}
	return nil
}

// nameMetadataStore gives the store an identity, without which a recovery could not fence it.
func nameMetadataStore(_ context.Context, next *coord.Topology) error {
	next.Store = cmp.Or(next.Store, rand.Text())
	return nil
}

// leavePostgres switches a cluster that has kept its idempotency records in Postgres to the configured store.
// The records cannot be moved, because they have only a hash of their tenant and key. So they stay where they are,
// as the previous store, until the last one has expired.
func (s Stores) leavePostgres(ctx context.Context, next *coord.Topology) (err error) {
	names := &next.Idempotency
	inPostgres := names.Current
	if storename.InPostgres(names.Previous) {
		inPostgres = names.Previous
	}
	// Version 1 names no store, so only the table can tell.
	if inPostgres.ID != "" && !storename.InPostgres(inPostgres) {
		return nil
	}

	var found coord.FormerSurvey
	if s.Former != nil {
		if found, err = s.Former.Survey(ctx, storename.NameKey(next)); err != nil {
			return err
		}
	}
	if inPostgres.ID != "" && inPostgres.ID != hex.EncodeToString(found.Name[:]) {
		return fmt.Errorf("%w: the cluster has idempotency records in %s, which is not its metadata database; "+
			"copy the rows of the table idempotency_records into the metadata database, "+
			"or give up those records with: coordinator idempotency switch -discard-records",
			coord.ErrUpgradeBlocked, inPostgres.Place)
	}

	if inPostgres == names.Current {
		configured, err := s.Name(ctx, next)
		if err != nil {
			return err
		}
		// A request asks only two stores, so an unfinished switch to Postgres can only be reversed.
		if names.Previous.ID != "" && names.Previous.ID != configured.ID {
			return fmt.Errorf("%w: the cluster still has idempotency records in %s; configure that store, "+
				"or give up all records with: coordinator idempotency switch -discard-records",
				coord.ErrUpgradeBlocked, names.Previous.Place)
		}
		names.Current = configured
		names.Since = next.Epoch
	}

	names.Previous = coord.StoreName{}
	names.Remaining = found.Remaining
	if found.Remaining > 0 {
		names.Previous = coord.StoreName{ID: storename.FormerPlace, Place: storename.FormerPlace}
	}
	return nil
}
