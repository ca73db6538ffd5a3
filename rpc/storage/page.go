package storage

import (
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/convert"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// scanPageBytes bounds the response to a scan. A larger page ends early, but always keeps at least one item.
const scanPageBytes = 4 << 20

// pageMessage encodes a page, which ends early if it would exceed scanPageBytes.
func pageMessage[Request any](_ Request, page coord.ScanPage) *storagepb.ScanResponse {
	resp := &storagepb.ScanResponse{
		Next: positionMessage(page.Next), At: momentMessage(page.At),
		OldestUnlisted: int64(page.OldestUnlisted), Visited: uint32(page.Visited), ReadBytes: page.ReadBytes,
		Digest: uint64(page.Digest), NewestGap: momentMessage(page.NewestGap),
		Marks: convert.Each(page.Opaque, opaqueKeyMessage), MoreMarks: page.MoreOpaque, Quiet: int64(page.Quiet),
		SummaryItems: uint32(page.Summary.Items), SummaryFirstEnd: page.Summary.FirstEnd, HasArrayMarks: page.HasMarks,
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

// readPage is the inverse of pageMessage.
func readPage[Request any](_ Request, resp *storagepb.ScanResponse) (coord.ScanPage, error) {
	page := coord.ScanPage{
		Items: make([]coord.ScanItem, len(resp.Items)), Next: readPosition(resp.Next), At: readMoment(resp.At),
		OldestUnlisted: time.Duration(resp.OldestUnlisted), Visited: int(resp.Visited), ReadBytes: resp.ReadBytes,
		Digest: coord.Digest(resp.Digest), NewestGap: readMoment(resp.NewestGap),
		Opaque: convert.Each(resp.Marks, readOpaqueKey), MoreOpaque: resp.MoreMarks, Quiet: time.Duration(resp.Quiet),
		Summary:  coord.Summary{Items: int(resp.SummaryItems), FirstEnd: resp.SummaryFirstEnd},
		HasMarks: resp.HasArrayMarks,
	}

	shared := new(stream.Strings)
	for i, m := range resp.Items {
		if m.Position == nil || m.Head == nil {
			return coord.ScanPage{}, corrupt("item %d has no position or version", i)
		}
		var v coord.Version
		if _, err := readVersion(&v, m.Head, shared); err != nil {
			return coord.ScanPage{}, fmt.Errorf("item %d: %w", i, err)
		}
		p := readPosition(m.Position)
		// Keys are copied, because a key outlives the page and must not keep the whole message in memory.
		page.Items[i] = coord.ScanItem{
			Position: coord.Position{Token: p.Token, Keyspace: shared.Copy(p.Keyspace), Key: strings.Clone(p.Key)},
			Head:     v.Head, Value: v.Value, Valued: m.Valued,
			Dead: time.Duration(m.Dead), Lease: readLease(m.Lease), Decided: m.Decided,
		}
	}

	if page.Next != nil {
		page.Next.Keyspace = strings.Clone(page.Next.Keyspace)
		page.Next.Key = strings.Clone(page.Next.Key)
	}
	return page, nil
}
