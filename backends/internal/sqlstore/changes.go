package sqlstore

import (
	"context"

	"github.com/pairdb/coordinator/coord"
)

// ChangedRecords implements coord.Metadata. Without a log, the result is never complete.
func (s *Store) ChangedRecords(context.Context, coord.ChangeMark) (coord.RecordChanges, error) {
	return coord.RecordChanges{}, nil
}
