package engine_test

import (
	"time"

	"github.com/pairdb/coordinator/coord"
)

// reportingX returns a transfer, and a channel with the versions that it reports for x.
func reportingX() (coord.TransactionRequest, chan coord.ChangeID) {
	reports := make(chan coord.ChangeID, 10)
	req := transfer()
	req.Applied = func(key string, version coord.ChangeID, _ coord.Clock) {
		if key == "x" {
			reports <- version
		}
	}
	return req, reports
}

func (w *world) versionOfX() coord.ChangeID {
	found, err := w.b.read("x", coord.Quorum, 2*time.Second)
	w.Must(err)
	return found.Change
}

func (w *world) expectReport(reports chan coord.ChangeID, want coord.ChangeID) {
	time.Sleep(10 * time.Second)
	expect(w, "reports of x", len(reports), 1)
	if len(reports) > 0 {
		expect(w, "reported version of x", <-reports, want)
	}
}

// beforeOwnUnlock commits a transfer, and calls meanwhile before its coordinator can unlock x.
func beforeOwnUnlock(w *world, meanwhile func()) chan coord.ChangeID {
	req, reports := reportingX()
	w.a.mustTransact(afterCheck(req, func() { w.a.hold(on("x", coord.CallPrepare)) }))
	meanwhile()
	w.a.heal()
	return reports
}

var appliedScenarios = []scenario{
	{"only the last writer of a batch reports the version", nil, func(w *world) {
		first, ofFirst := reportingX()
		last, ofLast := reportingX()
		together(w, first, last)
		w.expectReport(ofFirst, coord.ChangeID{})
		w.expectReport(ofLast, w.versionOfX())
	}},
	{"the version of another coordinator's unlock is reported", nil, func(w *world) {
		reports := beforeOwnUnlock(w, func() { w.expectValues(values{"x": "9"}) })
		w.expectReport(reports, w.versionOfX())
	}},
	{"a write that replaces the lock has a later version than the reported one", nil, func(w *world) {
		reported := <-beforeOwnUnlock(w, func() { w.b.put("x", "later") })
		expect(w, "the write is later", reported.Timestamp != 0 && reported.Timestamp < w.versionOfX().Timestamp, true)
	}},
	{"a commit in doubt is reported once it is found", nil, func(w *world) {
		req, reports := reportingX()
		_, err := w.a.transact(afterCheck(req, func() { loseCommitResponses(w) }))
		w.expectFailure("the transfer", err, coord.ErrNoQuorum, coord.InDoubt)
		w.expectReport(reports, w.versionOfX())
	}},
	{"a failed commit is not reported", nil, func(w *world) {
		req, reports := reportingX()
		w.dieBeforeCommit(req)
		w.a.heal()
		time.Sleep(10 * time.Second)
		expect(w, "reports of x", len(reports), 0)
	}},
}
