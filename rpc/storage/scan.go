package storage

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// All calls in this file travel as a ScanRequest, which is all that release 0.4.0 understands. The fields that a
// message sets tell the node which call it is (see service.Scan). So a call is not sent without the argument that marks
// it, because the node would take it for another call.

// Scan implements coord.Scanner.
func (c *Client) Scan(ctx context.Context, req coord.ScanRequest) (coord.ScanPage, error) {
	return c.page(ctx, &storagepb.ScanRequest{
		Epoch: req.Epoch, Generation: req.Generation,
		Span: spanMessage(req.Span), Keyspace: req.Keyspace, Tokens: convertTokens[uint64](req.Tokens),
		After: positionMessage(req.After), Limit: limitMessage(req.Limit),
		ValueBytes: uint32(req.ValueBytes), ValueFilter: uint32(req.ValueFilter),
	})
}

// List implements coord.Lister.
func (c *Client) List(ctx context.Context, req coord.ListRequest) (coord.ScanPage, error) {
	if req.Keyspace == "" {
		return coord.ScanPage{}, notSent("scan %s: a listing needs a keyspace", c.opts.name())
	}
	if c.InProcess() && c.sparesRPC(ctx, req.ForClient, req.Limit) {
		return c.listInProcess(ctx, req, coord.Claim{})
	}
	return c.page(ctx, listMessage(&req))
}

// ClaimRange implements coord.Lister.
func (c *Client) ClaimRange(ctx context.Context, req coord.ListRequest, claim coord.Claim) (coord.ScanPage, error) {
	if !claim.Valid() {
		return coord.ScanPage{}, notSent("scan %s: a claim needs a transaction and a duration", c.opts.name())
	}
	if c.InProcess() && c.sparesRPC(ctx, req.ForClient, req.Limit) {
		return c.listInProcess(ctx, req, claim)
	}
	m := listMessage(&req)
	m.Claim = int64(claim.Transaction)
	m.ClaimFor = int64(claim.For)
	return c.page(ctx, m)
}

func listMessage(req *coord.ListRequest) *storagepb.ScanRequest {
	return &storagepb.ScanRequest{
		Epoch: req.Epoch, Generation: req.Generation, Keyspace: req.Keyspace, ForClient: req.ForClient,
		Order: uint32(req.Order), Span: spanMessage(req.Span), Start: req.Start, End: req.End,
		Prefix: req.Prefix, Skip: req.Skip, Brief: req.Brief, Delimiter: req.Delimiter, Digest: req.Digest,
		After: positionMessage(req.After), Limit: limitMessage(req.Limit), MaxVisited: uint32(req.MaxVisited),
		ValueBytes: uint32(req.ValueBytes), ValueFilter: uint32(req.ValueFilter),
	}
}

// EndClaims implements coord.Lister. Its message is a claim without a duration, in a listing that skips all names.
func (c *Client) EndClaims(ctx context.Context, keyspace string, transaction coord.Since) error {
	_, err := c.scan(ctx, &storagepb.ScanRequest{
		Keyspace: keyspace, ForClient: true, Span: spanMessage(ring.Everything()), Order: uint32(coord.ByName),
		Skip: []string{""}, Limit: 1, Claim: int64(transaction),
	})
	return err
}

// FindGarbage implements coord.Scanner.
func (c *Client) FindGarbage(ctx context.Context, req coord.GarbageRequest) (coord.ScanPage, error) {
	if req.DeadFor == 0 {
		return coord.ScanPage{}, notSent("scan %s: a search for garbage needs a grace period", c.opts.name())
	}
	return c.page(ctx, &storagepb.ScanRequest{
		Epoch: req.Epoch, Generation: req.Generation,
		Span: spanMessage(req.Span), Keyspace: req.Keyspace, Prefix: req.Prefix,
		DeadFor: int64(req.DeadFor), ReceiptTtl: int64(req.ReceiptTTL),
		After: positionMessage(req.After), Limit: limitMessage(req.Limit),
	})
}

// ExportSnapshot implements coord.Snapshotter.
func (c *Client) ExportSnapshot(ctx context.Context, req coord.SnapshotRequest) (coord.ScanPage, error) {
	if req.Snapshot == 0 || req.Keyspace == "" {
		return coord.ScanPage{}, notSent("scan %s: an export needs a snapshot and a keyspace", c.opts.name())
	}
	// A node of release 0.4.0 uses its journal, and notes the locks, only for exactly this span and these prefixes.
	return c.page(ctx, &storagepb.ScanRequest{
		Generation: req.Generation, Snapshot: uint64(req.Snapshot), Keyspace: req.Keyspace,
		Span: spanMessage(ring.Everything()), Skip: coord.InternalPrefixes(), Since: momentMessage(req.Since),
		After: positionMessage(req.After), Limit: limitMessage(req.Limit), ValueBytes: uint32(req.ValueBytes),
	})
}

// Journal implements coord.Scanner.
func (c *Client) Journal(ctx context.Context, req coord.JournalRequest) ([]coord.JournalEntry, error) {
	resp, err := c.scan(ctx, &storagepb.ScanRequest{
		Journal: true, Epoch: req.Epoch, Generation: req.Generation,
		Span: spanMessage(req.Span), Keyspace: req.Keyspace, Limit: limitMessage(req.Limit),
	})
	if err != nil {
		return nil, err
	}
	if resp.Journal == nil {
		return nil, fmt.Errorf("journal of %s: %w", c.opts.name(), coord.ErrIndexIncomplete)
	}
	entries, err := readJournal(resp.Journal)
	if err != nil {
		return nil, malformed("journal of %s: %v", c.opts.name(), err)
	}
	return entries, nil
}

// Incarnation implements coord.Scanner. Every page names the node's run, so this asks for the shortest one.
func (c *Client) Incarnation(ctx context.Context, epoch, generation uint64) (uint64, error) {
	page, err := c.Scan(ctx, coord.ScanRequest{Epoch: epoch, Generation: generation, Limit: 1})
	return page.At.Incarnation, err
}

// limitMessage encodes a limit, so that one out of range stays out of range.
func limitMessage(limit int) uint32 { return uint32(min(max(limit, 0), coord.MaxScanPage+1)) }

// scan sends a request on the stream of operations if it is short, and otherwise as the RPC Scan.
func (c *Client) scan(ctx context.Context, req *storagepb.ScanRequest) (*storagepb.ScanResponse, error) {
	if req.Limit < 1 || req.Limit > coord.MaxScanPage {
		return nil, notSent("scan %s: want a limit from 1 to %d", c.opts.name(), coord.MaxScanPage)
	}
	if c.small.scans.Load() && c.sparesRPC(ctx, req.ForClient, int(req.Limit)) {
		return c.scanOnStream(ctx, req)
	}
	return unary(ctx, c, "scan", c.waits(), c.stub.Scan, req)
}

// page sends a request, and decodes the response as a page of keys.
func (c *Client) page(ctx context.Context, req *storagepb.ScanRequest) (coord.ScanPage, error) {
	resp, err := c.scan(ctx, req)
	if err != nil {
		return coord.ScanPage{}, err
	}
	page := coord.ScanPage{
		Items: make([]coord.ScanItem, len(resp.Items)), Next: readPosition(resp.Next), At: readMoment(resp.At),
		OldestUnlisted: time.Duration(resp.OldestUnlisted), Visited: int(resp.Visited), ReadBytes: resp.ReadBytes,
		Digest: coord.Digest(resp.Digest),
	}

	shared := new(stream.Strings)
	for i, m := range resp.Items {
		if m.Position == nil || m.Head == nil {
			return coord.ScanPage{}, inDoubt("scan %s: item %d has no position or version", c.opts.name(), i)
		}
		var v coord.Version
		if _, err := readVersion(&v, m.Head, shared); err != nil {
			return coord.ScanPage{}, malformed("scan %s: item %d: %v", c.opts.name(), i, err)
		}
		p := readPosition(m.Position)
		// Keys are copied, because a key outlives the page and must not keep the whole message in memory.
		page.Items[i] = coord.ScanItem{
			Position: coord.Position{Token: p.Token, Keyspace: shared.Copy(p.Keyspace), Key: strings.Clone(p.Key)},
			Head:     v.Head, Value: v.Value, Valued: m.Valued,
			Dead: time.Duration(m.Dead), Lease: readLease(m.Lease), Decided: m.Decided,
		}
	}

	if resp.Brief != nil {
		if page.Items, err = readBrief(req, resp.Brief); err != nil {
			return coord.ScanPage{}, malformed("scan %s: %v", c.opts.name(), err)
		}
	}
	if page.Next != nil {
		page.Next.Keyspace = strings.Clone(page.Next.Keyspace)
		page.Next.Key = strings.Clone(page.Next.Key)
	}
	return page, nil
}
