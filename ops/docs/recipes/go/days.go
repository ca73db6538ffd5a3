package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/rpc/client"
)

// Record stores an event. The id tells apart the events of one millisecond.
func Record(ctx context.Context, db *client.Client, at time.Time, id, text string) error {
	key, err := client.MakeKey("event", at.Truncate(time.Millisecond), id) // A time in a key has whole milliseconds.
	if err != nil {
		return err
	}
	return db.Put(ctx, key, []byte(text))
}

// EventsOf returns the request that lists the events from the first day to the last, both included.
// Each day is given as its midnight, in any time zone.
func EventsOf(first, last time.Time) (client.ListRequest, error) {
	start, startErr := client.MakeKey("event", first)
	end, endErr := client.MakeKey("event", last.AddDate(0, 0, 1))
	return client.ListRequest{Start: start, End: end, Values: true}, errors.Join(startErr, endErr)
}

// NextKey returns the first key with the prefix that follows key, or "".
func NextKey(ctx context.Context, db *client.Client, prefix, key string) (string, error) {
	for entry, err := range db.List(ctx, client.ListRequest{Prefix: prefix, After: key, Limit: 1}) {
		return entry.Key, err
	}
	return "", nil
}

// NextKeyIn does the same in a transaction, whose ranges have no field After.
func NextKeyIn(tx *client.Tx, prefix, key string) (string, error) {
	found, err := tx.List(client.Range{Prefix: prefix, Start: key + "\x01", Limit: 1})
	if len(found) == 0 {
		return "", err
	}
	return found[0].Key, err
}
