package pebble

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/ring"
)

// wholeReport asks a voucher about all names of the keyspace t.
func wholeReport() coord.ReportRequest {
	division := coord.NewDivision([]ring.Token{0}, []coord.Part{0})
	return coord.ReportRequest{
		Share:  coord.Share{Keyspace: "t", Division: division, Parts: division.Parts},
		Ranges: []coord.Rows{{Keyspace: "t"}}, Tail: time.Minute,
	}
}

func plainVersion(timestamp int64) coord.Version {
	return coord.Version{Head: coord.Head{Timestamp: timestamp, Writer: coord.Writer{ID: "c"}}, Value: []byte("v")}
}

func TestReports_DigestsFollowEveryChange(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		time.Sleep(time.Second) // The node counts its keys.
		versions := map[string]coord.Version{}
		for i, key := range []string{"a", "b", "a", "c"} {
			versions[key] = plainVersion(int64(i + 1))
			mustApply(t, n, key, versions[key])
			var want uint64
			for key, v := range versions {
				want ^= coord.VersionChecksum(key, &v.Head)
			}

			for _, narrow := range []bool{false, true} {
				req := wholeReport()
				req.Narrow = narrow
				if got := must.Value(ask(t, n, req))(t).Digests; len(got) != 1 || got[0] != want {
					t.Errorf("after %d writes, the digests with narrow=%t are %x, want %x", i+1, narrow, got, want)
				}
			}
		}
	})
}

// openCommit reports in the middle of each commit that changes records.
type openCommit struct {
	*views
	report func()
}

func (o openCommit) apply(*writer, []change) { o.report() }

func TestReports_CommitUnderWayHasNoAge(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		time.Sleep(time.Second)
		must.Value(ask(t, n, wholeReport()))(t)

		var during coord.Report
		report := func() {
			time.Sleep(time.Second)
			during = must.Value(ask(t, n, wholeReport()))(t)
		}
		must.Succeed(t, n.tasks.run(t.Context(), 0, func(cs *criticalSection) error {
			cs.derived = append(cs.derived, openCommit{n.views, report})
			return nil
		}))
		mustApply(t, n, "k", plainVersion(1))
		if len(during.Changes) != 1 || during.Changes[0].Age != 0 || during.Digests[0] != during.Changes[0].After.Sum {
			t.Errorf("the report is %+v", during)
		}
	})
}

func TestReports_ForgottenSnapshotIsReleased(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		time.Sleep(time.Second)
		opening := wholeReport()
		opening.Walk = new(coord.Walk)
		walk := coord.WalkRequest{Snapshot: must.Value(ask(t, n, opening))(t).Walked.Snapshot, Rows: opening.Ranges[0]}
		must.Value(ask(t, n, walk))(t)

		time.Sleep(2 * idleView)
		if _, err := ask(t, n, walk); !errors.Is(err, coord.ErrSnapshotLost) || n.db.Metrics().Snapshots.Count > 0 {
			t.Errorf("the walk returns %v, and %d snapshots are open", err, n.db.Metrics().Snapshots.Count)
		}
	})
}

func TestReports_UnclaimedSnapshotsMakeRoom(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		time.Sleep(time.Second)
		opening := wholeReport()
		opening.Walk = new(coord.Walk)
		walk := coord.WalkRequest{Snapshot: must.Value(ask(t, n, opening))(t).Walked.Snapshot, Rows: opening.Ranges[0]}
		must.Value(ask(t, n, walk))(t)
		for range maxKeyspaceViews - 1 {
			must.Value(ask(t, n, opening))(t)
		}
		if _, err := ask(t, n, opening); !errors.Is(err, errTooManyViews) {
			t.Errorf("beyond the limit, the error is %v", err)
		}

		time.Sleep(2 * unclaimedView)
		must.Value(ask(t, n, opening))(t)
		must.Value(ask(t, n, walk))(t)
	})
}

func TestReports_NarrowDigestLastsUntilItsReadersHaveHadTime(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := openTestNode(t, NodeOptions{})
		time.Sleep(time.Second)
		isCounting := func(i int) bool {
			req := wholeReport()
			req.Narrow = true
			req.Ranges[0].Start = fmt.Sprint(i)
			return must.Value(ask(t, n, req))(t).Counting
		}
		refused := 0
		for !isCounting(refused) && refused < 100 {
			refused++
		}
		if refused == 0 || refused == 100 || isCounting(0) {
			t.Fatalf("after %d digests, the node has none for the first range, or no limit", refused)
		}

		time.Sleep(2 * time.Second)
		if isCounting(refused) {
			t.Error("no digest has given way")
		}
	})
}
