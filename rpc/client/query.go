package client

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// Query selects keys by their JSON values. It needs an index that fits, or one of Scan, MaxVisited and Keys.
type Query struct {
	Prefix string // Prefix is exactly that of an index, with a part of a key in the place of each *.
	Where  Where
	// OrderBy has fields, with - in front of a descending one. Without it, the order is not defined.
	OrderBy []string
	Reverse bool
	Limit   int  // Limit is the maximum number of keys; 0 means no limit.
	Offset  int  // Offset skips so many keys, and visits each. It needs OrderBy or Scan, and allows no cursor.
	Scan    bool // Scan reads all keys of the prefix.
	// MaxVisited takes any index that fits, or else scans, and fails with ErrQueryTooCostly beyond so many entries.
	MaxVisited int
	// Keys names up to 1,000 candidates. A nil or empty slice names none, and so finds nothing.
	Keys Optional[[]string]

	// CountUpTo asks Client.Page for the number of all matches, up to this one. It allows no cursor.
	CountUpTo int
	// Include names up to four records to which each result refers. They come in Entry.Included.
	Include map[string]Reference
	// Explain, if set, receives the plan of the call, summed over its requests.
	Explain *Plan
}

// Reference says which key a result refers to: Prefix, and then the values of Fields as MakeKey encodes them.
type Reference struct {
	Prefix string
	Fields []string
}

// Plan says how a query was answered.
type Plan struct {
	Index   string // Index has the prefix and the fields of the index, or is empty if none was used.
	Visited int    // Visited counts the entries or keys that the query has looked at.
	Advice  string // Advice names the index that a query lacks, if it has visited far more than it returns.
}

func (p *Plan) add(page *coordinatorpb.QueryKeysResponse) {
	if p == nil {
		return
	}
	p.Index = cmp.Or(strings.Clone(page.Index), p.Index)
	p.Visited += int(page.Visited)
	p.Advice = cmp.Or(p.Advice, strings.Clone(page.Advice))
}

// Page is a part of a query's results, as they were at one moment.
type Page struct {
	Entries []Entry
	Cursor  string // Cursor leads to the next page, and is empty at the end.
	Total   int    // Total is the number of all matches, but at most Query.CountUpTo.
	Plan
}

// Query yields the keys that match, with their values and versions. An error ends the sequence.
// It is ErrIndexNotFound, with the command that creates an index, if none fits.
//
// Each page of the loop shows one moment, and a key that matches throughout appears exactly once. Keys that writes add
// or move during the loop may come out of order. A loop in another order than that of the keys fails beyond a million
// keys.
func (c *Client) Query(ctx context.Context, q Query) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		if err := c.loop(ctx, &q, yield); err != nil {
			yield(Entry{}, err)
		}
	}
}

// loop yields the entries of a query. It only keeps a queue of the tokens that the coordinators hand out.
func (c *Client) loop(ctx context.Context, q *Query, yield func(Entry, error) bool) *Error {
	request, refusal := q.message()
	if refusal != nil {
		return refusal
	}
	request.Loop = true
	request.IncludeValues = true
	left := cmp.Or(request.Limit, math.MaxInt32)
	if left > keysPerPage {
		request.Limit = firstPageKeys // The caller may want only the first keys.
	}

	long := q.Offset > countAtOnce
	for tokens := []string{""}; len(tokens) > 0 && left > 0; {
		request.PageToken = tokens[0]
		page, err := c.queryOnce(ctx, request, long)
		if err != nil {
			return err
		}
		q.Explain.add(page)
		for _, e := range matchesOf(page) {
			if !yield(e, nil) {
				return nil
			}
		}

		long = request.PageToken == "" && len(page.PageTokens) > 0 // The next request collects all names.
		following := page.PageTokens
		if page.NextPageToken != "" {
			following = []string{page.NextPageToken}
		}
		tokens = slices.Concat(following, tokens[1:])
		if q.Limit > 0 {
			left -= int32(len(page.Keys))
		}
		request.Limit = left
	}
	return nil
}

// Page returns the q.Limit keys after a cursor, which is empty at first, as they were at one moment. A page is
// shorter only at the end, or if it has 32 MiB. A cursor is encrypted, and belongs to one query, whose Limit may
// change.
func (c *Client) Page(ctx context.Context, q Query, cursor string) (Page, error) {
	if q.Limit == 0 {
		return Page{}, invalid(false, "Limit is 0, want the size of a page")
	}
	if q.Offset != 0 && cursor != "" {
		return Page{}, invalid(false, "the query has an Offset and a cursor, want only one of them")
	}
	request, refusal := q.message()
	if refusal != nil {
		return Page{}, refusal
	}
	request.Whole = true
	request.IncludeValues = true
	request.PageToken = cursor
	request.CountUpTo = clamp32(q.CountUpTo)
	response, failure := c.queryOnce(ctx, request, max(q.Offset, q.CountUpTo) > countAtOnce)
	if failure != nil {
		return Page{}, failure
	}

	page := Page{
		Entries: matchesOf(response), Cursor: strings.Clone(response.NextPageToken), Total: int(response.GetTotal()),
	}
	page.add(response)
	q.Explain.add(response)
	return page, nil
}

// QueryPage is like Page, and returns only the entries and the next cursor.
func (c *Client) QueryPage(ctx context.Context, q Query, cursor string) (entries []Entry, next string, err error) {
	page, err := c.Page(ctx, q, cursor)
	return page.Entries, page.Cursor, err
}

// message begins a call: it checks the query, and returns what the requests for all its pages have in common.
func (q *Query) message() (*coordinatorpb.QueryKeysRequest, *Error) {
	refusal := cmp.Or(notNegative("Limit", q.Limit), notNegative("Offset", q.Offset),
		notNegative("MaxVisited", q.MaxVisited), notNegative("CountUpTo", q.CountUpTo),
		checkType[[]string]("Keys", q.Keys))
	if refusal != nil {
		refusal.Outcome = ""
		return nil, refusal
	}
	if q.Offset > 0 && len(q.OrderBy) == 0 && !q.Scan {
		return nil, invalid(false, "the query has an offset but no defined order, want an order or a scan")
	}
	where, refusal := q.Where.encode()
	if refusal != nil {
		return nil, refusal
	}

	request := &coordinatorpb.QueryKeysRequest{
		Prefix: q.Prefix, Where: where, OrderBy: q.OrderBy, Reverse: q.Reverse, Scan: q.Scan,
		Limit: clamp32(q.Limit), Offset: clamp32(q.Offset), MaxVisited: clamp32(q.MaxVisited),
	}
	if keys, ok := convertOptional[[]string](q.Keys); ok {
		request.Keys = &coordinatorpb.KeyNames{Names: keys}
	}
	for _, name := range slices.Sorted(maps.Keys(q.Include)) {
		to := q.Include[name]
		reference := &coordinatorpb.Reference{Name: name, Prefix: to.Prefix, Fields: to.Fields}
		request.Include = append(request.Include, reference)
	}
	if q.Explain != nil {
		*q.Explain = Plan{}
	}
	return request, nil
}

func notNegative(name string, n int) *Error {
	if n < 0 {
		return invalid(false, fmt.Sprintf("%s is %d, want at least 0", name, n))
	}
	return nil
}

func clamp32(n int) int32 { return int32(min(n, math.MaxInt32)) }

func matchesOf(page *coordinatorpb.QueryKeysResponse) []Entry {
	listed := keysPage{
		request:  ListRequest{Values: true, Metadata: true},
		response: &coordinatorpb.ListKeysResponse{Keys: page.Keys, Values: page.Values, Metadata: page.Metadata},
	}
	entries := listed.entries()

	records := make(map[string]Entry, len(page.Records))
	for _, record := range page.Records {
		records[record.Key] = entryOf(record)
	}
	for _, referred := range page.Included {
		name := strings.Clone(referred.Name)
		for i, key := range referred.Keys[:min(len(referred.Keys), len(entries))] {
			record, exists := records[key]
			if !exists {
				continue
			}
			if entries[i].Included == nil {
				entries[i].Included = map[string]Entry{}
			}
			entries[i].Included[name] = record
		}
	}
	return entries
}

// entryOf copies a record out of its response.
func entryOf(r *coordinatorpb.Record) Entry {
	return Entry{
		Key: strings.Clone(r.Key), Value: append([]byte{}, r.Value...), Size: len(r.Value), Omitted: r.ValueOmitted,
		Version: strings.Clone(r.Version), ExpiresAt: timeOf(r.ExpiresAtMs), Type: strings.Clone(r.Type),
	}
}

// queryPage is the call for one page of a query, by an RPC or on the pipeline.
type queryPage struct {
	message  *coordinatorpb.QueryKeysRequest  // message names no tenant.
	response *coordinatorpb.QueryKeysResponse // response may refer to a buffer with the responses of other calls.
}

// queryOnce makes one request of a query. long is set if it may visit very many keys.
func (c *Client) queryOnce(
	ctx context.Context, request *coordinatorpb.QueryKeysRequest, long bool,
) (*coordinatorpb.QueryKeysResponse, *Error) {
	p := &queryPage{message: proto.CloneOf(request)}
	call := c.take(coordinatorpb.PipelineOperation_KIND_READ, c.opts.Tenant, "", "")
	defer c.release(call)
	call.unary = p
	switch {
	case long:
		call.wait = countTime
	case (request.Count || request.Limit <= stream.PageKeys) && p.size() <= inlineBytes:
		call.short = p
	}
	err := c.do(ctx, call)
	c.advisor.report(p.response.GetAdvice())
	return p.response, err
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
