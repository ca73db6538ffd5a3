package storage

import (
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/convert"
	pb "github.com/pairdb/coordinator/rpc/internal/storagepb"
)

func walkRequestMessage(h coord.Header, r coord.WalkRequest) *pb.ScanRequest {
	walk := &pb.WalkRequest{
		Snapshot: r.Snapshot, Rows: rowsMessage(r.Rows), Reverse: r.Reverse, Walk: walkMessage(&r.Walk),
	}
	return &pb.ScanRequest{Epoch: h.Epoch, Generation: h.Generation, Walk: walk}
}

func readWalkRequest(m *pb.WalkRequest) coord.NodeRequest {
	if m.Walk == nil {
		return nil
	}
	return coord.WalkRequest{Snapshot: m.Snapshot, Rows: readRows(m.Rows), Reverse: m.Reverse, Walk: *readWalk(m.Walk)}
}

func walkMessage(w *coord.Walk) *pb.Walk {
	if w == nil {
		return nil
	}
	return &pb.Walk{
		Selection: selectionMessage(&w.Selection), Executes: partsMessage(w.Executes), At: w.At,
		BudgetNames: int64(w.Budget.Names), BudgetBytes: int64(w.Budget.Bytes), GivesUpAfter: int64(w.GivesUpAfter),
		ValueBytes: int64(w.ValueBytes), Keeps: w.Keeps, Crowded: w.Crowded, SeeksMarks: w.SeeksMarks,
		DeadRun: int64(w.DeadRun), Passed: w.Passed,
	}
}

func readWalk(m *pb.Walk) *coord.Walk {
	if m == nil {
		return nil
	}
	return &coord.Walk{
		Selection: readSelection(m.Selection), Executes: readParts(m.Executes), At: m.At,
		Budget: coord.Work{Names: int(m.BudgetNames), Bytes: int(m.BudgetBytes)}, GivesUpAfter: int(m.GivesUpAfter),
		ValueBytes: int(m.ValueBytes), Keeps: m.Keeps, Crowded: m.Crowded, SeeksMarks: m.SeeksMarks,
		DeadRun: int(m.DeadRun), Passed: m.Passed,
	}
}

func selectionMessage(s *coord.Selection) *pb.Selection {
	return &pb.Selection{
		Documents: s.Documents, Where: []byte(s.Where), Format: uint32(s.Format), ForChange: s.ForChange,
		Plain: s.Plain, FailsAtMisfit: s.FailsAtMisfit,
		OrderBy: s.OrderBy, Inverted: s.Inverted, ByKey: s.ByKey, Descends: s.Descends,
		After: []byte(s.After), Through: []byte(s.Through),
		Offset: int64(s.Offset), Limit: int64(s.Limit), Sorts: s.Sorts, OmitsOffset: s.OmitsOffset,
		CountUpTo: int64(s.CountUpTo), MaxBytes: int64(s.MaxBytes), MaxValue: int64(s.MaxValue),
		Collections: s.Collections, Delimiter: s.Delimiter,
		GroupBy: s.GroupBy, Sum: s.Sum, Min: s.Min, Max: s.Max, InRuns: s.InRuns, RunFields: int64(s.RunFields),
	}
}

func readSelection(m *pb.Selection) coord.Selection {
	if m == nil {
		return coord.Selection{}
	}
	return coord.Selection{
		Documents: m.Documents, Where: string(m.Where), Format: coord.TermFormat(m.Format), ForChange: m.ForChange,
		Plain: m.Plain, FailsAtMisfit: m.FailsAtMisfit,
		OrderBy: m.OrderBy, Inverted: m.Inverted, ByKey: m.ByKey, Descends: m.Descends,
		After: string(m.After), Through: string(m.Through),
		Offset: int(m.Offset), Limit: int(m.Limit), Sorts: m.Sorts, OmitsOffset: m.OmitsOffset,
		CountUpTo: int(m.CountUpTo), MaxBytes: int(m.MaxBytes), MaxValue: int(m.MaxValue),
		Collections: m.Collections, Delimiter: m.Delimiter,
		GroupBy: m.GroupBy, Sum: m.Sum, Min: m.Min, Max: m.Max, InRuns: m.InRuns, RunFields: int(m.RunFields),
	}
}

func walkedMessage(w *coord.Walked) *pb.Walked {
	m := &pb.Walked{
		Snapshot: w.Snapshot, Last: []byte(w.Last), Ended: w.Ended, Complete: w.Complete,
		Matches: convert.Each(w.Matches, matchMessage), Count: int64(w.Count),
		Groups: convert.Each(w.Groups, groupPartMessage), Rows: int64(w.Rows),
		WorkNames: int64(w.Work.Names), WorkBytes: int64(w.Work.Bytes), Misfit: w.Misfit,
		Expired: convert.Each(w.Expired, expiredMessage), NextExpiry: w.NextExpiry,
		Locks:         convert.Each(w.Locks, lockedMessage),
		DeadKeys:      convert.Each(w.Dead, func(s coord.SettledVersion) string { return s.Key }),
		DeadChecksums: convert.Each(w.Dead, func(s coord.SettledVersion) uint64 { return s.Checksum }),
		HasCrowded:    w.HasCrowded, HasMarks: w.HasMarks, Reads: int64(w.Reads),
	}
	if w.Fault != nil {
		m.Fault = &pb.Fault{Kind: uint32(w.Fault.Kind), Message: w.Fault.Message}
	}
	return m
}

func readWalked(keyspace string, m *pb.Walked) (coord.Walked, error) {
	if m == nil || len(m.DeadKeys) != len(m.DeadChecksums) {
		return coord.Walked{}, corrupt("the response lacks a part of its walk")
	}
	w := coord.Walked{
		Snapshot: m.Snapshot, Last: string(m.Last), Ended: m.Ended, Complete: m.Complete,
		Matches: convert.Each(m.Matches, readMatch), Count: int(m.Count),
		Groups: convert.Each(m.Groups, readGroupPart), Rows: int(m.Rows),
		Work: coord.Work{Names: int(m.WorkNames), Bytes: int(m.WorkBytes)}, Misfit: m.Misfit,
		Expired: readExpired(keyspace, m.Expired), NextExpiry: m.NextExpiry, Locks: convert.Each(m.Locks, readLocked),
		HasCrowded: m.HasCrowded, HasMarks: m.HasMarks, Reads: int(m.Reads),
	}
	for i, key := range m.DeadKeys {
		w.Dead = append(w.Dead, coord.SettledVersion{Key: strings.Clone(key), Checksum: m.DeadChecksums[i]})
	}
	if m.Fault != nil {
		w.Fault = &coord.Fault{Kind: int(m.Fault.Kind), Message: m.Fault.Message}
	}
	return w, nil
}

func matchMessage(m coord.Match) *pb.Match {
	entryMessage := func(e coord.ClockEntry) *pb.MatchClock {
		return &pb.MatchClock{Id: e.ID, Counter: e.Counter, Updated: e.Updated}
	}
	return &pb.Match{
		Name: []byte(m.Name), Token: uint64(m.Token),
		ChangeTimestamp: m.Change.Timestamp, ChangeWriter: m.Change.Writer, ChangePart: m.Change.Part,
		Size: int64(m.Size), Expires: m.Expires, Type: uint32(m.Type), Clock: convert.Each(m.Clock, entryMessage),
		Value: m.Value, Valued: m.Valued,
	}
}

func readMatch(m *pb.Match) coord.Match {
	readEntry := func(e *pb.MatchClock) coord.ClockEntry {
		return coord.ClockEntry{ID: e.Id, Counter: e.Counter, Updated: e.Updated}
	}
	change := coord.ChangeID{Timestamp: m.ChangeTimestamp, Writer: m.ChangeWriter, Part: m.ChangePart}
	return coord.Match{
		Name: string(m.Name), Token: ring.Token(m.Token),
		KeyMetadata: coord.KeyMetadata{Change: change, Size: int(m.Size), Expires: m.Expires},
		Type:        coord.ValueType(m.Type), Clock: convert.Each(m.Clock, readEntry), Value: m.Value, Valued: m.Valued,
	}
}

func groupPartMessage(g coord.GroupPart) *pb.GroupPart {
	return &pb.GroupPart{
		Terms: []byte(g.Terms), Values: g.Values, Count: int64(g.Count), Sums: g.Sums,
		Ranks:    convert.Each(g.Extremes, func(e coord.Extreme) []byte { return []byte(e.Rank) }),
		Extremes: convert.Each(g.Extremes, func(e coord.Extreme) []byte { return []byte(e.JSON) }),
	}
}

func readGroupPart(m *pb.GroupPart) coord.GroupPart {
	g := coord.GroupPart{Terms: string(m.Terms), Values: m.Values, Count: int(m.Count), Sums: m.Sums}
	for i := range min(len(m.Ranks), len(m.Extremes)) {
		g.Extremes = append(g.Extremes, coord.Extreme{Rank: string(m.Ranks[i]), JSON: string(m.Extremes[i])})
	}
	return g
}
