package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/limit"
)

// maxImports is how many imports a coordinator runs at once. Further imports wait.
const maxImports = 4

// Import writes each version to a quorum. A replica that holds a higher version keeps the higher version.
func (s *Service) Import(ctx context.Context, tenant string, versions []coord.KeyVersion) (coord.ImportResult, error) {
	end, err := s.beginImport(ctx, tenant, versions)
	if err != nil {
		return coord.ImportResult{}, err
	}
	defer end()
	bytes, need, now := 0, limit.Need{}, time.Now()
	for i := range versions {
		bytes += len(versions[i].Version.Value)
		if v := &versions[i]; v.Version.Live(now) {
			need[limit.Data] += int64(len(v.Key) + len(v.Version.Value))
		} else {
			need[limit.Names] += int64(coord.HeadBytes + len(v.Key))
		}
	}
	if err := s.gate.Limiter().Prepay(tenant, bytes); err != nil {
		return coord.ImportResult{}, err
	}
	if err := s.gate.Limiter().Store(tenant, need); err != nil {
		return coord.ImportResult{}, err
	}
	return s.Engine().Backups.Import(ctx, tenant, versions)
}

// beginImport validates an import, and waits until fewer than maxImports are running. The caller must call end.
func (s *Service) beginImport(ctx context.Context, tenant string, versions []coord.KeyVersion) (end func(), err error) {
	if err := check.Tenant(tenant); err != nil {
		return nil, err
	}
	for i := range versions {
		if err := checkVersion(&versions[i], s.gate.Checker.MaxValue()); err != nil {
			return nil, fmt.Errorf("%w: versions[%d]: %w", coord.ErrInvalidRequest, i, err)
		}
	}
	select {
	case s.imports <- struct{}{}:
		return func() { <-s.imports }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %d imports are in progress", coord.ErrOverloaded, maxImports)
	}
}

func checkVersion(v *coord.KeyVersion, maxValue int) error {
	if err := cmp.Or(check.Key(v.Key, true), check.Value(v.Version.Value, maxValue)); err != nil {
		return err
	}
	if v.Version.Tombstone && len(v.Version.Value) > 0 {
		return fmt.Errorf("a deletion has a value of %d bytes, want none", len(v.Version.Value))
	}
	if v.Version.Lock != nil {
		return errors.New("the version has the lock of a transaction, want none")
	}
	if v.Version.Stripped && len(v.Version.Value) > 0 {
		return fmt.Errorf("a version whose value was dropped has a value of %d bytes, want none", len(v.Version.Value))
	}
	if v.Version.Type != coord.TypeString && !v.Version.Stripped {
		return collection.Validate(v.Version.Type, v.Version.Value, 0) // A restore ignores the current limit on a collection's members.
	}
	return nil
}
