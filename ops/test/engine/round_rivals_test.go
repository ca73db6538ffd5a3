package engine_test

import (
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// rival is a request that competes for x with transactions in one round.
type rival struct {
	name string
	adds bool // adds is set if each request adds 1 to x.
	// send sends a request. far is a key with other replicas than x.
	send func(s *side, far string) error
}

var rivals = []rival{
	{"a plain writer", false, func(s *side, _ string) error { return s.write("x", "0", 0) }},
	{"an incrementer", true, func(s *side, _ string) error {
		req := appending("x")
		req.Update = func(found coord.State, _ time.Time) (coord.Mutation, any) {
			n, _ := strconv.Atoi(string(found.Value))
			return coord.Mutation{Kind: coord.MutationSet, Value: []byte(strconv.Itoa(n + 1))}, nil
		}
		return s.update(req)
	}},
	{"a transaction with locks", true, func(s *side, far string) error {
		_, err := s.transact(cluster.Transfer(far, "x", 1))
		return err
	}},
}

func rivalScenarios() (scenarios []scenario) {
	for _, r := range rivals {
		for _, distance := range []time.Duration{0, 30 * time.Millisecond} {
			for _, coordinator := range []string{"the same", "another"} {
				name := fmt.Sprintf("%s at %s coordinator and rounds do not starve each other, %v from the nodes",
					r.name, coordinator, distance)
				scenarios = append(scenarios, scenario{name, nil, func(w *world) {
					r.compete(w, map[string]*side{"the same": w.a, "another": w.b}[coordinator], distance)
				}})
			}
		}
	}
	return scenarios
}

// compete lets the rival send requests from a side, and a send transfers, both without a pause. None may fail.
func (r rival) compete(w *world, from *side, distance time.Duration) {
	const trips, least = 600, 10
	near, far := w.spread()
	for _, s := range []*side{w.a, w.b} {
		for _, n := range w.Nodes() {
			s.Route(n).SetRoundTrip(distance)
		}
		for i := range 20 {
			s.put(fmt.Sprint("the coordinator learns the distance ", i), "v")
		}
	}

	var transfers, requests atomic.Int64
	stop := repeat(w, 2, func(client int) error {
		if client == 0 {
			defer requests.Add(1)
			return r.send(from, far)
		}
		defer transfers.Add(1)
		time.Sleep(time.Nanosecond) // Messages that leave at the same moment arrive in any order.
		_, err := w.a.transact(cluster.Transfer("x", near, 1))
		return err
	})
	time.Sleep(trips * (distance + 2*latency))
	stop()

	if transfers.Load() < least || requests.Load() < least {
		w.Errorf("%d transfers and %d other requests, want %d of each", transfers.Load(), requests.Load(), least)
	}
	w.expectValues(values{near: fmt.Sprint(transfers.Load())})
	if r.adds {
		w.expectValues(values{"x": fmt.Sprint(10 - transfers.Load() + requests.Load())})
	}
}
