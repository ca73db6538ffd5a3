package admin

import (
	"encoding/json"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// markText is the JSON form of a coord.BackupMark, the base of an incremental backup. Clients must treat it as opaque.
type markText struct {
	Snapshot coord.SnapshotID     `json:"snapshot,omitempty"`
	At       int64                `json:"at"` // The time is in Unix milliseconds.
	Epoch    uint64               `json:"epoch"`
	Nodes    map[string][2]uint64 `json:"nodes"` // Nodes has the incarnation and the clock of each node's coord.Moment.
}

// snapshotText is the JSON form of a coord.Snapshot. Clients must treat it as opaque.
type snapshotText struct {
	Mark    *markText   `json:"mark"`
	Cluster string      `json:"cluster"`
	Ring    []ring.Node `json:"ring"`
	Base    *markText   `json:"base,omitempty"`
}

func textOfMark(m *coord.BackupMark) *markText {
	if m == nil {
		return nil
	}
	t := &markText{
		Snapshot: m.Snapshot, At: m.At.UnixMilli(), Epoch: m.Epoch, Nodes: make(map[string][2]uint64, len(m.Nodes)),
	}
	for id, at := range m.Nodes {
		t.Nodes[id] = [2]uint64{at.Incarnation, uint64(at.Clock)}
	}
	return t
}

func (t *markText) mark() *coord.BackupMark {
	if t == nil {
		return nil
	}
	m := &coord.BackupMark{
		Snapshot: t.Snapshot, At: time.UnixMilli(t.At), Epoch: t.Epoch,
		Nodes: make(map[string]coord.Moment, len(t.Nodes)),
	}
	for id, at := range t.Nodes {
		m.Nodes[id] = coord.Moment{Incarnation: at[0], Clock: time.Duration(at[1])}
	}
	return m
}

// decodeMark parses the base of an incremental backup, and returns nil for empty text.
func decodeMark(text []byte) (*coord.BackupMark, error) {
	if len(text) == 0 {
		return nil, nil
	}
	var t markText
	if err := json.Unmarshal(text, &t); err != nil || t.At <= 0 {
		return nil, check.Invalid("invalid mark, want one from EndBackup")
	}
	return t.mark(), nil
}

func decodeEarlierMarks(texts [][]byte) (marks []*coord.BackupMark, _ error) {
	for i, text := range texts {
		mark, err := decodeMark(text)
		if err != nil || mark == nil {
			return nil, check.Invalid("earlier_marks[%d] is invalid, want a mark from EndBackup", i)
		}
		marks = append(marks, mark)
	}
	return marks, nil
}

func encodeSnapshot(s *coord.Snapshot) ([]byte, error) {
	return json.Marshal(&snapshotText{textOfMark(&s.BackupMark), s.Cluster, s.Ring, textOfMark(s.Base)})
}

func decodeSnapshot(text []byte) (*coord.Snapshot, error) {
	var t snapshotText
	if err := json.Unmarshal(text, &t); err != nil || t.Mark == nil || t.Mark.Snapshot == 0 || len(t.Ring) == 0 {
		return nil, check.Invalid("invalid snapshot, want one from BeginBackup")
	}
	return &coord.Snapshot{BackupMark: *t.Mark.mark(), Cluster: t.Cluster, Ring: t.Ring, Base: t.Base.mark()}, nil
}
