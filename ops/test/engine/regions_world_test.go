package engine_test

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

var seed = flag.Uint64("seed", 1, "selects the keys, and the moments at which a region is lost")

// roundTrip is the round trip between two regions. A message within a region takes almost no time.
const roundTrip = 100 * time.Millisecond

// regions has one coordinator and one storage node in each of three regions. The only client is in region 0, and the
// metadata store is in region 2.
type regions struct {
	*cluster.Cluster
	path path
}

// inRegionsOnBothPaths runs a test with locks, and in one round.
func inRegionsOnBothPaths(t *testing.T, test func(*testing.T, regions)) {
	onBothPaths(t, func(t *testing.T, p path) { inRegions(t, p, test) })
}

func inRegions(t *testing.T, p path, test func(*testing.T, regions)) {
	config := cluster.Config{Seed: *seed, Latency: 10 * time.Microsecond, ClusterStore: true}
	cluster.InVirtualTime(t, func(t *testing.T) {
		w := regions{cluster.New(t, p.of(config)), p}
		for _, n := range w.Nodes() {
			n.Zone = "region-of-" + n.ID
			w.AddCoordinator(func(o *engine.Options) { o.Zone = n.Zone })
		}
		w.Bootstrap()
		for i, co := range w.Coordinators {
			for j, n := range w.Nodes() {
				if i != j {
					co.Route(n).SetRoundTrip(roundTrip)
				}
			}
			if i != 2 {
				co.Metadata.SetRoundTrip(roundTrip)
			}
		}
		// The coordinator caches the tenant, and learns the distances.
		var last regionalRequest
		for range 10 {
			last = w.request()
			w.Must(write(coord.Quorum)(last))
		}
		// A quorum may have spared the same region each time. Rounds of Paxos would give up on that one too early.
		w.Must(read(coord.All)(last))
		test(t, w)
	})
}

// setReach cuts off or reconnects region 2, with its coordinator, its storage node and the metadata store.
func (w regions) setReach(reach cluster.Reach) {
	for i := range 2 {
		w.Coordinators[i].Route(w.Nodes()[2]).Set(reach)
		w.Coordinators[i].Metadata.Set(reach)
		w.Coordinators[2].Route(w.Nodes()[i]).Set(reach)
	}
}

// operations returns the kinds of requests, with their costs on the cluster's path.
func (w regions) operations() []operation {
	if w.path == withLocks {
		return transactions(4) // No other request depends on the path.
	}
	return slices.Concat(otherOperations, transactions(2))
}

// request returns a request for a new key.
func (w regions) request() regionalRequest {
	return regionalRequest{ctx: w.Context(), engine: w.Engine(), key: fmt.Sprint(w.Rand.Uint64())}
}

// prepare returns a request for a new key, which exists if the operation needs that.
func (w regions) prepare(op operation) regionalRequest {
	if w.path == withLocks {
		time.Sleep(10 * roundTrip) // The last transaction unlocks its keys, and opens its record again.
	}

	r := w.request()
	if op.reads {
		w.Must(write(coord.Quorum)(r))
	}
	if op.keyed {
		r.idempotencyKey = r.key
	}
	return r
}

// trips sends a request, and returns the round trips that the request took, to a tenth. An error ends the test.
func (w regions) trips(send func(regionalRequest) error, r regionalRequest) float64 {
	began := time.Now()
	w.Must(send(r))
	return float64(time.Since(began).Round(roundTrip/10)) / float64(roundTrip)
}

// openRecords leaves open transaction records in the coordinator's pool, also in place of those with a former name.
func (w regions) openRecords() {
	for range 2 {
		w.Must(transferOne(w.request()))
	}
}
