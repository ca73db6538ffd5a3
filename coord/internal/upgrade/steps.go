package upgrade

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/storename"
)

// Stores is what the steps need to know about the idempotency stores.
type Stores struct {
	// TTL is the lifetime of records, and Overlap that of a record whose write has just begun.
	TTL, Overlap time.Duration
	// PreviousPlace is that of the configured previous store, or empty.
	PreviousPlace string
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
		{9, s.letNodesDecide},  // Package reindex rebuilds any indexes.
	}
}

// convert takes next through the steps after a version.
func (s Stores) convert(ctx context.Context, from coord.ClusterVersion, next *coord.Topology, now time.Time) error {
	for _, step := range s.steps() {
		if step.to <= from || step.to > next.ClusterVersion() || step.convert == nil {
			continue
		}
		if err := step.convert(ctx, next); err != nil {
			return fmt.Errorf("convert the cluster to version %d: %w", step.to, err)
		}
	}

	names := &next.Idempotency
	// The nodes have got copies only since the cluster has left version 7, which is before its first named version.
	copiedFor := now.Sub(time.UnixMilli(int64(next.NamedFrom)))
	hasCopies := copiedFor >= s.Overlap && names.Previous.ID != coord.FormerStore
	names.Uncopied = next.NodesDecide() && names.Previous.ID != "" && !hasCopies
	return nil
}

// nameMetadataStore gives the store an identity, without which a recovery could not fence it.
func nameMetadataStore(_ context.Context, next *coord.Topology) error {
	next.Store = cmp.Or(next.Store, rand.Text())
	return nil
}

// leavePostgres ends the use of Postgres for idempotency records.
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

	if storename.InPostgres(names.Current) {
		if names.Previous.ID != "" {
			return nil // letNodesDecide refuses the unfinished switch to Postgres.
		}
		names.Current = coord.StoreName{ID: coord.ClusterStore, Place: coord.ClusterStore}
		names.Since = next.Epoch
	}
	names.Previous = coord.StoreName{}
	names.Remaining = found.Remaining
	if found.Remaining > 0 {
		names.Previous = coord.StoreName{ID: coord.FormerStore, Place: coord.FormerStore}
	}
	return nil
}

// letNodesDecide switches the cluster to the store on the storage nodes. The new epoch fences the attempts that still
// use another store, whose records are read for one more TTL.
func (s Stores) letNodesDecide(_ context.Context, next *coord.Topology) error {
	names := &next.Idempotency
	if names.Previous.ID != "" && names.Previous.ID != coord.FormerStore {
		return fmt.Errorf("%w: the cluster is switching its idempotency store, and needs %s for about %v more; "+
			"wait that long, and if that does not end it, run: coordinator idempotency switch -discard-records",
			coord.ErrUpgradeBlocked, names.Previous.Place, names.Remaining.Round(time.Second))
	}
	if names.Current.ID == coord.ClusterStore {
		return nil
	}

	if s.PreviousPlace != "" && s.PreviousPlace == names.Current.Place {
		return fmt.Errorf("%w: the cluster's records are in %s, which is configured as previous_idempotency; "+
			"make it the block idempotency again, and change the store after the upgrade",
			coord.ErrUpgradeBlocked, s.PreviousPlace)
	}

	unnamed := coord.StoreName{ID: coord.UnnamedStore, Place: "the configured store"}
	names.Previous = cmp.Or(names.Previous, names.Current, unnamed)
	names.Remaining = max(names.Remaining, s.Overlap)
	names.Current = coord.StoreName{ID: coord.ClusterStore, Place: coord.ClusterStore}
	names.Since = next.Epoch
	return nil
}
