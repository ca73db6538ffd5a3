//go:build ci || soak

package faults

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

const (
	// jobPrefix has a hash tag, so the partition rule decides whether a listing asks one set of replicas or all.
	jobPrefix      = "job/{q}"
	jobsPerListing = 5
)

// queue has one producer, and one consumer that lists the first jobs and deletes them. Its listings skip the growing
// gap of deleted names, and must still show a job that is inserted there.
type queue struct {
	round *round

	mu      sync.Mutex
	waiting map[string]bool // These jobs were acknowledged, and the consumer has not tried to delete them.
	taken   map[string]bool // The consumer has tried to delete these jobs. True means that it has succeeded.
}

func newQueue(r *round) *queue {
	return &queue{round: r, waiting: map[string]bool{}, taken: map[string]bool{}}
}

// produce adds job number n. One job in four is overdue, and sorts among the finished ones.
func (q *queue) produce(n int, rng *rand.Rand) {
	due := n
	if rng.IntN(4) == 0 {
		due = rng.IntN(n + 1)
	}
	key := fmt.Sprintf("%s%06d-%d", jobPrefix, due, n)
	if err := q.round.client.Put(context.Background(), key, []byte("job")); err != nil {
		return
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	// The consumer can be faster than the acknowledgement.
	if _, tried := q.taken[key]; !tried {
		q.waiting[key] = true
	}
}

// consume checks the first jobs, and deletes them. It returns how many it has listed.
func (q *queue) consume(ctx context.Context) (int, error) {
	expected := q.waitingJobs()
	var listed []string
	for e, err := range q.round.client.List(ctx, client.ListRequest{Prefix: jobPrefix, Limit: jobsPerListing}) {
		if err != nil {
			return 0, err
		}
		listed = append(listed, e.Key)
	}

	for _, key := range expected {
		beyond := len(listed) == jobsPerListing && key > listed[len(listed)-1]
		if !beyond && !slices.Contains(listed, key) {
			q.round.t.Errorf("the first jobs are %q, without the acknowledged job %s", listed, key)
		}
	}
	for _, key := range listed {
		if err := q.finish(ctx, key); err != nil {
			return 0, err
		}
	}
	return len(listed), nil
}

func (q *queue) waitingJobs() []string {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.Collect(maps.Keys(q.waiting))
}

func (q *queue) finish(ctx context.Context, key string) error {
	err := q.round.client.Delete(ctx, key)

	q.mu.Lock()
	defer q.mu.Unlock()
	if q.taken[key] {
		q.round.t.Errorf("the job %s was listed after its deletion", key)
	}
	delete(q.waiting, key)
	q.taken[key] = err == nil
	return err
}

// judge empties the queue, which shows that no job was missed.
func (q *queue) judge() {
	t := q.round.t
	t.Logf("%d jobs were taken under faults, and %d were left", len(q.taken), len(q.waiting))
	if len(q.taken) == 0 {
		t.Error("no job was taken")
	}
	for listed := jobsPerListing; listed == jobsPerListing; {
		harness.Eventually(t, time.Minute, func() (err error) {
			listed, err = q.consume(t.Context())
			return err
		})
	}
}
