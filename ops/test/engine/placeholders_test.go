package engine_test

import (
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

// placeholderTime is long enough for a coordinator to drop its placeholders, and too short for the garbage collection.
const placeholderTime = 1500 * time.Millisecond

// refuseBookings books the folder, and then tries that for n further keys.
func refuseBookings(w *world, n int) {
	w.a.mustTransact(booking("d/first"))
	for i := range n {
		req := booking(fmt.Sprint("d/refused", i))
		if i%2 == 0 {
			req.IdempotencyKey = fmt.Sprint(i) // Such a transaction commits its receipt.
		}
		w.a.mustTransact(req)
	}
	time.Sleep(moment)
}

// refusedRecords counts what the nodes store of the refused bookings.
func refusedRecords(w *world) (n int) {
	for _, node := range w.Nodes() {
		for _, item := range node.Contents() {
			if strings.HasPrefix(item.Position.Key, "d/refused") {
				n++
			}
		}
	}
	return n
}

var placeholderScenarios = []scenario{
	{"refused inserts leave nothing on the nodes", finds(mutant.KeepsPlaceholders), func(w *world) {
		refuseBookings(w, 20)
		time.Sleep(placeholderTime)
		expect(w, "records", refusedRecords(w), 0)

		w.b.put("d/refused1", "later")
		w.expectValues(values{"d/refused0": "", "d/refused1": "later"})
	}},
	{"deleting a key that never existed leaves nothing on the nodes", nil, func(w *world) {
		w.a.mustTransact(writing(values{"d/refused": "", "x": ""}))
		time.Sleep(placeholderTime)
		expect(w, "records", refusedRecords(w), 0)
		w.expectValues(values{"x": ""})
	}},
	{"refusals fill no scan with a node away" + beforeUpgrade, finds(mutant.ListsPlaceholders), func(w *world) {
		w.Node("n1").SetReach(cluster.Rejected)
		refuseBookings(w, 20)
		time.Sleep(placeholderTime)
		before := w.a.stats().ScannedNames
		w.a.list(folder(everything))
		expect(w, "names in two scans", w.a.stats().ScannedNames-before, 2)
		w.Node("n2").CheckIndex()

		w.Node("n1").SetReach(cluster.Up)
		returned := w.Now()
		w.Until("the placeholders are collected", func() bool { return refusedRecords(w) == 0 })
		expect(w, "they have waited like tombstones", w.Now()-returned >= cluster.TombstoneGrace, false)
	}},
	{"a placeholder stays while it hides a failed write", finds(mutant.DropsPlaceholderEarly), func(w *world) {
		w.a.mustTransact(booking("d/0"))
		holder := onMinority(w, func() error { return w.b.write("d/1", "failed", 0) })
		w.a.Route(holder).Set(cluster.Rejected)
		w.b.Route(holder).Set(cluster.Rejected)
		w.a.mustTransact(booking("d/1"))
		time.Sleep(placeholderTime)

		hiding := 0
		for _, node := range w.Nodes() {
			if coord.IsPlaceholder("d/1", new(node.Head("d/1"))) {
				hiding++
			}
		}
		expect(w, "replicas with the placeholder", hiding, 2)
	}},
	{"a backup can build on one from before a refused insert", nil, func(w *world) {
		full := w.expectBackup(w.beginBackup(nil), values{"x": "10", "y": "10"})
		refuseBookings(w, 20)
		time.Sleep(placeholderTime)
		w.expectBackup(w.beginBackup(full), values{"d/first": "booked", "x": "10", "y": "10"})
	}},
}
