package cluster

import (
	"context"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// This file has the side of a scan that skips gaps (see coord.HideRequest). dead_names.go reports what may be skipped.

// minRescan is the number of keys without a majority from which a second scan is cheaper than a read of each.
const minRescan = 8

// MergedPage is what the nodes together have returned for one page of a scan.
type MergedPage struct {
	Responses []ScanResponse
	Found     []FoundKey      // Found has the newest version of each key, in the order of the scan.
	Next      *coord.Position // Next is the position up to which Found is complete, or nil at the end.
}

// MergedPage is Page and MergeInOrder. A name that a node has skipped is no vote of that node, because the node may
// hold another version than the others have listed.
func (s *MemberScan) MergedPage(ctx context.Context, t *coord.Tenant, req coord.ListRequest) (MergedPage, error) {
	responses, err := s.Page(ctx, req)
	if err != nil {
		return MergedPage{}, err
	}
	page := MergedPage{Responses: responses}
	page.Found, page.Next = MergeInOrder(req.Order, responses)
	if !slices.ContainsFunc(responses, ScanResponse.skipped) {
		return page, nil
	}

	var lone []*FoundKey
	for i := range page.Found {
		if key := &page.Found[i]; !s.Committed(t, key) {
			key.partlyHidden = true
			lone = append(lone, key)
		}
	}
	if len(lone) < minRescan {
		return page, nil
	}
	err = s.rescan(ctx, req, &page, lone)
	return page, err
}

func (r ScanResponse) skipped() bool { return r.Page.NewestGap != coord.Moment{} }

// Committed is key.Committed, but needs no search of the ring if any majority will do.
func (s *MemberScan) Committed(t *coord.Tenant, key *FoundKey) bool {
	if s.FullyReplicated() && len(key.Holders) >= coord.Majority(t.ReplicationFactor) {
		return true
	}
	return key.Committed(s.View, t)
}

// rescan gets the votes for the keys of a page that only some nodes have listed, as after the restart of one.
// It adds no name to the page, or two scans of a transaction could differ for ever by where their pages end.
func (s *MemberScan) rescan(ctx context.Context, req coord.ListRequest, page *MergedPage, lone []*FoundKey) error {
	first := lone[0].Key
	last := lone[len(lone)-1].Key
	req.Start = min(first, last)
	req.End = max(first, last) + "\x00"
	req.SkipsGaps = false
	req.Delimiter = ""
	req.ValueBytes = 0
	responses, err := s.Page(ctx, req)
	if err != nil {
		return err
	}

	again, next := MergeInOrder(req.Order, responses)
	compare := func(key FoundKey, at coord.Position) int { return req.Order.Compare(key.Position, at) }
	for _, key := range lone {
		if i, found := slices.BinarySearchFunc(again, key.Position, compare); found {
			again[i].EndsFolder = key.EndsFolder
			again[i].partlyHidden = true
			*key = again[i]
		}
	}

	// The page ends with the second scan, because each lone key beyond would cost a read.
	if next != nil {
		page.Found = slices.DeleteFunc(page.Found, func(key FoundKey) bool { return compare(key, *next) > 0 })
		page.Next = next
	}
	return nil
}

// SkippedGaps has, for each node, when the newest gap grew that scans have skipped there. It may be nil.
type SkippedGaps map[*Peer]coord.Moment

// Add notes the gaps of a page.
func (g *SkippedGaps) Add(responses []ScanResponse) {
	for i := range responses {
		if r := &responses[i]; r.Page.NewestGap.After((*g)[r.Peer]) {
			if *g == nil {
				*g = SkippedGaps{}
			}
			(*g)[r.Peer] = r.Page.NewestGap
		}
	}
}

// Covers reports whether each gap that a later page has skipped is no newer than one of g. Otherwise a key may have
// come and gone since, and be hidden already.
func (g SkippedGaps) Covers(responses []ScanResponse) bool {
	return !slices.ContainsFunc(responses, func(r ScanResponse) bool {
		known := g[r.Peer]
		// A crash loses some of a node's running time, so the clocks of two incarnations cannot be compared.
		restarted := r.Page.NewestGap.Incarnation != known.Incarnation
		return r.skipped() && (restarted || r.Page.NewestGap.Clock > known.Clock)
	})
}
