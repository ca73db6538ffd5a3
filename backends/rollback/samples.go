package rollback

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
)

const (
	// For each interval of slotLength and each shard of the store, one idempotency record is later checked for loss.
	slotLength = 100 * time.Millisecond
	// A write's idempotency record is checked for loss only if the write completes within pendingFor of
	// getting a version.
	pendingFor = time.Minute
	// maxPending and maxSamples limit the remembered idempotency records of unfinished and of completed writes.
	// Further records are not checked for loss.
	maxPending = 1 << 14
	maxSamples = 1 << 10
)

// sample is an idempotency record that the store has confirmed, and that must therefore still be there later.
type sample struct {
	key       coord.IdempotentRequest
	attempt   coord.AttemptID
	confirmed time.Time
	until     time.Time // until is a time before which the record certainly does not expire.
}

func (s *sample) matches(r *coord.IdempotencyRecord) bool {
	return r.State >= coord.RecordAssigned && r.Attempt == s.attempt
}

func byConfirmation(a, b sample) int { return a.confirmed.Compare(b.confirmed) }

// assignment identifies an idempotency record together with the version that the request's write got.
type assignment struct {
	key       coord.IdempotentRequest
	timestamp int64
	writer    coord.Writer
}

type slot struct {
	shard  int
	number int64
}

// samples selects the idempotency records that are checked for loss. The methods are safe for concurrent use.
type samples struct {
	shard func(coord.IdempotentRequest) int

	mu sync.Mutex
	// pending holds the idempotency records of writes that have a version but have not completed. Only on completion
	// may such a record be chosen for the checks for loss.
	pending map[assignment]sample
	last    map[slot]sample
}

func newSamples(shard func(coord.IdempotentRequest) int) *samples {
	return &samples{shard: shard, pending: map[assignment]sample{}, last: map[slot]sample{}}
}

func (all *samples) slotOf(s sample) slot {
	return slot{all.shard(s.key), s.confirmed.UnixNano() / int64(slotLength)}
}

func (all *samples) assigned(s sample, version *coord.Head) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if len(all.pending) < maxPending {
		all.pending[assignment{s.key, version.Timestamp, version.Writer}] = s
	}
}

func (all *samples) completed(key coord.IdempotentRequest, version *coord.Head) {
	a := assignment{key, version.Timestamp, version.Writer}
	all.mu.Lock()
	s, ok := all.pending[a]
	delete(all.pending, a)
	all.mu.Unlock()
	if ok {
		all.add(s)
	}
}

// add remembers the idempotency record s for later checks for loss. Only the latest record of each shard and interval
// of slotLength is kept, up to maxSamples records.
func (all *samples) add(s sample) {
	at := all.slotOf(s)
	all.mu.Lock()
	defer all.mu.Unlock()
	other, taken := all.last[at]
	if (taken && !s.confirmed.Before(other.confirmed)) || (!taken && len(all.last) < maxSamples) {
		all.last[at] = s
	}
}

// remove stops checking the idempotency record s for loss. A later record that has replaced s stays.
func (all *samples) remove(s sample) {
	at := all.slotOf(s)
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.last[at].attempt == s.attempt {
		delete(all.last, at)
	}
}

// byShard drops expired records, and returns those to check for loss, by shard of the store and oldest first.
func (all *samples) byShard() map[int][]sample {
	now := time.Now()
	all.mu.Lock()
	defer all.mu.Unlock()
	maps.DeleteFunc(all.pending, func(_ assignment, s sample) bool { return now.Sub(s.confirmed) > pendingFor })
	maps.DeleteFunc(all.last, func(_ slot, s sample) bool { return !now.Before(s.until) })
	shards := map[int][]sample{}
	for at, s := range all.last {
		shards[at.shard] = append(shards[at.shard], s)
	}
	for _, shard := range shards {
		slices.SortFunc(shard, byConfirmation)
	}
	return shards
}

// newest returns, for each shard of the store, the newest idempotency record that is checked for loss, oldest first.
func (all *samples) newest() (newest []sample) {
	for _, shard := range all.byShard() {
		newest = append(newest, shard[len(shard)-1])
	}
	slices.SortFunc(newest, byConfirmation)
	return newest
}
