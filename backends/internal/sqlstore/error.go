package sqlstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/coord"
)

// Failed classifies the error of a database call, and returns nil for nil. An error meant for the caller, such as
// coord.ErrTenantNotFound, is returned unchanged. A rejected statement, an unsupported schema and an unreadable
// record are permanent errors. Any other error wraps coord.ErrMetadataUnavailable.
func Failed(ctx context.Context, doing string, err error, rejected func(error) bool) error {
	switch {
	case err == nil:
		return nil
	case IsResponse(err):
		return err
	case rejected(err) || errors.Is(err, coord.ErrCorrupt) || errors.Is(err, ErrUnsupportedSchema) ||
		errors.Is(err, coord.ErrClusterVersion):
		return fmt.Errorf("%s: %w", doing, err)
	}
	return Unavailable(ctx, doing, err)
}

// Unavailable wraps err in coord.ErrMetadataUnavailable.
// The result wraps a context error if and only if ctx has ended.
func Unavailable(ctx context.Context, doing string, err error) error {
	switch cause := ctx.Err(); {
	case cause != nil && !errors.Is(err, cause):
		err = fmt.Errorf("%w: %w", cause, err)
	case cause == nil && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)):
		err = fmt.Errorf("timed out waiting for a response: %v", err) // The store's own timeout has expired.
	}
	return fmt.Errorf("%w: %s: %w", coord.ErrMetadataUnavailable, doing, err)
}

// IsResponse reports whether an error is already meant for the caller, rather than a raw failure of the database.
func IsResponse(err error) bool {
	for _, known := range []error{
		coord.ErrTenantNotFound, coord.ErrTenantExists, coord.ErrMigrationConflict,
		coord.ErrNodeIDTaken, coord.ErrMetadataUnavailable,
	} {
		if errors.Is(err, known) {
			return true
		}
	}
	return false
}
