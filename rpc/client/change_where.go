package client

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Selection selects the keys of PatchWhere or DeleteWhere, as a Query does. So that no computed zero selects more keys,
// an empty Where, an empty Prefix and a Limit of 0 cause ErrInvalidRequest.
type Selection struct {
	Prefix     string
	Where      Where
	OrderBy    []string // OrderBy needs a Limit of at most 2,500.
	Reverse    bool
	Limit      Optional[int]
	Scan       bool
	MaxVisited int
	Keys       Optional[[]string]

	Returning bool   // Returning asks for the patched records, or the deleted ones.
	Tenant    string // Tenant defaults to Options.Tenant.
	// IdempotencyKey ensures that the call takes effect at most once, as in TransactRequest. The repetition of a call
	// that has failed between two portions continues it.
	IdempotencyKey string
}

// Edits are the changes that PatchWhere makes in each document. The fields are as in PatchRequest.
type Edits struct {
	Set, Add, Append map[string]any
	Remove           []string
}

// Changed is the result of PatchWhere or DeleteWhere.
type Changed struct {
	Count   int
	Entries []Entry // Entries needs Selection.Returning. They have no Version.
}

// PatchWhere patches each key that matches once, even if the patch moves it within an index.
//
// The keys change in one transaction, which checks Where again. So callers with a Limit of 1 never get the same key if
// the patch ends its match. A call that does not fit into a transaction fails with ErrInvalidRequest, unless repeating
// it is harmless: it has neither Limit nor Returning, and only sets and removes, or sets a field that Where then
// rejects. Such a call goes on in portions, each within Options.Timeout. If one fails, the earlier ones stay: the
// result beside the error has their Count, and the error's Outcome is InDoubt.
func (c *Client) PatchWhere(ctx context.Context, s Selection, e Edits) (Changed, error) {
	patch, malformed := Step{Kind: StepPatch, Set: e.Set, Add: e.Add, Append: e.Append, Remove: e.Remove}.encodePatch()
	request, refusal := s.message()
	if err := cmp.Or(refusal, malformed); err != nil {
		return Changed{}, err
	}
	request.Patch = patch
	return c.changeWhere(ctx, &s, request)
}

// DeleteWhere deletes the keys that match, as PatchWhere changes them. Without Limit and Returning, it takes any number
// of keys.
func (c *Client) DeleteWhere(ctx context.Context, s Selection) (Changed, error) {
	request, refusal := s.message()
	if refusal != nil {
		return Changed{}, refusal
	}
	request.Delete = true
	return c.changeWhere(ctx, &s, request)
}

// message checks a selection, and returns the request for its first portion, without the change.
func (s *Selection) message() (*coordinatorpb.ChangeWhereRequest, *Error) {
	q := Query{
		Prefix: s.Prefix, Where: s.Where, Limit: valueOf[int](s.Limit),
		MaxVisited: s.MaxVisited, Keys: s.Keys,
	}
	query, refusal := q.message()
	refusal = cmp.Or(refusal, checkNotZero[int]("Limit", s.Limit, "for all keys that match"))
	if refusal != nil {
		refusal.Outcome = NotApplied
		return nil, refusal
	}
	if query.Where == "" {
		return nil, invalid(true, "Where is empty, want at least one condition")
	}

	request := &coordinatorpb.ChangeWhereRequest{
		Prefix: query.Prefix, Where: query.Where, OrderBy: s.OrderBy, Reverse: s.Reverse,
		Scan: s.Scan, MaxVisited: query.MaxVisited, Keys: query.Keys, Returning: s.Returning,
	}
	if s.Limit != nil {
		request.Limit = &query.Limit
	}
	return request, nil
}

// changeWhere repeats a request until its last portion.
func (c *Client) changeWhere(
	ctx context.Context, s *Selection, request *coordinatorpb.ChangeWhereRequest,
) (changed Changed, _ error) {
	request.TenantId = cmp.Or(s.Tenant, c.opts.Tenant)
	for number := 0; ; number++ {
		p := portion{request: request, number: number}
		if failed := c.changePortion(ctx, &p, s.IdempotencyKey); failed != nil {
			if changed.Count > 0 {
				failed.Outcome = InDoubt
			}
			return changed, failed
		}

		changed.Count += int(p.response.Count)
		for _, record := range p.response.Records {
			changed.Entries = append(changed.Entries, entryOf(record))
		}
		if !p.response.More {
			return changed, nil
		}

		request.PageToken = p.response.NextPageToken
		if request.Limit != nil { // Only a coordinator of cluster version 8 splits such a call.
			*request.Limit -= int32(p.response.Count)
		}
	}
}

// changePortion runs one portion, and tells the caches. idempotencyKey is that of the whole call.
func (c *Client) changePortion(ctx context.Context, p *portion, idempotencyKey string) *Error {
	call := c.take(coordinatorpb.PipelineOperation_KIND_UNSPECIFIED, p.request.TenantId, "", "")
	defer c.release(call)
	call.unary = p
	call.idempotencyKey = idempotencyKey
	if idempotencyKey != "" && p.number > 0 && !strings.HasPrefix(p.request.PageToken, "n") {
		// Before cluster version 9, no token numbers its portion.
		call.idempotencyKey = fmt.Sprint(idempotencyKey, "/", p.number)
	}
	if err := c.do(ctx, call); err != nil {
		return err
	}

	c.advisor.report(p.response.Advice)
	for _, cache := range *c.caches.Load() {
		if cache.opts.Tenant != call.tenant {
			continue
		}
		for _, record := range p.response.Records {
			cache.wrote(record.Key, "")
		}
		if int(p.response.Count) > len(p.response.Records) {
			cache.changedRange(Range{Prefix: p.request.Prefix})
		}
	}
	return nil
}

// portion is one request of PatchWhere or DeleteWhere, with its response.
type portion struct {
	request  *coordinatorpb.ChangeWhereRequest
	response *coordinatorpb.ChangeWhereResponse
	number   int // number counts the earlier portions.
}

func (p *portion) send(
	ctx context.Context, stub coordinatorpb.CoordinatorServiceClient, c *call, options []grpc.CallOption,
) (err error) {
	p.request.IdempotencyKey = c.idempotencyKey
	p.request.StampMs = c.stampMs
	p.response, err = stub.ChangeWhere(ctx, p.request, options...)
	c.advice = advice{follow: p.response.GetFollow(), timed: err == nil, timeMs: p.response.GetTimeMs()}
	return err
}

func (p *portion) continues() bool { return p.number > 0 }

func (p *portion) receiptTag() string { return receiptTag(p.request.Prefix) }
