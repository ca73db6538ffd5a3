package recipes

import (
	"context"
	"iter"
	"log"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/rpc/client"
)

// Register announces an instance until ctx ends. If the process dies, the announcement expires after ttl.
// Register fails only if the service and the address make no valid key.
func Register(ctx context.Context, db *client.Client, service, address string, ttl time.Duration) error {
	key, err := client.MakeKey("service", service, address)
	if err != nil {
		return err
	}
	ticker := time.NewTicker(ttl / 3)
	defer ticker.Stop()
	for ctx.Err() == nil {
		// A shutdown does not cancel the write, which could otherwise arrive after the deletion.
		attempt, cancel := context.WithTimeout(context.WithoutCancel(ctx), ttl/3)
		if _, err := db.Write(attempt, client.WriteRequest{Key: key, TTL: ttl}); err != nil {
			log.Printf("%s was not renewed: %v", key, err) // The next write brings an expired key back.
		}
		cancel()
		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
	}
	attempt, cancel := context.WithTimeout(context.WithoutCancel(ctx), ttl/3)
	defer cancel()
	_ = db.Delete(attempt, key) // If the deletion fails, the key expires.
	return nil
}

// Discover yields the sorted addresses of a service: at once, and after each change. An error ends the iteration.
func Discover(ctx context.Context, db *client.Client, service string) iter.Seq2[[]string, error] {
	return func(yield func([]string, error) bool) {
		prefix, err := client.KeyPrefix("service", service)
		if err != nil {
			yield(nil, err)
			return
		}
		live := map[string]bool{}
		first := true
		var last []string
		for update, err := range db.Watch(ctx, client.WatchRequest{Prefix: prefix, Relist: true}) {
			if err != nil {
				yield(nil, err)
				return
			}
			if update.Reset { // The watch lists all keys anew.
				clear(live)
			}
			for _, change := range update.Changes {
				address, err := lastPart(change.Key)
				if err != nil {
					yield(nil, err)
					return
				}
				if change.Deleted {
					delete(live, address)
				} else {
					live[address] = true
				}
			}
			addresses := slices.Sorted(maps.Keys(live))
			if update.Resync || (!first && slices.Equal(addresses, last)) { // The list is incomplete during a resync.
				continue
			}
			first, last = false, addresses
			if !yield(slices.Clone(addresses), nil) {
				return
			}
		}
	}
}
