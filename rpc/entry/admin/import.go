package admin

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// maxImports is how many imports a coordinator runs at once. Further imports wait.
const maxImports = 4

// Import writes each version to a quorum. A replica that holds a higher version keeps the higher version.
// No limit for clients applies, because whatever a cluster has held must be restorable.
func (s *Service) Import(ctx context.Context, tenant string, versions []coord.KeyVersion) (coord.ImportResult, error) {
	end, err := s.beginImport(ctx, tenant, versions)
	if err != nil {
		return coord.ImportResult{}, err
	}
	defer end()
	return s.Engine().Backups.Import(ctx, tenant, versions)
}

// beginImport validates an import, and waits until fewer than maxImports are running. The caller must call end.
func (s *Service) beginImport(ctx context.Context, tenant string, versions []coord.KeyVersion) (end func(), err error) {
	if err := check.Tenant(tenant); err != nil {
		return nil, err
	}
	for i := range versions {
		if err := check.Version(versions[i].Key, &versions[i].Version); err != nil {
			return nil, check.Invalid("versions[%d]: %w", i, err)
		}
	}
	select {
	case s.imports <- struct{}{}:
		return func() { <-s.imports }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %d imports are in progress", coord.ErrOverloaded, maxImports)
	}
}
