package admin

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// markText is the JSON form of a coord.BackupMark, the base of an incremental backup. Clients must treat it as opaque.
type markText struct {
	At    int64                `json:"at"` // The time is in Unix milliseconds.
	Epoch uint64               `json:"epoch"`
	Nodes map[string][2]uint64 `json:"nodes"` // Nodes maps each disk's UUID to the id and uptime of its node's process.
}

func encodeMark(m *coord.BackupMark) ([]byte, error) {
	t := markText{At: m.At.UnixMilli(), Epoch: m.Epoch, Nodes: make(map[string][2]uint64, len(m.Nodes))}
	for id, at := range m.Nodes {
		t.Nodes[id] = [2]uint64{at.Incarnation, uint64(at.Clock)}
	}
	return json.Marshal(&t)
}

// decodeMark parses the base of an incremental backup, and returns nil for empty text.
func decodeMark(text []byte) (*coord.BackupMark, error) {
	if len(text) == 0 {
		return nil, nil
	}
	var t markText
	if err := json.Unmarshal(text, &t); err != nil || t.At <= 0 {
		return nil, fmt.Errorf("%w: invalid mark, want one from BeginBackup", coord.ErrInvalidRequest)
	}
	m := &coord.BackupMark{At: time.UnixMilli(t.At), Epoch: t.Epoch, Nodes: make(map[string]coord.Moment, len(t.Nodes))}
	for id, at := range t.Nodes {
		m.Nodes[id] = coord.Moment{Incarnation: at[0], Clock: time.Duration(at[1])}
	}
	return m, nil
}
