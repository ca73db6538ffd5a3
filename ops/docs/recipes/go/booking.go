package recipes

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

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
	if strings.Contains(room, "/") || b.Start < 0 || b.End <= b.Start || b.End >= 1e12 {
		return false, fmt.Errorf("got %q and %v, want a room without a slash, and a start before the end", room, b)
	}
	value, err := json.Marshal(b)
	if err != nil {
		return false, err
	}
	prefix := "booking/" + room + "/"
	key := func(end int64) string { return fmt.Sprintf("%s%012d", prefix, end) }
	err = db.Transact(ctx, func(tx *client.Tx) error {
		// If any booking overlaps, then the first one that ends after the start does.
		found, err := tx.List(client.Range{Prefix: prefix, Start: key(b.Start + 1), Limit: 1})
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
		tx.Put(key(b.End), value)
		booked = true
		return nil
	})
	return booked && err == nil, err
}
