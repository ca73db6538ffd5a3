package grpcapi

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

var errTooManyListings = fmt.Errorf("%w: too many listings are in flight on this stream", coord.ErrOverloaded)

// isListing reports whether an operation asks for a page of keys.
func isListing(op *coordinatorpb.PipelineOperation) bool {
	return op.Kind == coordinatorpb.PipelineOperation_KIND_LIST || isQuery(op)
}

func isQuery(op *coordinatorpb.PipelineOperation) bool {
	return op.Kind == coordinatorpb.PipelineOperation_KIND_QUERY
}

// expectedPageBytes estimates the memory of a listing or a query.
func expectedPageBytes(op *coordinatorpb.PipelineOperation) int {
	size := min(cmp.Or(op.List.GetPageSize(), op.Query.GetLimit()), stream.PageKeys)
	keys, _ := check.PageSize(size) // An invalid size fails the listing later.
	values := op.List.GetIncludeValues() || op.Query.GetIncludeValues() || len(op.Query.GetInclude()) > 0
	return max(stream.ListingBytes(keys, values), op.List.SizeVT()+op.Query.SizeVT())
}

// startListing is start for a listing or a query.
func (o *pipelined) startListing(op *coordinatorpb.PipelineOperation, rejected error) {
	p := o.pipeline
	o.Method = entry.ListKeys
	if isQuery(op) {
		o.Method = entry.QueryKeys
	}
	reject := func(err error) { p.service.gate.Reject(&o.Operation, &entry.KeyRequest{Tenant: op.TenantId}, err, o) }
	if rejected != nil {
		reject(rejected)
		return
	}
	l, err := copyListing(op)
	if err != nil {
		reject(err)
		return
	}

	p.noteTenant(l.Tenant)
	hasPlace := p.listings.take(l.Tenant, o.expected)
	if !hasPlace {
		reject(errTooManyListings)
		return
	}
	o.listing = l
	o.enterWithoutKey(op, entry.Arguments{Listing: l})
}

// copyListing returns a listing that outlives the received message.
func copyListing(op *coordinatorpb.PipelineOperation) (l *entry.Listing, err error) {
	l = new(entry.Listing)
	switch {
	case op.Query != nil && op.Query.TenantId == "":
		l.Query, err = queryOf(op.TenantId, op.Query)
	case op.List != nil && op.List.TenantId == "":
		l.Range = keysOf(op.List)
		l.PageSize = op.List.PageSize
	default:
		return nil, check.Invalid("query or list is missing or has a tenant_id, want the tenant in the operation")
	}

	l.Tenant = op.TenantId
	for _, s := range [...]*string{&l.Tenant, &l.Prefix, &l.Start, &l.End, &l.Delimiter, &l.After, &l.Token} {
		*s = strings.Clone(*s)
	}
	return l, err
}

// endListing frees the place of a listing that has ended, and prepares its response.
func (o *pipelined) endListing() {
	l := o.listing
	o.listing = nil
	o.pipeline.listings.free(l.Tenant, o.expected)
	switch {
	case o.Failure != nil || o.Omitted:
	case l.Query != nil:
		o.matches = queryResponse(&l.Page)
	default:
		o.page = listResponse(&l.Page.KeysPage, l.Page.NextToken)
	}
}
