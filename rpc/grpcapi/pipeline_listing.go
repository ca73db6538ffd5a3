package grpcapi

import (
	"fmt"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

var errTooManyListings = fmt.Errorf("%w: too many listings are in flight on this stream", coord.ErrOverloaded)

// expectedPageBytes estimates the memory of a listing. The request may be nil.
func expectedPageBytes(req *coordinatorpb.ListKeysRequest) int {
	keys, _ := check.PageSize(req.GetPageSize()) // An invalid size fails the listing later.
	return max(stream.ListingBytes(min(keys, stream.PageKeys), req.GetIncludeValues()), req.SizeVT())
}

// startListing is start for a listing.
func (o *pipelined) startListing(op *coordinatorpb.PipelineOperation, rejected error) {
	p := o.pipeline
	o.Method = entry.ListKeys
	reject := func(err error) { p.service.gate.Reject(&o.Operation, &entry.KeyRequest{Tenant: op.TenantId}, err, o) }
	if rejected != nil {
		reject(rejected)
		return
	}
	if op.List == nil || op.List.TenantId != "" {
		reject(check.Invalid("list is missing or has a tenant_id, want the tenant in the operation"))
		return
	}

	l := copyListing(op)
	p.noteTenant(l.Tenant)
	hasPlace := p.listings.take(l.Tenant, o.expected)
	if !hasPlace {
		reject(errTooManyListings)
		return
	}
	o.listing = l
	p.service.gate.StartListing(p.stream.Context(), &o.Operation, l, o)
}

// copyListing returns a listing that outlives the received message.
func copyListing(op *coordinatorpb.PipelineOperation) *entry.Listing {
	l := &entry.Listing{
		Range: keysOf(op.List), PageSize: op.List.PageSize,
		Timeout: time.Duration(op.TimeoutMs) * time.Millisecond, Traceparent: op.Traceparent,
	}
	l.Tenant = op.TenantId
	for _, s := range [...]*string{
		&l.Tenant, &l.Prefix, &l.Start, &l.End, &l.Delimiter, &l.After, &l.Token, &l.Traceparent,
	} {
		*s = strings.Clone(*s)
	}
	return l
}

// endListing frees the place of a listing that has ended, and prepares its response.
func (o *pipelined) endListing() {
	l := o.listing
	o.listing = nil
	o.pipeline.listings.free(l.Tenant, o.expected)
	if o.Failure == nil && !o.Omitted {
		o.page = listResponse(&l.Range, &l.Page, l.NextToken)
	}
}
