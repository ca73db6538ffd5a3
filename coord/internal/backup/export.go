package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
	"github.com/pairdb/coordinator/coord/internal/protocol"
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

// Export passes the versions of all keys of a tenant to send, page by page, and ends with send's error if send
// fails. send owns the pages. Each version was the result of a quorum read at some time during the export.
// Export reads at most one page ahead, and at most Options.CopyRate bytes per second. Export tolerates the same
// node failures as a listing of keys.
func (s *Service) Export(ctx context.Context, req coord.ExportRequest, send func(coord.ExportPage) error) error {
	x := &export{service: s, ExportRequest: req, throttle: cluster.NewThrottle(s.options.CopyRate), limit: exportPage, window: firstExportWindow}
	if req.AcceptLoss {
		if req.Since != nil {
			return fmt.Errorf("%w: an export that accepts data loss cannot be incremental", coord.ErrInvalidRequest)
		}
		x.salvage = &salvage{failed: map[string]error{}}
	}
	for {
		began := time.Now()
		page, err := x.page(ctx)
		if err == nil && page.After != nil && s.cluster.InFlight.Yield(ctx, time.Since(began)) {
			x.limit = min(x.limit, busyExportPage)
		}
		if err == nil && page.After == nil {
			err = x.stillThere(ctx)
		}
		if err != nil {
			return err
		}
		if x.salvage != nil {
			page.Missing = x.salvage.missing()
		}
		if len(page.Versions) > 0 || page.After == nil {
			if err := send(page); err != nil {
				return err
			}
		}
		if x.After = page.After; x.After == nil {
			return nil
		}
	}
}

type export struct {
	service *Service
	coord.ExportRequest
	throttle *rate.Limiter
	limit    int      // limit is the number of keys to list at a time.
	window   int      // window is the number of keys to read concurrently.
	partial  bool     // partial is set once a node has failed to respond to this incremental export or the previous backup.
	salvage  *salvage // salvage is nil unless the export accepts data loss.
}

// page lists and reads the next page of the export, using the ring that is current now.
func (x *export) page(ctx context.Context) (coord.ExportPage, error) {
	if err := x.service.cluster.InFlight.Begin(); err != nil {
		return coord.ExportPage{}, err
	}
	defer x.service.cluster.InFlight.End()
	if own := x.service.cluster.View().Topology.Cluster; x.Cluster != "" && x.Cluster != own {
		return coord.ExportPage{}, fmt.Errorf("%w: the export is of cluster %s, but this is cluster %s", coord.ErrInvalidRequest, x.Cluster, own)
	}
	for {
		v, tenant, err := x.service.cluster.Tenants.Await(ctx, x.Tenant, time.Time{})
		if err != nil {
			return coord.ExportPage{}, err
		}
		if err := x.sameKeyspace(tenant); err != nil {
			return coord.ExportPage{}, err
		}
		var page coord.ExportPage
		found, next, err := x.list(ctx, v, tenant)
		if err == nil {
			found = slices.DeleteFunc(found, func(k cluster.FoundKey) bool { return coord.IsInternalKey(k.Key) })
			page, err = x.read(ctx, v, tenant, found, next)
		}
		stale := (*coord.StaleRingError)(nil)
		if !errors.As(err, &stale) {
			return page, err
		}
		if err := x.service.cluster.LearnRing(ctx, stale.Epoch); err != nil {
			return coord.ExportPage{}, err
		}
	}
}

func (x *export) sameKeyspace(tenant *coord.Tenant) error {
	if x.Keyspace == "" {
		x.Keyspace = tenant.Keyspace
	}
	if x.Keyspace != tenant.Keyspace {
		return fmt.Errorf("%w: tenant %q was deleted and created again", coord.ErrTenantNotFound, x.Tenant)
	}
	return nil
}

// stillThere returns ErrTenantNotFound if the tenant was deleted during the export. The tenant cache may not know yet.
func (x *export) stillThere(ctx context.Context) error {
	tenant, err := x.service.cluster.Tenants.Tenant(ctx, x.Tenant)
	if err != nil {
		return err
	}
	return x.sameKeyspace(&tenant)
}

// read fetches the values of the listed keys (found), until the page holds exportBytes.
func (x *export) read(ctx context.Context, v *cluster.View, tenant *coord.Tenant, found []cluster.FoundKey, next *coord.Position) (coord.ExportPage, error) {
	page := coord.ExportPage{Keyspace: x.Keyspace, After: next, Versions: make([]coord.KeyVersion, 0, len(found))}
	size := 0
	for at := 0; at < len(found); {
		window := found[at:min(at+x.window, len(found))]
		versions, err := x.versions(ctx, v, tenant, window)
		if err != nil {
			return coord.ExportPage{}, err
		}
		// A key that a transaction locked but never wrote has a tombstone with a zero ChangeID, and is not exported.
		versions = slices.DeleteFunc(versions, func(k coord.KeyVersion) bool { return k.Version.Change() == coord.ChangeID{} })
		bytes := 0
		for i := range versions {
			versions[i].Version.Lock = nil
			bytes += len(versions[i].Key) + len(versions[i].Version.Value)
		}
		page.Versions = append(page.Versions, versions...)
		size += bytes
		at += len(window)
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
			// The page is full. The next page lists the remaining keys again, with a limit that fits the size of the values.
			last := window[len(window)-1].Position
			page.After = &last
			x.limit = min(max(2*at, exportWindow), exportPage)
			return page, nil
		}
	}
	x.limit = min(2*x.limit, exportPage)
	return page, nil
}

// versions returns the version of each key, from a quorum read unless the scan has already returned a committed
// version with the value. A key that no longer exists has the zero version.
func (x *export) versions(ctx context.Context, v *cluster.View, tenant *coord.Tenant, window []cluster.FoundKey) ([]coord.KeyVersion, error) {
	if x.salvage != nil {
		return x.salvage.versions(v, window)
	}
	all := make([]coord.KeyVersion, len(window))
	var keys []kv.Key
	var at []int
	for i := range window {
		all[i].Key = window[i].Key
		if k := &window[i]; (k.Valued || k.Newest.Tombstone) && k.Committed(v, tenant) {
			all[i].Version = coord.Version{Head: k.Newest, Value: k.Value}
			continue
		}
		keys = append(keys, kv.Key{Tenant: tenant, Name: window[i].Key, Transfer: new(protocol.Transfer)})
		at = append(at, i)
	}
	if _, err := x.service.kv.ReadKeys(protocol.ModeRead, v, keys); err != nil {
		return nil, err
	}
	for n, i := range at {
		all[i].Version = keys[n].Transfer.Version
	}
	return all, x.service.locks.Settle(ctx, tenant.ID, all, false)
}
