package cluster

import (
	"context"
	"errors"
	"testing"

	"github.com/pairdb/coordinator/coord"
)

func TestPagesOutOfBoundsFailAndAreReported(t *testing.T) {
	at := func(key string) *coord.Position { return &coord.Position{Keyspace: "shop", Key: key} }
	pageOf := func(next *coord.Position, positions ...*coord.Position) coord.ScanPage {
		page := coord.ScanPage{Next: next}
		for _, position := range positions {
			page.Items = append(page.Items, coord.ScanItem{Position: *position})
		}
		return page
	}
	for name, test := range map[string]struct {
		page  coord.ScanPage
		valid bool
	}{
		"sorted":         {pageOf(at("d"), at("c"), at("d")), true},
		"empty":          {pageOf(at("z")), true},
		"unsorted":       {pageOf(nil, at("d"), at("c")), false},
		"a key twice":    {pageOf(nil, at("c"), at("c")), false},
		"the key before": {pageOf(nil, at("b")), false},
		"going back":     {pageOf(at("a")), false},
		"another tenant": {pageOf(nil, &coord.Position{Keyspace: "blog", Key: "c"}), false},
	} {
		var reported error
		p := &Peer{violated: func(err error) error {
			reported = err
			return err
		}}
		p.Replica = onePage{page: test.page}
		req := coord.ListRequest{Keyspace: "shop", Order: coord.ByName, After: at("b")}
		page, err := AskAtAnyEpoch(t.Context(), p, req)
		if errors.Is(err, coord.ErrInvariant) == test.valid || reported != err || (err != nil && len(page.Items) > 0) {
			t.Errorf("%s: got %d items and %v, reported %v", name, len(page.Items), err, reported)
		}
	}
}

// onePage responds to every request with the same page.
type onePage struct {
	coord.Replica
	page coord.ScanPage
}

func (r onePage) Ask(context.Context, coord.Header, coord.NodeRequest) (any, error) {
	return r.page, nil
}
