package recipes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/rpc/client"
)

// Booking occupies a room from Start until just before End, in Unix seconds.
type Booking struct {
	ID    string `json:"id"`
	Start int64  `json:"start"`
	End   int64  `json:"end"`
}

// Book stores a booking unless another one overlaps, and reports whether the booking has the room.
// After an error, the call can be repeated.
func Book(ctx context.Context, db *client.Client, room string, b Booking) (booked bool, _ error) {
	if b.End <= b.Start {
		return false, fmt.Errorf("got %v, want a start before the end", b)
	}
	prefix, prefixErr := client.KeyPrefix("booking", room)
	start, startErr := client.MakeKey("booking", room, b.Start+1)
	key, keyErr := client.MakeKey("booking", room, b.End)
	if err := errors.Join(prefixErr, startErr, keyErr); err != nil {
		return false, err
	}

	err := db.Transact(ctx, func(tx *client.Tx) error {
		// If any booking overlaps, then the first one that ends after the start does.
		found, err := tx.List(client.Range{Prefix: prefix, Start: start, Limit: 1})
		if err != nil {
			return err
		}
		for _, entry := range found {
			var next Booking
			if err := json.Unmarshal(entry.Value, &next); err != nil {
				return err
			}
			if next.Start < b.End {
				booked = next == b
				return nil
			}
		}
		booked = true
		return putJSON(tx, key, b)
	})
	return booked && err == nil, err
}
