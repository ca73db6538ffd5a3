package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/merge"
	"github.com/pairdb/coordinator/ops/internal/backup/source"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// CheckResult describes a backup file that is complete and valid.
type CheckResult struct {
	*format.Contents
	Path     string              `json:"-"`
	Totals   []*format.TenantEnd `json:"totals"` // Totals has one entry for each tenant.
	Versions int64               `json:"versions"`
	Bytes    int64               `json:"bytes"`
}

func checked(b *source.File) CheckResult {
	c := CheckResult{Contents: b.Contents, Path: b.Path, Versions: b.End.Versions, Bytes: b.End.Bytes}
	for _, id := range c.Tenants {
		c.Totals = append(c.Totals, b.Totals[id])
	}
	return c
}

// findings is what a restore learns of each tenant, by id, while it verifies a file.
type findings struct {
	refused map[string]error // refused says why a coordinator would refuse one of the versions.
	orders  map[string]*merge.KeyOrder
}

// read opens and checks a file, and counts the versions to restore.
func (r *job) read(ctx context.Context, path string) (*source.File, error) {
	paths := slices.Clone(r.paths)
	if at := slices.Index(paths, path); at >= 0 {
		paths[at] = "-"
	}
	selected := int64(0) // selected counts the current tenant's versions that match Options.Prefixes.
	tenant := ""
	refused := map[string]error{}
	orders := map[string]*merge.KeyOrder{}
	b, err := r.Verify(ctx, r.reporter, path, r.opts.CommandLine(paths), func(b *format.Block) {
		switch b.Kind {
		case format.KindTenant:
			tenant = b.Tenant.ID
			selected = 0
			orders[tenant] = merge.NewKeyOrder(tenant)
		case format.KindVersions:
			orders[tenant].Add(b.Versions.Versions)
			versions := r.selected(b.Versions.Versions)
			for _, v := range versions {
				if !isRecord(v) {
					selected++
				}
			}
			if err := checkVersions(versions); err != nil && refused[tenant] == nil {
				refused[tenant] = fmt.Errorf("tenant %q cannot be restored: %s: %w",
					tenant, source.DisplayName(path), err)
			}
		case format.KindTenantEnd:
			id := b.TenantEnd.ID
			if (r.opts.Tenant == "" || r.opts.Tenant == id) && !b.TenantEnd.Gone && b.TenantEnd.Missing == "" {
				r.versions += selected
			}
		}
	})
	if part, ok := errors.AsType[*format.PartError](err); ok && part.Tenant != r.opts.Tenant && path != "-" {
		return nil, fmt.Errorf("%w; a restore with -tenant reads only that tenant's part", err)
	}
	if err != nil {
		return nil, err
	}
	r.findings[b] = findings{refused, orders}
	return b, nil
}

// checkVersions returns the error with which a coordinator would refuse to import the versions.
func checkVersions(versions []*format.Version) error {
	for _, v := range versions {
		head, _, err := headcodec.DecodeHead(v.Head, nil)
		if err = cmp.Or(err, check.Version(v.Key, &coord.Version{Head: head, Value: v.Value})); err != nil {
			return fmt.Errorf("key %q: %w", v.Key, err)
		}
	}
	return nil
}
