package engine_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// exceeds checks that a transaction fails with an error that names a limit, and leaves x as it was.
func exceeds(w *world, limit int, req coord.TransactionRequest) {
	_, err := w.a.transact(req)
	w.expectFailure("the transaction", err, coord.ErrTransactionLimit, coord.NotApplied)
	expect(w, fmt.Sprintf("%q names %d", err, limit), strings.Contains(fmt.Sprint(err), fmt.Sprint(" ", limit, " ")),
		true)
	w.expectValues(values{"x": "10"})
	expect(w, "aborts", w.b.stats().Aborts, 0)
}

var limitScenarios = []scenario{
	{"too many keys", nil, func(w *world) {
		changes := numbered(coord.MaxTransactionKeys, "v")
		changes["x"] = "v"
		exceeds(w, coord.MaxTransactionKeys, writing(changes))
	}},
	{"too many undeclared keys", nil, func(w *world) {
		changes := numbered(coord.MaxUndeclaredKeys+1, "v")
		changes["x"] = "v"
		exceeds(w, coord.MaxUndeclaredKeys,
			cluster.Transaction(nil, []string{"x"}, func(values) values { return changes }))
	}},
	{"too large changes", nil, func(w *world) {
		half := strings.Repeat("v", coord.MaxChangedBytes/2)
		exceeds(w, coord.MaxChangedBytes, writing(values{"x": half, "y": half + "v"}))
	}},
	{"too large values", nil, func(w *world) {
		large := numbered(coord.MaxCollectedBytes>>20, strings.Repeat("v", 1<<20))
		for key, value := range large {
			w.a.put(key, value)
		}
		exceeds(w, coord.MaxCollectedBytes, cluster.Transaction(slices.Collect(maps.Keys(large)), []string{"x"},
			func(values) values { return values{"x": "v"} }))
	}},
	{"large values are locked, committed and recovered", nil, func(w *world) {
		large := strings.Repeat("v", 100*coord.ShortValueBytes)
		w.a.put("x", large)
		w.dieAfterCommit(cluster.Transaction(nil, []string{"x", "y"}, func(found values) values {
			return values{"y": found["x"]}
		}))
		expect(w, "both have the value", w.b.get("x") == large && w.b.get("y") == large, true)
	}},
	{"internal keys cannot be named", nil, func(w *world) {
		for _, key := range []string{coord.RecordKey("c1/0"), coord.ReceiptKey("k"), coord.LeaseKey("k")} {
			_, err := w.a.transact(snapshot(key))
			w.expectFailure("a transaction", err, coord.ErrInvalidRequest, coord.NotApplied)
		}
	}},
	{"a key that the function computes must be valid", nil, func(w *world) {
		for _, key := range []string{"", strings.Repeat("k", keyname.MaxBytes+1)} {
			_, err := w.a.transact(cluster.Transaction(nil, []string{"x"}, func(values) values {
				return values{"x": "v", key: "v"}
			}))
			w.expectFailure(fmt.Sprint("a key of ", len(key), " bytes"), err, coord.ErrInvalidRequest, coord.NotApplied)
		}
		w.expectValues(values{"x": "10"})
	}},
	{"an unknown tenant", nil, func(w *world) {
		req := transfer()
		req.Tenant = "unknown"
		_, err := w.a.transact(req)
		w.expectFailure("a transaction", err, coord.ErrTenantNotFound, coord.NotApplied)
	}},
}
