package cluster

import (
	"context"
	"errors"
	"time"

	lsm "github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/coord"
)

// WithoutIndex is a wrapper for Intercept that responds like a node whose index by name is never complete.
type WithoutIndex struct{ coord.Replica }

// Ask fails the listings by name, and those of secondary indexes, which are built from the names.
func (r WithoutIndex) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	switch req := req.(type) {
	case coord.ListRequest:
		if req.Order != coord.ByToken {
			return nil, coord.ErrIndexIncomplete
		}
	case coord.ReportRequest:
		if rows := req.Ranges[0]; rows.Index != 0 || (req.Walk != nil && len(rows.Keys) == 0) {
			return nil, coord.ErrIndexIncomplete
		}
	case coord.ClaimRangeRequest, coord.IndexRequest:
		return nil, coord.ErrIndexIncomplete
	}
	return r.Replica.Ask(ctx, h, req)
}

type onlyErrors struct{ lsm.Logger }

func (onlyErrors) Infof(string, ...any) {}

// LoseIndexes crashes the node, and leaves its disk as if it had cut out damaged indexes by name and of garbage.
// The node rebuilds them after its next start.
func (n *Node) LoseIndexes() {
	n.Crash()
	n.cluster.Logf("%s loses its indexes", n.ID)
	options := &lsm.Options{FS: n.files, DisableAutomaticCompactions: true, Logger: onlyErrors{lsm.DefaultLogger}}
	db, err := lsm.Open("/", options)
	n.cluster.Must(err)

	// These keys are part of the stored form, which backends/pebble/internal/layout describes.
	const names, garbage, firstRecord = 'n', 'g', 'r'
	b := db.NewBatch()
	for _, index := range []byte{names, garbage} {
		n.cluster.Must(b.DeleteRange([]byte{index}, []byte{index + 1}, nil))
	}
	for _, cursor := range []string{"mnamed", "mheads", "mgarbage"} {
		n.cluster.Must(b.Set([]byte(cursor), []byte{firstRecord}, nil))
	}
	n.cluster.Must(errors.Join(b.Commit(lsm.Sync), db.Close()))
}

// InterruptRebuild makes the node rebuild its indexes, and restarts it while they are half built.
// It reports whether it has met that moment. The cluster must have no faults.
func (n *Node) InterruptRebuild() bool {
	n.Pad(64) // The indexes need several steps.
	n.LoseIndexes()
	n.Start()

	// The node rests for about half a millisecond between two steps.
	for end := time.Now().Add(200 * time.Millisecond); time.Now().Before(end); time.Sleep(200 * time.Microsecond) {
		if done := n.Store().Stats().Jobs["index"]; done > 0 && done < 1 {
			n.cluster.Logf("%s has built %.0f %% of its indexes", n.ID, 100*done)
			n.Restart()
			return true
		}
	}
	return false
}
