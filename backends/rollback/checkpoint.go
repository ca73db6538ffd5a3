package rollback

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// saveInterval is the least time between two periodic saves of the sampled idempotency records to the metadata store.
const saveInterval = 10 * time.Second

// checkpoint saves the newest sampled idempotency records in the metadata store, so that the next process can check
// that they still exist. A failed load or save is repeated later. Only the Detector's goroutine uses a checkpoint.
type checkpoint struct {
	store   coord.Checkpoints
	name    string
	samples *samples

	loaded  bool
	saved   []sample
	savedAt time.Time
}

// storedSample has bytes instead of strings, because JSON replaces invalid UTF-8.
type storedSample struct {
	Tenant         []byte          `json:"tenant"`
	Key            []byte          `json:"key"`
	IdempotencyKey []byte          `json:"idempotency_key"`
	Attempt        coord.AttemptID `json:"attempt"`
	Confirmed      time.Time       `json:"confirmed"`
	Until          time.Time       `json:"until"`
}

// load reads, once, which idempotency records the previous process had sampled, so that they are checked too.
func (c *checkpoint) load(ctx context.Context) {
	if c.loaded {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	data, err := c.store.Checkpoint(ctx, c.name)
	c.loaded = err == nil
	var stored []storedSample
	if err != nil || json.Unmarshal(data, &stored) != nil {
		return // The next save replaces an unreadable checkpoint.
	}
	for _, s := range stored {
		if s.Confirmed.After(time.Now()) {
			// The record was confirmed in the future, so the clock was set back and the expiry time is unreliable.
			continue
		}
		key := coord.IdempotentRequest{
			Tenant: string(s.Tenant), Key: string(s.Key), IdempotencyKey: string(s.IdempotencyKey),
		}
		c.saved = append(c.saved, sample{key: key, attempt: s.Attempt, confirmed: s.Confirmed, until: s.Until})
	}
	for _, s := range c.saved {
		c.samples.add(s)
	}
}

func (c *checkpoint) due() bool { return c.loaded && time.Since(c.savedAt) >= saveInterval }

// save writes the newest sampled records to the metadata store, unless the same samples were saved before.
func (c *checkpoint) save(ctx context.Context) {
	newest := c.samples.newest()
	if slices.EqualFunc(newest, c.saved, func(a, b sample) bool { return a.attempt == b.attempt }) {
		return
	}
	stored := make([]storedSample, len(newest))
	for i, s := range newest {
		stored[i] = storedSample{
			[]byte(s.key.Tenant), []byte(s.key.Key), []byte(s.key.IdempotencyKey), s.attempt, s.confirmed, s.until,
		}
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	c.savedAt = time.Now()
	if data, err := json.Marshal(stored); err == nil && c.store.SaveCheckpoint(ctx, c.name, data) == nil {
		c.saved = newest
	}
}
