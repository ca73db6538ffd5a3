package sqlstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/coord"
)

// Failed returns the error of an attempt to do something; nil if err is nil. A response such as
// coord.ErrTenantNotFound stays as it is. A statement that the database rejected, an unsupported schema
// and a record that cannot be read are plain errors. Any other error wraps coord.ErrMetadataUnavailable.
func Failed(ctx context.Context, doing string, err error, rejected func(error) bool) error {
	switch {
	case err == nil:
		return nil
	case IsResponse(err):
		return err
	case rejected(err) || errors.Is(err, coord.ErrCorrupt) || errors.Is(err, ErrUnsupportedSchema) || errors.Is(err, coord.ErrClusterVersion):
		return fmt.Errorf("%s: %w", doing, err)
	}
	return Unavailable(ctx, coord.ErrMetadataUnavailable, doing, err)
}

// Unavailable returns an error of a kind that says that a store did not respond.
// It wraps the error of ctx exactly if ctx has ended.
func Unavailable(ctx context.Context, kind error, doing string, err error) error {
	switch cause := ctx.Err(); {
	case cause != nil && !errors.Is(err, cause):
		err = fmt.Errorf("%w: %w", cause, err)
	case cause == nil && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)):
		err = fmt.Errorf("timed out waiting for a response: %v", err) // the deadline was the store's own
	}
	return fmt.Errorf("%w: %s: %w", kind, doing, err)
}

// IsResponse reports whether an error is a response to the caller, and no failure
// of the database.
func IsResponse(err error) bool {
	for _, known := range []error{
		coord.ErrTenantNotFound, coord.ErrTenantExists, coord.ErrMigrationConflict, coord.ErrNodeIDTaken, coord.ErrMetadataUnavailable,
	} {
		if errors.Is(err, known) {
			return true
		}
	}
	return false
}
