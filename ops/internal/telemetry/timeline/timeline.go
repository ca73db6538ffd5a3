// Package timeline converts the trace of an operation to the rows of a chart, for the command line and the console.
//
// The command "go test ./ops/cli" tests this package.
package timeline

import (
	"fmt"
	"time"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Row is one row of a trace's chart: an activity with a beginning and an end, such as a replica call, or an event.
type Row struct {
	Node    string `json:"node"` // Node is empty for the coordinator's own activities.
	What    string `json:"what"`
	From    int64  `json:"from_us"` // From and To are microseconds since the start of the operation.
	To      int64  `json:"to_us"`
	Open    bool   `json:"open"` // Open is set if the activity had not ended. To is then the end of the trace.
	Hedge   bool   `json:"hedge"`
	Failed  bool   `json:"failed"`
	Skipped bool   `json:"skipped"` // Skipped is set if the call was never sent, because the node was down.
	Note    string `json:"note"`
}

// Rows returns the rows of a trace's chart in order of start time, and the time of the last event in microseconds.
func Rows(t *pb.Trace) (rows []Row, end int64) {
	begun := map[string]int{} // begun maps each unfinished call to the index of the call's row.
	for _, s := range t.GetSteps() {
		end = max(end, s.GetAtUs())
		switch s.GetKind() {
		case "skip":
			rows = append(rows, Row{Node: s.GetNodeId(), What: "skipped", Skipped: true, Note: s.GetError()})
		case "send":
			note := ""
			if s.GetHedge() {
				note = "hedge: the first replica was slow; "
			}
			begun["call "+s.GetWhat()+" "+s.GetNodeId()] = len(rows)
			rows = append(rows, Row{
				Node: s.GetNodeId(), What: whatOf[s.GetWhat()], From: s.GetAtUs(),
				Open: true, Hedge: s.GetHedge(), Note: note,
			})
		case "record":
			begun["record "+s.GetWhat()] = len(rows)
			rows = append(rows, Row{What: s.GetWhat(), From: s.GetAtUs(), Open: true})
		case "reply":
			endRow(rows, begun, "call "+s.GetWhat()+" "+s.GetNodeId(), s)
		case "recorded":
			endRow(rows, begun, "record "+s.GetWhat(), s)
		case "hint":
			rows = append(rows, Row{
				Node: s.GetNodeId(), What: "hint", From: s.GetAtUs(), To: s.GetAtUs(),
				Note: "will be sent when the node is back",
			})
		case "transaction":
			row := Row{
				What: s.GetWhat(), From: s.GetAtUs(), To: s.GetAtUs() + s.GetTookUs(),
				Failed: s.GetError() != "", Note: micros(max(s.GetTookUs(), 1)),
			}
			if row.Failed {
				row.Note += ", failed: " + s.GetError()
			}
			rows = append(rows, row)
		case "response":
			rows = append(rows, Row{
				What: "response", From: s.GetAtUs(), To: s.GetAtUs(), Note: "at " + micros(max(s.GetAtUs(), 1)),
			})
		}
	}
	for i := range rows {
		if rows[i].Open {
			rows[i].To = end
			rows[i].Note += "no response by then"
		}
	}
	return rows, end
}

// whatOf maps the phases of an operation to the labels in the chart.
var whatOf = map[string]string{
	"clocks": "ask version", "send": "write", "read": "read", "fetch": "fetch value", "repair": "repair",
}

func endRow(rows []Row, begun map[string]int, key string, s *pb.TraceStep) {
	i, ok := begun[key]
	if !ok {
		return // An end event whose start is missing from the trace gets no row.
	}
	r := &rows[i]
	r.To = s.GetAtUs()
	r.Open = false
	took := micros(max(r.To-r.From, 1))
	switch {
	case s.GetError() != "":
		r.Failed = true
		r.Note += took + ", failed: " + s.GetError()
	case s.GetVersion() == "":
		r.Note += took
	case s.GetRelation() == "":
		r.Note += took + ", holds " + s.GetVersion()
	case s.GetRelation() == "same":
		r.Note += took + ", holds this version"
	default:
		r.Note += fmt.Sprintf("%s, holds %s, %s by this version", took, s.GetVersion(), map[string]string{
			"dominated": "dominated", "concurrent": "in conflict, replaced",
		}[s.GetRelation()])
	}
}

func micros(us int64) string { return (time.Duration(us) * time.Microsecond).String() }
