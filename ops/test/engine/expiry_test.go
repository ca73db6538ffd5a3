package engine_test

import (
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

var expiryScenarios = []scenario{
	{"a snapshot that sees an expiry sees the round before it", finds(mutant.ExpiryIsNoChange), func(w *world) {
		w.sweepDuringPayment(snapshot("hold", "paid"))
	}},
	{"ranges that show an expiry show the round before it", finds(mutant.ExpiryIsNoChange), func(w *world) {
		w.sweepDuringPayment(cluster.OnRanges(nil, nil, cluster.Folder("hold", 2), cluster.Folder("paid", 2)))
	}},
	{"values that expire one after another do not starve a range", nil, func(w *world) {
		const sessions = 400
		first := time.Now().Add(time.Second)
		for i := range sessions {
			expiry := first.Add(time.Duration(i) * latency / 2)
			w.Must(w.a.write(fmt.Sprint("session/", i), "v", time.Until(expiry)))
		}
		time.Sleep(time.Until(first))
		found := w.b.mustTransact(cluster.OnRanges(nil, nil, cluster.Folder("session/", 2*sessions)))
		expect(w, fmt.Sprint("most sessions are among the ", len(found), " found"), len(found) > sessions/2, true)
	}},
}

// sweepDuringPayment lets a round find the key "hold" live, and write "paid" only after the hold's expiry.
// That expiry falls between the sweeper's collect and its check.
func (w *world) sweepDuringPayment(sweeper request) {
	w.Must(w.a.write("hold", "held", moment))
	hold, err := w.b.read("hold", coord.All, time.Second)
	w.Must(err)
	expiry := time.Unix(0, hold.Expires)
	time.Sleep(moment / 2)

	payment := cluster.Transaction([]string{"hold"}, []string{"paid"}, func(found values) values {
		time.Sleep(time.Until(expiry) + moment)
		return values{"paid": found["hold"]}
	})
	paid := start(w, func() values { return w.a.mustTransact(payment) })

	time.Sleep(time.Until(expiry) - latency)
	seen := w.b.mustTransact(sweeper)
	expect(w, "the hold as the payment has found it", paid()["hold"], "held")
	expect(w, "the path of the payment", w.a.stats().Paths[coord.PathOneRound], 1)
	expect(w, "the hold as the sweeper has found it", seen["hold"], "")
	expect(w, "the payment as the sweeper has found it", seen["paid"], "held")
}
