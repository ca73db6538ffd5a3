package client

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// keysPerPage is the largest page of keys that a coordinator returns.
const keysPerPage = 1000

// ListRequest selects a range of keys of Options.Tenant. The zero ListRequest selects all keys.
type ListRequest struct {
	Prefix     string
	Start, End string // Start is the lowest key, and all keys are below End. An empty End means no limit.
	Reverse    bool   // Reverse lists the same range from its end.
	Limit      int    // Limit is the maximum number of keys; 0 means no limit.
	Values     bool   // Values asks for each key's value, as a read at quorum would return it.
}

// Entry is a listed key. The other fields need ListRequest.Values, and are as in ReadResult.
type Entry struct {
	Key       string
	Value     []byte
	Type      string
	ExpiresAt time.Time
}

// Keys is like List with only a prefix.
func (c *Client) Keys(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		c.List(ctx, ListRequest{Prefix: prefix})(func(e Entry, err error) bool { return yield(e.Key, err) })
	}
}

// List returns keys in the order of their bytes. An error ends the iteration. Keys that are written or deleted during
// the iteration may be included or not. Options.Timeout applies to each page of keys.
//
// Until an upgrade from release 0.1.0 is complete, the order is undefined, and a request with Start, End, Reverse or
// Limit fails, normally with ErrUpgradeUnfinished.
func (c *Client) List(ctx context.Context, req ListRequest) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		page := keysPage{request: req}
		for {
			if err := page.fetch(ctx, c); err != nil {
				yield(Entry{}, err)
				return
			}
			for i, key := range page.response.Keys {
				e := Entry{Key: key}
				if req.Values {
					v := page.response.Values[i]
					e.Value, e.Type, e.ExpiresAt = append([]byte{}, v.Value...), v.Type, expiry(v.ExpiresAtMs)
				}
				if page.listed++; !yield(e, nil) || page.listed == req.Limit {
					return
				}
			}
			if page.response.NextPageToken == "" {
				return
			}
		}
	}
}

// keysPage holds the request of a listing, and the response for the latest page.
type keysPage struct {
	request  ListRequest
	response *coordinatorpb.ListKeysResponse
	listed   int // listed counts the keys of the earlier pages.
}

// fetch gets the next page. Every page is checked, because a coordinator of release 0.1.0 ignores the fields that are
// new, and each page may come from another coordinator, even behind one address.
func (p *keysPage) fetch(ctx context.Context, c *Client) *Error {
	r := &p.request
	if r.Limit < 0 {
		return invalid(false, fmt.Sprintf("Limit is %d, want at least 0", r.Limit))
	}
	call := c.take(coordinatorpb.PipelineOperation_KIND_READ, c.opts.Tenant, "", "")
	defer c.release(call)
	call.unary = p
	if err := c.do(ctx, call); err != nil {
		return err
	}
	needsOrder := r.Start != "" || r.End != "" || r.Reverse || r.Limit > 0
	if needsOrder && !p.response.Ordered || r.Values && len(p.response.Values) != len(p.response.Keys) {
		return &Error{Code: codes.FailedPrecondition, Reason: "UPGRADE_UNFINISHED",
			Message: "the cluster cannot list a range or values yet; an operator must complete the upgrade from release 0.1.0"}
	}
	return nil
}

func (p *keysPage) send(
	ctx context.Context, stub coordinatorpb.CoordinatorServiceClient, c *call, options []grpc.CallOption,
) error {
	r := &p.request
	size := min(cmp.Or(max(r.Limit-p.listed, 0), keysPerPage), keysPerPage)
	a, err := stub.ListKeys(ctx, &coordinatorpb.ListKeysRequest{
		TenantId: c.tenant, Prefix: r.Prefix, Start: r.Start, End: r.End, Reverse: r.Reverse, IncludeValues: r.Values,
		PageSize: int32(size), PageToken: p.response.GetNextPageToken(),
	}, options...)
	if err == nil {
		p.response = a
	}
	return err
}
