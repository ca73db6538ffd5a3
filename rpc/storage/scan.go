package storage

import (
	"math"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// The requests in this file share the message ScanRequest, whose fields tell a node which of them it is.

func scanMessage(h coord.Header, req coord.ScanRequest) *storagepb.ScanRequest {
	return &storagepb.ScanRequest{
		Epoch: h.Epoch, Generation: h.Generation,
		Span: spanMessage(req.Span), Keyspace: req.Keyspace, Tokens: convertTokens[uint64](req.Tokens),
		After: positionMessage(req.After), Limit: uint32(req.Limit),
		ValueBytes: uint32(req.ValueBytes), ValueFilter: uint32(req.ValueFilter),
	}
}

func listMessage(h coord.Header, req coord.ListRequest) *storagepb.ScanRequest {
	return &storagepb.ScanRequest{
		Epoch: h.Epoch, Generation: h.Generation, Keyspace: req.Keyspace, ForClient: req.ForClient,
		SkipsGaps: req.SkipsGaps,
		Order:     uint32(req.Order), Span: spanMessage(req.Span), Start: req.Start, End: req.End,
		Prefix: req.Prefix, Skip: req.Skip, Brief: req.Brief, Delimiter: req.Delimiter, Digest: req.Digest,
		Keys: namesOf(req.Keys), Tokens: tokensOf(req.Keys), LookBack: int64(req.LookBack),
		After: positionMessage(req.After), Limit: uint32(req.Limit), MaxVisited: uint32(req.MaxVisited),
		ValueBytes: uint32(req.ValueBytes), ValueFilter: uint32(req.ValueFilter),
	}
}

func claimMessage(h coord.Header, req coord.ClaimRangeRequest) *storagepb.ScanRequest {
	m := listMessage(h, req.ListRequest)
	m.Claim = int64(req.Claim.Transaction)
	m.ClaimFor = int64(req.Claim.For)
	return m
}

// endClaimsMessage returns a claim without a duration, in a listing that skips all names.
func endClaimsMessage(_ coord.Header, req coord.EndClaimsRequest) *storagepb.ScanRequest {
	return &storagepb.ScanRequest{
		Keyspace: req.Keyspace, ForClient: true, Span: spanMessage(ring.Everything()), Order: uint32(coord.ByName),
		Skip: []string{""}, Limit: 1, Claim: int64(req.Transaction),
	}
}

func garbageMessage(h coord.Header, req coord.GarbageRequest) *storagepb.ScanRequest {
	return &storagepb.ScanRequest{
		Epoch: h.Epoch, Generation: h.Generation,
		Span: spanMessage(req.Span), Keyspace: req.Keyspace, Prefix: req.Prefix,
		DeadFor: int64(req.DeadFor), ReceiptTtl: int64(req.ReceiptTTL),
		After: positionMessage(req.After), Limit: uint32(req.Limit),
	}
}

func exportMessage(h coord.Header, req coord.SnapshotRequest) *storagepb.ScanRequest {
	return &storagepb.ScanRequest{
		Generation: h.Generation,
		Snapshot:   uint64(req.Snapshot), Keyspace: req.Keyspace, Since: momentMessage(req.Since), Records: req.Records,
		After: positionMessage(req.After), Limit: uint32(req.Limit), ValueBytes: uint32(req.ValueBytes),
	}
}

func journalRequestMessage(h coord.Header, req coord.JournalRequest) *storagepb.ScanRequest {
	return &storagepb.ScanRequest{
		Journal: true, Epoch: h.Epoch, Generation: h.Generation,
		Span: spanMessage(req.Span), Keyspace: req.Keyspace, Limit: uint32(req.Limit),
	}
}

func incarnationMessage(h coord.Header, _ coord.IncarnationRequest) *storagepb.ScanRequest {
	return &storagepb.ScanRequest{Incarnation: true, Epoch: h.Epoch, Generation: h.Generation}
}

// readScanRequest returns the request that a message stands for, or nil.
func readScanRequest(m *storagepb.ScanRequest) coord.NodeRequest {
	switch {
	case isAmbiguous(m):
		return nil // Serving one of the requests would ignore a part of the message.
	case m.Report != nil:
		return readReportRequest(m.Report)
	case m.Doubt != nil:
		return readDoubtRequest(m.Doubt)
	case m.Walk != nil:
		return readWalkRequest(m.Walk)
	case m.EndWalk != 0:
		return coord.EndWalkRequest{Snapshot: m.EndWalk}
	case m.CheckSince != nil:
		return readCheckRequest(m)
	case m.Index != 0:
		return readIndexRequest(m)
	case m.Claim != 0 && m.ClaimFor == 0:
		return coord.EndClaimsRequest{Keyspace: m.Keyspace, Transaction: coord.Since(m.Claim)}
	case m.Claim != 0:
		claim := coord.Claim{Transaction: coord.Since(m.Claim), For: time.Duration(m.ClaimFor)}
		return coord.ClaimRangeRequest{ListRequest: readListRequest(m), Claim: claim}
	case m.Incarnation:
		return coord.IncarnationRequest{}
	case m.Journal:
		return coord.JournalRequest{Span: readSpan(m.Span), Keyspace: m.Keyspace, Limit: int(m.Limit)}
	case m.Snapshot != 0:
		return coord.SnapshotRequest{
			Snapshot: coord.SnapshotID(m.Snapshot), Keyspace: m.Keyspace, Since: readMoment(m.Since),
			After: readPosition(m.After), Limit: int(m.Limit), ValueBytes: int(m.ValueBytes), Records: m.Records,
		}
	case m.DeadFor != 0:
		return coord.GarbageRequest{
			Span: readSpan(m.Span), Keyspace: m.Keyspace, Prefix: m.Prefix,
			DeadFor: time.Duration(m.DeadFor), ReceiptTTL: time.Duration(m.ReceiptTtl),
			After: readPosition(m.After), Limit: int(m.Limit),
		}
	case isListing(m):
		return readListRequest(m)
	}
	return coord.ScanRequest{
		Span: readSpan(m.Span), Keyspace: m.Keyspace, Tokens: convertTokens[ring.Token](m.Tokens),
		After: readPosition(m.After), Limit: int(m.Limit),
		ValueBytes: int(m.ValueBytes), ValueFilter: coord.ValueFilter(m.ValueFilter),
	}
}

// isAmbiguous reports whether a message has the fields of several requests.
func isAmbiguous(m *storagepb.ScanRequest) bool {
	kinds := 0
	byName := m.Order != 0 || m.Claim != 0 || m.Index != 0 || m.CheckSince != nil
	for _, present := range [...]bool{
		byName, m.Incarnation, m.Journal, m.Snapshot != 0, m.DeadFor != 0,
		m.Report != nil, m.Doubt != nil, m.Walk != nil, m.EndWalk != 0,
	} {
		if present {
			kinds++
		}
	}
	claimsEntries := m.Index != 0 && m.Claim != 0 && m.CheckSince == nil
	return kinds > 1 || (m.Since != nil && m.Snapshot == 0) || claimsEntries
}

// isListing reports whether a message asks for something that only a listing offers. Otherwise a scan has its page.
func isListing(m *storagepb.ScanRequest) bool {
	return m.Order != 0 || m.ForClient || m.Prefix != "" || len(m.Skip) > 0 || m.Brief || m.MaxVisited != 0
}

func readListRequest(m *storagepb.ScanRequest) coord.ListRequest {
	return coord.ListRequest{
		Keyspace: m.Keyspace, ForClient: m.ForClient, SkipsGaps: m.SkipsGaps,
		Order: coord.Order(min(m.Order, math.MaxUint8)), Span: readSpan(m.Span), Start: m.Start, End: m.End,
		Prefix: m.Prefix, Skip: m.Skip, Brief: m.Brief, Delimiter: m.Delimiter, Digest: m.Digest,
		Keys: readNamedKeys(m), LookBack: time.Duration(m.LookBack),
		After: readPosition(m.After), Limit: int(m.Limit), MaxVisited: int(m.MaxVisited),
		ValueBytes: int(m.ValueBytes), ValueFilter: coord.ValueFilter(m.ValueFilter),
	}
}
