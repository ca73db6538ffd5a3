package recipes

import (
	"context"
	"errors"
	"strings"

	"github.com/pairdb/coordinator/rpc/client"
)

// PlaceOrder stores an order together with its event. A repetition with the same id changes nothing.
func PlaceOrder(ctx context.Context, db *client.Client, id, order string) error {
	_, err := db.Commit(ctx, client.TransactRequest{
		Compare: []client.Comparison{client.IfAbsent("order/" + id)},
		Then: []client.Step{
			{Kind: client.StepWrite, Key: "order/" + id, Value: []byte(order)},
			{Kind: client.StepWrite, Key: "outbox/" + id, Value: []byte(order)},
		},
	})
	return err
}

// Relay publishes each event at least once, in any order. The function publish must return nil only when the
// receiver has the event. Relay runs until ctx ends or an error occurs. After an error, call Relay again.
func Relay(ctx context.Context, db *client.Client, publish func(id, event string) error) error {
	// A watch reports the existing keys, and then each new key, whatever its name.
	for update, err := range db.Watch(ctx, client.WatchRequest{Prefix: "outbox/", Relist: true}) {
		if err != nil {
			return err
		}
		for _, change := range update.Changes {
			if change.Deleted {
				continue
			}
			event, err := db.Read(ctx, client.ReadRequest{Key: change.Key})
			if errors.Is(err, client.ErrKeyNotFound) {
				continue // The event has been published meanwhile.
			} else if err != nil {
				return err
			}
			if err := publish(strings.TrimPrefix(change.Key, "outbox/"), string(event.Value)); err != nil {
				return err
			}
			// If the event has been replaced meanwhile, it stays, and the watch reports it again.
			_, err = db.Commit(ctx, client.TransactRequest{
				Compare: []client.Comparison{client.IfVersion(change.Key, event.Version)},
				Then:    []client.Step{{Kind: client.StepDelete, Key: change.Key}},
			})
			if err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}
