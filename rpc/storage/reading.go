package storage

import (
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/convert"
	pb "github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// The strings of a reading refer to their message, which neither side keeps for longer than the reading.

func reportRequestMessage(h coord.Header, r coord.ReportRequest) *pb.ScanRequest {
	return &pb.ScanRequest{Epoch: h.Epoch, Generation: h.Generation, Report: &pb.ReportRequest{
		Keyspace: r.Keyspace, Division: r.Division.ID, Starts: convertTokens[uint64](r.Division.Starts),
		Stretches: partsMessage(r.Division.Parts), Parts: partsMessage(r.Parts),
		Ranges: convert.Each(r.Ranges, rowsMessage), Reverse: r.Reverse, Tail: int64(r.Tail), Narrow: r.Narrow,
		NarrowTo: []byte(r.NarrowTo), SinceIncarnation: r.Since.Incarnation, SinceChanges: r.Since.Changes,
		Claim: int64(r.Claim.Transaction), ClaimFor: int64(r.Claim.For), Walk: walkMessage(r.Walk),
	}}
}

func readReportRequest(m *pb.ReportRequest) coord.ReportRequest {
	division := &coord.Division{
		ID: m.Division, Starts: convertTokens[ring.Token](m.Starts), Parts: readParts(m.Stretches),
	}
	return coord.ReportRequest{
		Share:  coord.Share{Keyspace: m.Keyspace, Division: division, Parts: readParts(m.Parts)},
		Ranges: convert.Each(m.Ranges, readRows), Reverse: m.Reverse, Tail: time.Duration(m.Tail), Narrow: m.Narrow,
		NarrowTo: string(m.NarrowTo),
		Since:    coord.LogPosition{Incarnation: m.SinceIncarnation, Changes: m.SinceChanges},
		Claim:    coord.Claim{Transaction: coord.Since(m.Claim), For: time.Duration(m.ClaimFor)},
		Walk:     readWalk(m.Walk),
	}
}

func partsMessage(parts []coord.Part) []uint32 {
	return convert.Each(parts, func(p coord.Part) uint32 { return uint32(p) })
}

func readParts(parts []uint32) []coord.Part {
	return convert.Each(parts, func(p uint32) coord.Part { return coord.Part(p) })
}

func bytesOfText(text string) []byte { return []byte(text) }

func textOfBytes(b []byte) string { return string(b) }

func rowsMessage(r coord.Rows) *pb.Rows {
	return &pb.Rows{
		Keyspace: r.Keyspace, Prefix: []byte(r.Prefix), Index: uint64(r.Index),
		Fixed: convert.Each(r.Fixed, bytesOfText),
		Start: []byte(r.Start), End: []byte(r.End), Keys: namesOf(r.Keys), Tokens: tokensOf(r.Keys),
		AllDatabases: r.AllDatabases,
	}
}

func readRows(m *pb.Rows) coord.Rows {
	rows := coord.Rows{
		Keyspace: m.GetKeyspace(), Prefix: string(m.GetPrefix()), Index: coord.IndexID(m.GetIndex()),
		Fixed: convert.Each(m.GetFixed(), textOfBytes), Start: string(m.GetStart()), End: string(m.GetEnd()),
		AllDatabases: m.GetAllDatabases(),
	}
	for i := range min(len(m.GetKeys()), len(m.GetTokens())) {
		rows.Keys = append(rows.Keys, coord.Position{Token: ring.Token(m.Tokens[i]), Key: m.Keys[i]})
	}
	return rows
}

func reportMessage(req coord.ReportRequest, r coord.Report) *pb.ScanResponse {
	m := &pb.Report{
		LacksDivision: r.LacksDivision, Incarnation: r.Position.Incarnation, Position: r.Position.Changes,
		Digests: r.Digests, Counting: r.Counting, Changes: loggedChangesMessage(r.Changes), Reach: int64(r.Reach),
		Ended: r.Ended, Rest: int64(r.Rest), Busy: int64(r.Busy), Visited: uint64(r.Visited),
		Locks: convert.Each(r.Locks, lockedMessage), MoreLocks: r.MoreLocks, Older: r.Older,
	}
	if req.Walk != nil {
		m.Walked = walkedMessage(&r.Walked)
	}
	return &pb.ScanResponse{Report: m}
}

func readReport(req coord.ReportRequest, response *pb.ScanResponse) (r coord.Report, err error) {
	m := response.Report
	if m == nil {
		return r, corrupt("the response to a report is a page")
	}
	r = coord.Report{
		LacksDivision: m.LacksDivision, Position: coord.LogPosition{Incarnation: m.Incarnation, Changes: m.Position},
		Digests: m.Digests, Counting: m.Counting, Changes: convert.Each(m.Changes, readLoggedChange),
		Reach: time.Duration(m.Reach), Ended: m.Ended, Rest: time.Duration(m.Rest), Busy: time.Duration(m.Busy),
		Visited: int(m.Visited), Locks: convert.Each(m.Locks, readLocked), MoreLocks: m.MoreLocks, Older: m.Older,
	}
	if req.Walk != nil {
		r.Walked, err = readWalked(req.Keyspace, m.Walked)
	}
	return r, err
}

// loggedChangesMessage allocates all messages at once, because a report can have thousands.
func loggedChangesMessage(changes []coord.LoggedChange) []*pb.LoggedChange {
	type storage struct {
		change        pb.LoggedChange
		before, after pb.LoggedVersion
	}
	all := make([]storage, len(changes))
	messages := slices.Grow([]*pb.LoggedChange(nil), len(changes))
	for i := range changes {
		c, s := &changes[i], &all[i]
		fillLoggedVersion(&s.before, &c.Before)
		fillLoggedVersion(&s.after, &c.After)
		s.change = pb.LoggedChange{
			Key: c.Key, Part: uint32(c.Part), Age: int64(c.Age), Before: &s.before, After: &s.after,
			Passed: c.Passed, Skips: c.Skips,
		}
		messages = append(messages, &s.change)
	}
	return messages
}

func readLoggedChange(m *pb.LoggedChange) coord.LoggedChange {
	return coord.LoggedChange{
		Key: m.Key, Part: coord.Part(m.Part), Age: time.Duration(m.Age),
		Before: readLoggedVersion(m.Before), After: readLoggedVersion(m.After), Passed: m.Passed, Skips: m.Skips,
	}
}

func fillLoggedVersion(m *pb.LoggedVersion, v *coord.LoggedVersion) {
	*m = pb.LoggedVersion{
		Sum: v.Sum, Timestamp: v.Timestamp, Value: v.Value, Lock: v.Lock, Expires: v.Expires,
		Valued: v.Valued, Stripped: v.Stripped, Indexed: v.Indexed, Entry: []byte(v.Entry),
	}
}

func readLoggedVersion(m *pb.LoggedVersion) coord.LoggedVersion {
	return coord.LoggedVersion{
		Sum: m.GetSum(), Timestamp: m.GetTimestamp(), Value: m.GetValue(), Lock: m.GetLock(), Expires: m.GetExpires(),
		Valued: m.GetValued(), Stripped: m.GetStripped(), Indexed: m.GetIndexed(), Entry: string(m.GetEntry()),
	}
}

func lockedMessage(l coord.LockedVersion) *pb.LockedVersion {
	return &pb.LockedVersion{Key: l.Key, Part: uint32(l.Part), Timestamp: l.Timestamp, Value: l.Value, Lock: l.Lock}
}

func readLocked(m *pb.LockedVersion) coord.LockedVersion {
	return coord.LockedVersion{
		Key: m.Key, Part: coord.Part(m.Part), Timestamp: m.Timestamp, Value: m.Value, Lock: m.Lock,
	}
}

func expiredMessage(v coord.ExpiredVersion) *pb.ExpiredVersion {
	return &pb.ExpiredVersion{
		Key: v.Key, Token: uint64(v.Token), Sum: v.Sum, Value: v.Value, Expires: v.Expires, Stripped: v.Stripped,
	}
}

func readExpired(keyspace string, messages []*pb.ExpiredVersion) []coord.ExpiredVersion {
	return convert.Each(messages, func(m *pb.ExpiredVersion) coord.ExpiredVersion { return readVersionIn(keyspace, m) })
}

func readVersionIn(keyspace string, m *pb.ExpiredVersion) coord.ExpiredVersion {
	return coord.ExpiredVersion{
		Position: coord.Position{Token: ring.Token(m.GetToken()), Keyspace: keyspace, Key: strings.Clone(m.GetKey())},
		Sum:      m.GetSum(), Value: m.GetValue(), Expires: m.GetExpires(), Stripped: m.GetStripped(),
	}
}

func doubtRequestMessage(h coord.Header, r coord.DoubtRequest) *pb.ScanRequest {
	doubt := &pb.DoubtRequest{Keyspace: r.Keyspace, Versions: convert.Each(r.Versions, expiredMessage)}
	return &pb.ScanRequest{Epoch: h.Epoch, Generation: h.Generation, Doubt: doubt}
}

func readDoubtRequest(m *pb.DoubtRequest) coord.DoubtRequest {
	return coord.DoubtRequest{Keyspace: m.Keyspace, Versions: readExpired(m.Keyspace, m.Versions)}
}

func doubtedMessage(_ coord.DoubtRequest, doubted []int) *pb.ScanResponse {
	return &pb.ScanResponse{Doubted: convert.Each(doubted, func(i int) uint32 { return uint32(i) })}
}

func readDoubted(req coord.DoubtRequest, m *pb.ScanResponse) ([]int, error) {
	if len(m.Doubted) > 0 && int(slices.Max(m.Doubted)) >= len(req.Versions) {
		return nil, corrupt("the node doubts a version that it was not asked about")
	}
	return convert.Each(m.Doubted, func(i uint32) int { return int(i) }), nil
}
