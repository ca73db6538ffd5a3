package client

import (
	"context"
	"iter"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// keysPerPage is the largest page of keys that a coordinator returns.
const keysPerPage = 1000

// Keys returns the keys that begin with prefix, in no useful order. An error ends the iteration. Keys that are
// written or deleted during the iteration may be included or not. Options.Timeout applies to each page of keys.
func (c *Client) Keys(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		page := keysPage{prefix: prefix}
		for {
			call := c.take(coordinatorpb.PipelineOperation_KIND_READ, c.opts.Tenant, "", "")
			call.unary = &page
			err := c.do(ctx, call)
			c.release(call)
			if err != nil {
				yield("", err)
				return
			}
			for _, key := range page.keys {
				if !yield(key, nil) {
					return
				}
			}
			if page.next == "" {
				return
			}
		}
	}
}

// keysPage holds the request and the response for one page of a key listing.
type keysPage struct {
	prefix string
	keys   []string
	next   string // next is the token of the following page.
}

func (p *keysPage) send(ctx context.Context, stub coordinatorpb.CoordinatorServiceClient, c *call, options []grpc.CallOption) error {
	a, err := stub.ListKeys(ctx, &coordinatorpb.ListKeysRequest{
		TenantId: c.tenant, Prefix: p.prefix, PageSize: keysPerPage, PageToken: p.next,
	}, options...)
	if err == nil {
		p.keys, p.next = a.Keys, a.NextPageToken
	}
	return err
}
