package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord"
)

const (
	// exportBytes is the size of values at which a page of an export ends.
	exportBytes = 1 << 20
	// exportPage is the greatest number of keys in a page.
	exportPage = 1000
	// A window is the number of keys that are read or written at the same
	// time. The window of an export grows while values are small and shrinks
	// while they are large, because all values of a window are in memory.
	firstExportWindow = 4
	exportWindow      = 32
	importWindow      = 64
)

// transfer carries a version from or to a read: the version to restore, or the
// version that it found.
type transfer struct {
	restored *coord.Version // nil for an export
	found    coord.Version
	sent     bool // to at least one replica
	complete bool // all replicas have answered
}

func (t *transfer) done(best *coord.Version, sent, complete bool) {
	t.found, t.sent, t.complete = *best, sent, complete
}

// restores reports whether the read restores a version.
func (r *read) restores() bool { return r.transfer != nil && r.transfer.restored != nil }

// supersedes reports whether the read restores a later change than that of a version.
func (r *read) supersedes(h *coord.Head) bool {
	return r.restores() && h.Origin() < r.transfer.restored.Origin()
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

// Export passes everything that is held for a tenant to send, page by page.
// Each version is the one that a quorum read found at some time during the
// export. Export ends with send's error if send fails. The receiver owns the
// pages. It reads at most one page ahead, and at most Options.CopyRate bytes
// per second. It works as long as Keys does when nodes fail.
func (c *Coordinator) Export(ctx context.Context, req coord.ExportRequest, send func(coord.ExportPage) error) error {
	x := &export{c: c, ExportRequest: req, throttle: newThrottle(c.options.CopyRate), limit: exportPage, window: firstExportWindow}
	for {
		page, err := x.page(ctx)
		if err == nil && page.After == nil {
			err = x.stillThere(ctx)
		}
		if err != nil {
			return err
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
	c *Coordinator
	coord.ExportRequest
	throttle *rate.Limiter
	limit    int  // keys to list at a time
	window   int  // keys to read at a time
	partial  bool // a storage node did not answer (see list)
}

// page reads the next page with the current ring.
func (x *export) page(ctx context.Context) (coord.ExportPage, error) {
	c := x.c
	if err := c.begin(); err != nil {
		return coord.ExportPage{}, err
	}
	defer c.ended()
	for {
		v, tenant, err := c.awaitTenant(ctx, x.Tenant, time.Time{})
		if err != nil {
			return coord.ExportPage{}, err
		}
		if err := x.sameKeyspace(tenant); err != nil {
			return coord.ExportPage{}, err
		}
		found, next, err := x.list(ctx, v, tenant)
		stale := (*coord.StaleRingError)(nil)
		if errors.As(err, &stale) {
			if err := c.learnRing(ctx, stale.Epoch); err != nil {
				return coord.ExportPage{}, err
			}
			continue
		}
		if err != nil {
			return coord.ExportPage{}, err
		}
		found = slices.DeleteFunc(found, func(k foundKey) bool { return coord.IsLeaseKey(k.Key) })
		return x.read(ctx, v, tenant, found, next)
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

// stillThere returns ErrTenantNotFound if the tenant was deleted during the
// export, before this coordinator knew about it.
func (x *export) stillThere(ctx context.Context) error {
	tenant, err := x.c.Tenant(ctx, x.Tenant)
	if err != nil {
		return err
	}
	return x.sameKeyspace(&tenant)
}

// read reads the values of found keys, up to the size of a page.
func (x *export) read(ctx context.Context, v *view, tenant *coord.Tenant, found []foundKey, next *coord.Position) (coord.ExportPage, error) {
	page := coord.ExportPage{Keyspace: x.Keyspace, After: next}
	size := 0
	for at := 0; at < len(found); {
		window := found[at:min(at+x.window, len(found))]
		versions, err := x.versions(v, tenant, window)
		if err != nil {
			return coord.ExportPage{}, err
		}
		bytes := 0
		for i := range versions {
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
		if err := spend(ctx, x.throttle, int64(bytes)); err != nil {
			return coord.ExportPage{}, abandonError(ctx)
		}
		if size >= exportBytes && at < len(found) {
			// The remaining keys are listed again, next time no more than
			// needed.
			last := window[len(window)-1].Position
			page.After = &last
			x.limit = min(max(2*at, exportWindow), exportPage)
			return page, nil
		}
	}
	x.limit = min(2*x.limit, exportPage)
	return page, nil
}

// versions reads keys at quorum. A tombstone is not read, because its head is
// complete. Keys that no longer exist are omitted.
func (x *export) versions(v *view, tenant *coord.Tenant, window []foundKey) ([]coord.KeyVersion, error) {
	all := make([]coord.KeyVersion, len(window))
	var keys []errandKey
	var transfers []*transfer
	var at []int
	for i := range window {
		all[i].Key = window[i].Key
		if window[i].newest.Tombstone {
			all[i].Version.Head = window[i].newest
			continue
		}
		keys = append(keys, errandKey{tenant, window[i].Key})
		transfers = append(transfers, new(transfer))
		at = append(at, i)
	}
	if _, err := x.c.runTransfers(noErrand, v, keys, transfers); err != nil {
		return nil, err
	}
	for n, i := range at {
		all[i].Version = transfers[n].found
	}
	return slices.DeleteFunc(all, func(k coord.KeyVersion) bool { return !k.Version.Exists() }), nil
}

// Import writes versions from a backup to all replicas of their keys. It
// returns once a quorum holds each version or a greater one. Newer versions
// are never replaced, so an import can be repeated. Versions keep their
// clocks and change ids. Nobody may change their slices. If it fails,
// some versions may have been imported.
//
// If a key was deleted after the backup and its tombstone was collected since,
// an import restores the key.
func (c *Coordinator) Import(ctx context.Context, tenantID string, versions []coord.KeyVersion) (result coord.ImportResult, err error) {
	if err := c.begin(); err != nil {
		return result, err
	}
	defer c.ended()
	for len(versions) > 0 {
		v, tenant, err := c.awaitTenant(ctx, tenantID, time.Time{})
		if err != nil {
			return result, err
		}
		n := min(importWindow, len(versions))
		keys := make([]errandKey, n)
		transfers := make([]*transfer, n)
		for i := range n {
			keys[i] = errandKey{tenant, versions[i].Key}
			transfers[i] = &transfer{restored: backdated(versions[i].Version)}
		}
		if _, err := c.runTransfers(errandRestore, v, keys, transfers); err != nil {
			return result, err
		}
		for _, t := range transfers {
			// A restored version gets a greater ballot if a replica has promised one.
			switch newer := t.found.Compare(&t.restored.Head) > 0 && t.found.Change() != t.restored.Change(); {
			case newer:
				result.Kept++
				result.Newer++
			case t.sent:
				result.Written++
			default:
				result.Kept++
			}
		}
		if ctx.Err() != nil {
			return result, abandonError(ctx)
		}
		versions = versions[n:]
	}
	return result, nil
}
