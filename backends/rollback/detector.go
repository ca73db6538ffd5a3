package rollback

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/idempotency"
)

const (
	checkInterval = time.Second
	// callTimeout limits each call of a store in the background.
	callTimeout = time.Second
)

// Options configure a Detector. All fields except TTL and Wall are required.
type Options struct {
	Store coord.Idempotency
	// TTL is how long Store keeps records. The default is coord.DefaultIdempotencyTTL.
	TTL time.Duration
	// Wall is the clock by which Store's records expire. The default is time.Now.
	Wall func() time.Time
	// Checkpoints passes the sampled records, which must still exist later, to the next process with the same NodeID.
	Checkpoints coord.Checkpoints
	NodeID      string
	// Warn is called each time that records are found missing. Calls do not overlap.
	Warn func(message string)
}

// sharded is a store whose parts can lose records independently. Each shard is sampled separately.
type sharded interface {
	// Shard returns the part of the store that has a record. A store has at most a few dozen shards.
	Shard(coord.IdempotentRequest) int
}

// Detector wraps an idempotency store and notices lost records. A Detector is safe for concurrent use.
type Detector struct {
	coord.Idempotency
	opts    Options
	samples *samples
	losses  atomic.Uint64

	stop    context.CancelFunc
	running sync.WaitGroup
}

// Watch starts a Detector. Closing the Detector closes the store.
func Watch(opts Options) *Detector {
	opts.TTL = cmp.Or(opts.TTL, coord.DefaultIdempotencyTTL)
	if opts.Wall == nil {
		opts.Wall = time.Now
	}
	shard := func(coord.IdempotentRequest) int { return 0 }
	if store, ok := opts.Store.(sharded); ok {
		shard = store.Shard
	}
	ctx, stop := context.WithCancel(context.Background())
	d := &Detector{Idempotency: opts.Store, opts: opts, samples: newSamples(shard), stop: stop}
	d.running.Go(func() { d.run(ctx) })
	return d
}

// Losses returns how many checks have found that records are missing.
func (d *Detector) Losses() uint64 { return d.losses.Load() }

// AssignVersion implements coord.Idempotency.
func (d *Detector) AssignVersion(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint,
	attempt coord.AttemptID, version coord.Head, response []byte,
) (coord.IdempotencyRecord, error) {
	// The record is expected to exist for nine tenths of the TTL, in case the store's clock runs faster than this one.
	// Round drops the monotonic reading, which stops while a machine sleeps.
	until := d.opts.Wall().Round(0).Add(d.opts.TTL - d.opts.TTL/10)
	record, err := d.Idempotency.AssignVersion(ctx, key, fp, attempt, version, response)
	s := sample{key: key, attempt: attempt, confirmed: time.Now(), until: until}
	if err == nil && s.matches(&record) {
		d.samples.assigned(s, &version)
	}
	return record, err
}

// Complete implements coord.Idempotency.
func (d *Detector) Complete(
	ctx context.Context, key coord.IdempotentRequest, version coord.Head, level coord.Level,
) error {
	d.samples.completed(key, &version)
	return d.Idempotency.Complete(ctx, key, version, level)
}

// Close implements coord.Idempotency. Close saves the sampled records in the metadata store, which must still be open.
func (d *Detector) Close() error {
	d.stop()
	d.running.Wait()
	return d.Idempotency.Close()
}

func (d *Detector) run(ctx context.Context) {
	saved := checkpoint{store: d.opts.Checkpoints, name: "idempotency-samples/" + d.opts.NodeID, samples: d.samples}
	defer saved.save(context.WithoutCancel(ctx))
	for backoff.Sleep(ctx, checkInterval) {
		saved.load(ctx)
		lost := d.check(ctx)
		if lost || saved.due() {
			saved.save(ctx)
		}
	}
}

// check looks up all sampled idempotency records in the store, and reports whether any is missing.
func (d *Detector) check(ctx context.Context) bool {
	var lost []sample
	for _, shard := range d.samples.byShard() {
		lost = append(lost, d.checkShard(ctx, shard)...)
	}
	if len(lost) == 0 {
		return false
	}
	first := slices.MinFunc(lost, byConfirmation)
	d.losses.Add(1)
	d.opts.Warn(fmt.Sprintf("lost idempotency records: the store no longer has a record that it confirmed at %s, "+
		"and others may be missing; "+
		"a retry of such a request takes effect again", first.confirmed.UTC().Format(time.RFC3339)))
	return true
}

// checkShard looks up the sampled records of one part of the store, oldest first, and returns the missing ones.
func (d *Detector) checkShard(ctx context.Context, samples []sample) (lost []sample) {
	var found *sample
	for _, s := range samples {
		record, err := d.lookUp(ctx, s.key)
		switch {
		case err != nil && !errors.Is(err, idempotency.ErrOlderCopy):
			// A failed lookup proves no loss of records, and the health check reports an unresponsive store.
			return lost
		case s.matches(&record):
			if found != nil {
				d.samples.remove(*found)
			}
			found = &s
		default:
			d.samples.remove(s)
			if d.opts.Wall().Before(s.until) {
				lost = append(lost, s)
			}
		}
	}
	return lost
}

// lookUp reads a record through AssignVersion, which changes nothing because attempt id 0 never holds a reservation.
func (d *Detector) lookUp(ctx context.Context, key coord.IdempotentRequest) (coord.IdempotencyRecord, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return d.Idempotency.AssignVersion(ctx, key, coord.Fingerprint{}, coord.AttemptID{},
		coord.Head{Timestamp: 1, Writer: coord.Writer{ID: "lookup"}}, nil)
}
