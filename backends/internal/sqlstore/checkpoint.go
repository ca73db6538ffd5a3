package sqlstore

import (
	"context"
	"fmt"

	"github.com/pairdb/coordinator/coord"
)

// Checkpoint implements coord.Metadata.
func (s *Store) Checkpoint(ctx context.Context, name string) (data []byte, err error) {
	err = s.read(ctx, fmt.Sprintf("get checkpoint %q", name), func(tx Tx) error {
		found, err := tx.Get([]any{&data}, "SELECT data FROM checkpoints WHERE name = $1", name)
		if found && data == nil {
			data = []byte{} // A nil result would mean that there is no checkpoint.
		}
		return err
	})
	return data, err
}

// SaveCheckpoint implements coord.Metadata.
func (s *Store) SaveCheckpoint(ctx context.Context, name string, data []byte) error {
	doing := fmt.Sprintf("save checkpoint %q", name)
	if len(data) > coord.MaxCheckpoint {
		return fmt.Errorf("%s: it has %d bytes, want at most %d", doing, len(data), coord.MaxCheckpoint)
	}
	return s.update(ctx, doing, func(tx Tx) error {
		if data == nil {
			return tx.Exec("DELETE FROM checkpoints WHERE name = $1", name)
		}
		return tx.Exec("INSERT INTO checkpoints (name, data) VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET data = "+
			"excluded.data", name, data)
	})
}
