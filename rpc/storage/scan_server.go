package storage

import (
	"context"
	"errors"
	"math"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// scanPageBytes bounds the response to a scan. A larger page ends early, but always keeps at least one item.
const scanPageBytes = 4 << 20

// Scan serves all calls that scan.go sends.
func (s *service) Scan(ctx context.Context, m *storagepb.ScanRequest) (*storagepb.ScanResponse, error) {
	if err := checkScan(m); err != nil {
		return nil, err
	}
	resp, err := s.dispatchScan(ctx, m)
	if epoch := epochOf(err); epoch != 0 {
		return &storagepb.ScanResponse{StaleEpoch: epoch}, nil
	}
	if err != nil {
		return nil, unaryStatus(err)
	}
	return resp, nil
}

// checkScan rejects a message that is several calls at once. Serving one of them would ignore a part of the request.
func checkScan(m *storagepb.ScanRequest) error {
	if m.Limit < 1 || m.Limit > coord.MaxScanPage {
		return status.Errorf(codes.InvalidArgument, "limit is %d, want 1 to %d", m.Limit, coord.MaxScanPage)
	}
	calls := 0
	for _, marked := range [...]bool{m.Order != 0 || m.Claim != 0, m.Journal, m.Snapshot != 0, m.DeadFor != 0} {
		if marked {
			calls++
		}
	}
	if calls > 1 || (m.Since != nil && m.Snapshot == 0) {
		return status.Error(codes.InvalidArgument, "the fields of the scan belong to different calls")
	}
	return nil
}

// dispatchScan makes the call that a message stands for.
func (s *service) dispatchScan(ctx context.Context, m *storagepb.ScanRequest) (*storagepb.ScanResponse, error) {
	var page coord.ScanPage
	var err error
	switch {
	case m.Claim != 0 && m.ClaimFor == 0:
		return new(storagepb.ScanResponse), s.replica.EndClaims(ctx, m.Keyspace, coord.Since(m.Claim))
	case m.Claim != 0:
		claim := coord.Claim{Transaction: coord.Since(m.Claim), For: time.Duration(m.ClaimFor)}
		page, err = s.replica.ClaimRange(ctx, readListRequest(m), claim)
	case m.Journal:
		return s.journal(ctx, m)
	case m.Snapshot != 0:
		page, err = s.replica.ExportSnapshot(ctx, readSnapshotRequest(m))
	case m.DeadFor != 0:
		page, err = s.replica.FindGarbage(ctx, readGarbageRequest(m))
	case isListing(m):
		page, err = s.replica.List(ctx, readListRequest(m))
	default:
		page, err = s.replica.Scan(ctx, readScanRequest(m))
	}
	if err != nil {
		return nil, err
	}
	return pageMessage(m, &page), nil
}

// isListing reports whether a message asks for something that only List offers. Otherwise Scan gives the same page.
func isListing(m *storagepb.ScanRequest) bool {
	return m.Order != 0 || m.ForClient || m.Prefix != "" || len(m.Skip) > 0 || m.Brief || m.MaxVisited != 0
}

// journal serves coord.Scanner.Journal.
func (s *service) journal(ctx context.Context, m *storagepb.ScanRequest) (*storagepb.ScanResponse, error) {
	entries, err := s.replica.Journal(ctx, coord.JournalRequest{
		Epoch: m.Epoch, Generation: m.Generation, Span: readSpan(m.Span), Keyspace: m.Keyspace, Limit: int(m.Limit),
	})
	if errors.Is(err, coord.ErrIndexIncomplete) {
		return new(storagepb.ScanResponse), nil // The protocol expresses this error by a response without a journal.
	}
	return &storagepb.ScanResponse{Journal: journalMessage(entries)}, err
}

func readScanRequest(m *storagepb.ScanRequest) coord.ScanRequest {
	return coord.ScanRequest{
		Epoch: m.Epoch, Generation: m.Generation,
		Span: readSpan(m.Span), Keyspace: m.Keyspace, Tokens: convertTokens[ring.Token](m.Tokens),
		After: readPosition(m.After), Limit: int(m.Limit),
		ValueBytes: int(m.ValueBytes), ValueFilter: coord.ValueFilter(m.ValueFilter),
	}
}

func readListRequest(m *storagepb.ScanRequest) coord.ListRequest {
	return coord.ListRequest{
		Epoch: m.Epoch, Generation: m.Generation, Keyspace: m.Keyspace, ForClient: m.ForClient,
		Order: coord.Order(min(m.Order, math.MaxUint8)), Span: readSpan(m.Span), Start: m.Start, End: m.End,
		Prefix: m.Prefix, Skip: m.Skip, Brief: m.Brief, Delimiter: m.Delimiter, Digest: m.Digest,
		After: readPosition(m.After), Limit: int(m.Limit), MaxVisited: int(m.MaxVisited),
		ValueBytes: int(m.ValueBytes), ValueFilter: coord.ValueFilter(m.ValueFilter),
	}
}

func readGarbageRequest(m *storagepb.ScanRequest) coord.GarbageRequest {
	return coord.GarbageRequest{
		Epoch: m.Epoch, Generation: m.Generation, Span: readSpan(m.Span), Keyspace: m.Keyspace, Prefix: m.Prefix,
		DeadFor: time.Duration(m.DeadFor), ReceiptTTL: time.Duration(m.ReceiptTtl),
		After: readPosition(m.After), Limit: int(m.Limit),
	}
}

func readSnapshotRequest(m *storagepb.ScanRequest) coord.SnapshotRequest {
	return coord.SnapshotRequest{
		Generation: m.Generation, Snapshot: coord.SnapshotID(m.Snapshot), Keyspace: m.Keyspace,
		Since: readMoment(m.Since), After: readPosition(m.After), Limit: int(m.Limit), ValueBytes: int(m.ValueBytes),
	}
}

// pageMessage encodes a page, which ends early if it would exceed scanPageBytes.
func pageMessage(req *storagepb.ScanRequest, page *coord.ScanPage) *storagepb.ScanResponse {
	resp := &storagepb.ScanResponse{
		Next: positionMessage(page.Next), At: momentMessage(page.At),
		OldestUnlisted: int64(page.OldestUnlisted), Visited: uint32(page.Visited), ReadBytes: page.ReadBytes,
		Digest: uint64(page.Digest),
	}
	if len(page.Items) == 0 {
		return resp
	}
	if req.Brief {
		resp.Brief = briefMessage(req, page.Items)
		if sent := len(resp.Brief.Keys); sent < len(page.Items) {
			resp.Next = positionMessage(&page.Items[sent-1].Position)
		}
		return resp
	}

	resp.Items = make([]*storagepb.ScanItem, 0, len(page.Items))
	size := 0
	for i := range page.Items {
		item := &page.Items[i]
		m := &storagepb.ScanItem{
			Position: positionMessage(&item.Position), Head: new(versionMessage).set(&item.Head, item.Value),
			Valued: item.Valued, Decided: item.Decided, Dead: int64(item.Dead), Lease: leaseMessage(item.Lease),
		}
		size += m.SizeVT()
		if i > 0 && size > scanPageBytes {
			resp.Next = resp.Items[i-1].Position
			break
		}
		resp.Items = append(resp.Items, m)
	}
	return resp
}
