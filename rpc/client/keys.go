package client

import (
	"context"
	"iter"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// keysPerPage is the maximum number that a coordinator returns.
const keysPerPage = 1000

// Keys returns the keys that begin with prefix, in no useful order. If there is an error,
// it comes last. Keys that are written or deleted during the iteration may be included
// or not. Each page of keys has Options.Timeout.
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

// keysPage is a request for the next keys, and its response.
type keysPage struct {
	prefix string
	keys   []string
	next   string // the token of the page after keys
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
