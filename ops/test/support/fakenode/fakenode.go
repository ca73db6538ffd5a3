// Package fakenode has methods of coord.Replica for the models of storage nodes in tests of single keys.
package fakenode

import (
	"context"

	"github.com/pairdb/coordinator/coord"
)

// Empty responds to the calls for many keys, and for the summary of the catalog, as a node that holds nothing.
type Empty struct{}

// CatalogSummary returns that of no catalog.
func (Empty) CatalogSummary(context.Context) (coord.CatalogSummary, error) {
	return coord.CatalogSummary{}, nil
}

// OpenPromises finds none.
func (Empty) OpenPromises(context.Context, coord.PromisesRequest) (coord.OpenPromises, error) {
	return coord.OpenPromises{}, nil
}

// Scan finds nothing.
func (Empty) Scan(context.Context, coord.ScanRequest) (coord.ScanPage, error) {
	return coord.ScanPage{}, nil
}

// List finds nothing.
func (Empty) List(context.Context, coord.ListRequest) (coord.ScanPage, error) {
	return coord.ScanPage{}, nil
}

// ClaimRange finds nothing.
func (Empty) ClaimRange(context.Context, coord.ListRequest, coord.Claim) (coord.ScanPage, error) {
	return coord.ScanPage{}, nil
}

// FindGarbage finds nothing.
func (Empty) FindGarbage(context.Context, coord.GarbageRequest) (coord.ScanPage, error) {
	return coord.ScanPage{}, nil
}

// Journal finds nothing.
func (Empty) Journal(context.Context, coord.JournalRequest) ([]coord.JournalEntry, error) {
	return nil, nil
}

// Incarnation is always 1.
func (Empty) Incarnation(context.Context, uint64, uint64) (uint64, error) {
	return 1, nil
}

// EndClaims does nothing.
func (Empty) EndClaims(context.Context, string, coord.Since) error { return nil }
