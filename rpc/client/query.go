package client

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"math"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// Where maps each field to the value that it must have, or to a Where with the conditions =, !=, <, <=, >, >=, in and
// starts_with. All must hold. A field is a path such as address.city, or tags[] for any element of an array.
// Values are encoded as by package encoding/json, so a time.Time or a json.Number is exact.
//
//	Where{"status": Where{"in": []string{"open", "paid"}}, "placed": Where{"<": yesterday}}
//
// Only a Where holds operators. Any other value that encodes as an object is refused, because it may come from a
// request. A value that encodes as null, such as a nil pointer, matches every key whose field is null or missing.
type Where map[string]any

// encode returns the conditions as a JSON object. An error names the field, but not the value.
func (w Where) encode() (string, *Error) {
	if w == nil {
		return "", nil
	}
	members := make(map[string]json.RawMessage, len(w))
	for field, condition := range w {
		encoded, err := json.Marshal(condition)
		if err != nil {
			return "", invalid(false, fmt.Sprintf("Where: the field %q is no JSON: %v", field, err))
		}
		// The coordinator takes any object for operators, so the sender of a decoded value could choose them.
		if _, isWhere := condition.(Where); !isWhere && encoded[0] == '{' {
			return "", invalid(false, fmt.Sprintf(`Where: the field %q has an object of the type %T, `+
				`want a plain value, or operators as in client.Where{">=": 5000}`, field, condition))
		}
		members[field] = encoded
	}

	object, err := json.Marshal(members)
	if err != nil {
		return "", invalid(false, "Where is no JSON: "+err.Error())
	}
	return string(object), nil
}

// Query selects keys by their JSON values.
type Query struct {
	Prefix  string // Prefix is exactly that of an index, with a part of a key in the place of each *.
	Where   Where
	OrderBy []string // OrderBy has the last fields of an index. Without it, the order is not defined.
	Reverse bool
	Limit   int  // Limit is the maximum number of keys; 0 means no limit.
	Scan    bool // Scan reads all keys of the prefix, and needs no index. It allows no OrderBy.
}

// Query yields the keys that match, with their values and versions. An error ends the sequence.
// It is ErrIndexNotFound, with the command that creates an index, if none fits.
//
// Each entry is as reliable as a Get. A key appears exactly once, unless a write that is running or in doubt changes
// its indexed fields or its expiry. Such a key may appear twice, or not at all.
func (c *Client) Query(ctx context.Context, q Query) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		err := c.queryPages(ctx, q, "", false, func(page *coordinatorpb.QueryKeysResponse) (more bool) {
			for _, e := range matchesOf(page) {
				if !yield(e, nil) {
					return false
				}
			}
			return true
		})
		if err != nil {
			yield(Entry{}, err)
		}
	}
}

// QueryPage returns the q.Limit keys after a cursor, which is empty at first. Only the last page is shorter, and its
// next cursor is empty. A cursor contains indexed values, and belongs to one query, whose Limit may change.
func (c *Client) QueryPage(ctx context.Context, q Query, cursor string) (entries []Entry, next string, err error) {
	if q.Limit == 0 {
		return nil, "", invalid(false, "Limit is 0, want the size of a page")
	}
	err = c.queryPages(ctx, q, cursor, false, func(page *coordinatorpb.QueryKeysResponse) (more bool) {
		entries = append(entries, matchesOf(page)...)
		next = strings.Clone(page.NextPageToken)
		return true
	})
	if err != nil {
		return nil, "", err
	}
	return entries, next, nil
}

// Count returns how many keys Query would yield. It visits each of them.
func (c *Client) Count(ctx context.Context, q Query) (count int, err error) {
	err = c.queryPages(ctx, q, "", true, func(page *coordinatorpb.QueryKeysResponse) (more bool) {
		count += int(page.Count)
		return true
	})
	if err != nil {
		return 0, err
	}
	return count, nil
}

// queryPages passes the pages of a query to use, up to its limit.
func (c *Client) queryPages(
	ctx context.Context, q Query, cursor string, count bool, use func(*coordinatorpb.QueryKeysResponse) (more bool),
) error {
	if q.Limit < 0 {
		return invalid(false, fmt.Sprintf("Limit is %d, want at least 0", q.Limit))
	}
	where, refusal := q.Where.encode()
	if refusal != nil {
		return refusal
	}

	left := cmp.Or(q.Limit, math.MaxInt)
	size := min(cmp.Or(q.Limit, firstPageKeys), keysPerPage)
	for {
		if count {
			size = coord.MaxScanPage
		}
		page := &queryPage{message: &coordinatorpb.QueryKeysRequest{
			Prefix: q.Prefix, Where: where, OrderBy: q.OrderBy, Reverse: q.Reverse, Scan: q.Scan,
			Count: count, IncludeValues: !count, Limit: int32(min(size, left)), PageToken: cursor,
		}}
		if err := page.fetch(ctx, c); err != nil {
			return err
		}

		more := use(page.response)
		left -= int(page.response.Count)
		cursor = page.response.NextPageToken
		if !more || left <= 0 || cursor == "" {
			return nil
		}
		size = min(pageGrowth*size, keysPerPage)
	}
}

func matchesOf(page *coordinatorpb.QueryKeysResponse) []Entry {
	listed := keysPage{
		request:  ListRequest{Values: true, Metadata: true},
		response: &coordinatorpb.ListKeysResponse{Keys: page.Keys, Values: page.Values, Metadata: page.Metadata},
	}
	return listed.entries()
}

// queryPage is the call for one page of a query, by an RPC or on the pipeline.
type queryPage struct {
	message  *coordinatorpb.QueryKeysRequest  // message names no tenant.
	response *coordinatorpb.QueryKeysResponse // response may refer to a buffer with the responses of other calls.
}

func (p *queryPage) fetch(ctx context.Context, c *Client) *Error {
	call := c.take(coordinatorpb.PipelineOperation_KIND_READ, c.opts.Tenant, "", "")
	defer c.release(call)
	call.unary = p
	if (p.message.Count || p.message.Limit <= stream.PageKeys) && p.size() <= inlineBytes {
		call.short = p
	}

	err := c.do(ctx, call)
	if err == nil {
		return nil
	}
	// A coordinator of release 0.5.0 knows KIND_QUERY only by its number.
	unknownOnPipeline := err.Code == codes.InvalidArgument && strings.Contains(err.Message, "kind is 7, want")
	if err.Code == codes.Unimplemented || unknownOnPipeline {
		return needsNewerCoordinators("queries", "0.6.0")
	}
	return err
}

func (p *queryPage) send(
	ctx context.Context, stub coordinatorpb.CoordinatorServiceClient, c *call, options []grpc.CallOption,
) (err error) {
	request := proto.CloneOf(p.message)
	request.TenantId = c.tenant
	p.response, err = stub.QueryKeys(ctx, request, options...)
	return err
}

func (p *queryPage) continues() bool { return p.message.PageToken != "" }

func (p *queryPage) size() int { return p.message.SizeVT() }

func (p *queryPage) memory() int {
	keys := min(int(p.message.Limit), stream.PageKeys)
	return max(stream.ListingBytes(keys, p.message.IncludeValues), p.size())
}

func (p *queryPage) fill(op *coordinatorpb.PipelineOperation) {
	op.Kind = coordinatorpb.PipelineOperation_KIND_QUERY
	op.Query = p.message
}

func (p *queryPage) keep(a *coordinatorpb.PipelineAnswer, in *codec.Inbound) *Error {
	if a.ValueOmitted || a.Matches == nil {
		return errNeedsRPC
	}
	in.Detach()
	p.response = a.Matches
	return nil
}
