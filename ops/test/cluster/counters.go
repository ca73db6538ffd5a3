package cluster

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// increment is a request that appends its id to a counter.
type increment struct {
	attempt
	id     string
	before string // the count that it found, in decimal
}

func (i increment) String() string { return fmt.Sprintf("%s found=%s %v", i.id, i.before, i.attempt) }

// Counter increments one key with conditional updates, half of them with an
// idempotency key. The value lists the ids of the increments, which shows that
// each took effect at most once, and at the count that it reported.
func Counter(clients int) Workload {
	const key = "counter"
	return func(c *Cluster) func() {
		var mu sync.Mutex
		var increments []increment
		for range clients {
			c.Client(400*time.Millisecond, func() {
				id := c.uniqueID()
				before, a := c.update(key, id, func(found string) (coord.Mutation, string) {
					return coord.Mutation{Kind: coord.MutationSet, Value: []byte(found + " " + id)}, strconv.Itoa(strings.Count(found, " "))
				})
				mu.Lock()
				defer mu.Unlock()
				increments = append(increments, increment{a, id, before})
			})
		}
		return func() {
			final := strings.Fields(c.Get(key))
			if err := checkCounter(increments, final); err != nil {
				c.Errorf("counter %v: %v:%s", final, err, lines(increments))
			}
		}
	}
}

func checkCounter(increments []increment, final []string) error {
	for _, i := range increments {
		at := slices.Index(final, i.id)
		switch {
		case at >= 0 && slices.Contains(final[at+1:], i.id):
			return fmt.Errorf("%s took effect twice", i.id)
		case at >= 0 && i.outcome == notApplied:
			return fmt.Errorf("%s took effect, but was reported as not applied", i.id)
		case i.outcome == succeeded && strconv.Itoa(at) != i.before:
			return fmt.Errorf("%s found the count %s, but is at position %d", i.id, i.before, at)
		}
	}
	return nil
}
