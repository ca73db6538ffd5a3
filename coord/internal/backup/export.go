package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ring"
)

const (
	// A page of an export ends once its values add up to exportBytes.
	exportBytes = 1 << 20
	// A page of an export has at most exportPage keys, or busyExportPage while many client requests are in flight.
	exportPage     = 1000
	busyExportPage = 250
	// A window is the number of keys that are read or written concurrently. All values of a window are in memory,
	// so the window of an export grows while values are small and shrinks while values are large.
	firstExportWindow = 4
	exportWindow      = 32
	importWindow      = 64
	offerWindow       = 256 // An import writes this many versions at a time.
)

// reader is what an export reads from: a snapshot, quorums, or the replicas that are left.
type reader interface {
	// list returns the next keys, and the position after which the listing continues.
	list(context.Context, *cluster.View, *coord.Tenant, coord.ListRequest) ([]cluster.FoundKey, *coord.Position, error)
	// versions returns the version of each of some listed keys. A key that no longer exists has the zero version.
	versions(context.Context, *cluster.View, *coord.Tenant, []cluster.FoundKey) ([]coord.KeyVersion, error)
	// complete adds to a finished page what the client must know besides the versions.
	complete(*coord.ExportPage)
}

// reader returns the reader that req asks for.
func (s *Service) reader(ctx context.Context, req *coord.ExportRequest) (reader, error) {
	switch {
	case req.AcceptLoss && (req.Since != nil || req.Snapshot != nil):
		return nil, fmt.Errorf("%w: an export that accepts data loss cannot be incremental, or read a snapshot",
			coord.ErrInvalidRequest)
	case req.AcceptLoss:
		return new(salvage), nil
	case req.Snapshot == nil:
		return quorumReader{s.kv, s.locks}, nil
	}
	v := s.cluster.View()
	if err := checkCluster(v, req.Snapshot.Cluster); err != nil {
		return nil, err
	}
	// Another coordinator may have made the cut, at an epoch with other replication factors than this one knows.
	if v.Topology.Epoch < req.Snapshot.Epoch {
		if err := s.cluster.LearnRing(ctx, req.Snapshot.Epoch); err != nil {
			return nil, err
		}
	}
	return newSnapshotReader(req, s.options.Commit, cluster.NewThrottle(s.options.CopyRate))
}

// checkCluster returns ErrInvalidRequest unless id is the cluster's id.
func checkCluster(v *cluster.View, id string) error {
	if own := v.Topology.Cluster; id != own {
		return fmt.Errorf("%w: the backup is of cluster %s, but this is cluster %s", coord.ErrInvalidRequest, id, own)
	}
	return nil
}

// Export passes the versions of all keys of a tenant to send, page by page, and ends with send's error if send fails.
// send owns the pages. Export reads at most one page ahead, and at most Options.CopyRate bytes per second.
// A minority of each key's replicas may be missing. The export of a snapshot fails with coord.ErrNotInSnapshot if
// more replicas were missing from the start, and with coord.ErrSnapshotLost if too many have lost the snapshot since.
func (s *Service) Export(ctx context.Context, req coord.ExportRequest, send func(coord.ExportPage) error) error {
	ctx = guard.Pinned(ctx) // A locked key is read by the tenant's id, after a wait in which the id may be reused.
	from, err := s.reader(ctx, &req)
	if err != nil {
		return err
	}
	x := &export{
		cluster: s.cluster, ExportRequest: req, reader: from, throttle: cluster.NewThrottle(s.options.CopyRate),
		limit: exportPage, window: firstExportWindow,
	}
	for {
		began := time.Now()
		page, err := x.page(ctx)
		if errors.Is(err, coord.ErrSnapshotLost) {
			s.lost.Add(1)
		}
		if err == nil && page.After != nil && s.cluster.InFlight.Yield(ctx, time.Since(began)) {
			x.limit = min(x.limit, busyExportPage)
		}
		// The keys of a deleted tenant are being purged, so its export could end early and still look complete.
		if err == nil && page.After == nil {
			err = x.stillThere(ctx)
		}
		if err != nil {
			return err
		}

		x.reader.complete(&page)
		if len(page.Versions) > 0 || page.After == nil {
			if err := send(page); err != nil {
				return err
			}
		}

		x.After = page.After
		if x.After == nil {
			return nil
		}
	}
}

type export struct {
	cluster *cluster.Cluster
	coord.ExportRequest
	reader   reader
	throttle *rate.Limiter
	limit    int // limit is the number of keys to list at a time.
	window   int // window is the number of keys to read concurrently.
}

// page lists and reads the next page of the export.
func (x *export) page(ctx context.Context) (coord.ExportPage, error) {
	if err := x.cluster.InFlight.Begin(); err != nil {
		return coord.ExportPage{}, err
	}
	defer x.cluster.InFlight.End()
	if x.Cluster != "" {
		if err := checkCluster(x.cluster.View(), x.Cluster); err != nil {
			return coord.ExportPage{}, err
		}
	}

	for {
		v, tenant, err := x.cluster.Tenants.Await(ctx, x.Tenant, time.Time{})
		if err != nil {
			return coord.ExportPage{}, err
		}
		// Otherwise an export could continue in a later tenant with the same id, and mix the keys of both.
		if err := x.sameKeyspace(tenant); err != nil {
			return coord.ExportPage{}, err
		}

		var page coord.ExportPage
		found, next, err := x.reader.list(ctx, v, tenant, coord.ListRequest{
			Span: ring.Everything(), Keyspace: x.Keyspace, After: x.After, Limit: x.limit,
			Skip: coord.NotBackedUp(x.Records), // The record that decides a lock is read by its name.
		})
		if err == nil {
			page, err = x.read(ctx, v, tenant, found, next)
		}

		if errors.Is(err, errAgain) {
			continue
		}
		stale, ok := errors.AsType[*coord.StaleRingError](err)
		if !ok {
			return page, err
		}
		if err := x.cluster.LearnRing(ctx, stale.Epoch); err != nil {
			return coord.ExportPage{}, err
		}
	}
}

func (x *export) sameKeyspace(tenant *coord.Tenant) error {
	x.Keyspace = cmp.Or(x.Keyspace, tenant.Keyspace)
	if x.Keyspace != tenant.Keyspace {
		return fmt.Errorf("%w: tenant %q was deleted and created again", coord.ErrTenantNotFound, x.Tenant)
	}
	return nil
}

// stillThere returns ErrTenantNotFound if the tenant was deleted during the export. The tenant cache may not know yet.
func (x *export) stillThere(ctx context.Context) error {
	tenant, err := x.cluster.Tenants.Tenant(ctx, x.Tenant)
	if err != nil {
		return err
	}
	return x.sameKeyspace(&tenant)
}

// read fetches the values of the listed keys (found), until the page holds exportBytes.
func (x *export) read(
	ctx context.Context, v *cluster.View, tenant *coord.Tenant, found []cluster.FoundKey, next *coord.Position,
) (coord.ExportPage, error) {
	page := coord.ExportPage{Keyspace: x.Keyspace, After: next, Versions: make([]coord.KeyVersion, 0, len(found))}
	page.PartitionBy = tenant.PartitionBy
	size := 0
	for at := 0; at < len(found); {
		window := found[at:min(at+x.window, len(found))]
		versions, err := x.reader.versions(ctx, v, tenant, window)
		if err != nil {
			return coord.ExportPage{}, err
		}

		// An incremental export keeps a key that was never written: the previous backup may have judged that the
		// transaction which has locked the key would create it.
		if x.Snapshot == nil || x.Since == nil {
			versions = slices.DeleteFunc(versions, unwritten)
		}

		bytes := 0
		for i := range versions {
			// The transaction's record is not exported, so nothing could decide a restored lock.
			versions[i].Version.Lock = nil
			bytes += len(versions[i].Key) + len(versions[i].Version.Value)
		}
		page.Versions = append(page.Versions, versions...)
		size += bytes
		at += len(window)

		// The window follows the size of the values, so that small ones need few round trips, and large ones little
		// memory.
		switch {
		case bytes > exportBytes:
			x.window = max(x.window/2, 1)
		case bytes < exportBytes/4:
			x.window = min(2*x.window, exportWindow)
		}

		if err := cluster.Spend(ctx, x.throttle, int64(bytes)); err != nil {
			return coord.ExportPage{}, cluster.AbandonError(ctx)
		}
		if size >= exportBytes && at < len(found) {
			// The page is full. The next page lists the remaining keys again,
			// with a limit that fits the size of the values.
			page.After = new(found[at-1].Position)
			x.limit = min(max(2*at, exportWindow), exportPage)
			return page, nil
		}
	}

	if size >= exportBytes { // The nodes that send no values need not list more keys than the values of a page allow.
		x.limit = min(max(len(found), exportWindow), exportPage)
	} else {
		x.limit = min(2*x.limit, exportPage)
	}
	return page, nil
}

// unwritten reports whether a key has no version, or only the tombstone that a transaction's lock leaves behind.
func unwritten(k coord.KeyVersion) bool { return k.Version.Change() == coord.ChangeID{} }
