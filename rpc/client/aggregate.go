package client

import (
	"cmp"
	"context"
	"encoding/json"
	"math"
	"strings"
	"time"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const (
	// countAtOnce is how many keys a request visits within Options.Timeout. A longer one gets countTime more.
	countAtOnce = 1000
	countTime   = 10 * time.Minute
)

// Count returns how many keys Query would yield at one moment. It visits each of them, and fails beyond 4 million.
func (c *Client) Count(ctx context.Context, q Query) (int, error) {
	page, err := c.count(ctx, &q, Aggregation{})
	if err != nil {
		return 0, err
	}
	return min(max(int(page.Count)-q.Offset, 0), cmp.Or(q.Limit, math.MaxInt)), nil
}

// count returns the response that has the whole count. The first request finds out whether that needs more time.
func (c *Client) count(ctx context.Context, q *Query, a Aggregation) (*coordinatorpb.QueryKeysResponse, *Error) {
	request, refusal := q.message()
	if refusal != nil {
		return nil, refusal
	}
	request.Count = true
	request.CountBy = a.By
	request.Sum = a.Sum
	request.Min = a.Min
	request.Max = a.Max
	request.Include = nil // The query of a page may also serve for its count.
	wanted := min(int64(request.Offset)+int64(request.Limit), math.MaxInt32)
	request.Offset = 0
	request.Limit = countAtOnce
	page, err := c.queryOnce(ctx, request, false)
	if err != nil {
		return nil, err
	}
	q.Explain.add(page)
	if page.NextPageToken == "" || (q.Limit > 0 && q.Limit <= int(page.Count)-q.Offset) {
		return page, nil
	}

	request.Limit = 0
	if q.Limit > 0 {
		request.Limit = int32(wanted)
	}
	request.Whole = true
	if page, err = c.queryOnce(ctx, request, true); err != nil {
		return nil, err
	}
	q.Explain.add(page)
	return page, nil
}

// Aggregation says what to compute over the keys that match. Sum, Min and Max have up to eight fields in all.
type Aggregation struct {
	// By has up to three fields, whose values form the groups. One may have [], and a key then counts once for each
	// distinct element. Without By, there is exactly one group.
	By            []string
	Sum, Min, Max []string
}

// Group describes the keys that have the same values in some fields.
type Group struct {
	Values []json.RawMessage // Values has each field's JSON, as one of the keys spells it. A missing field is null.
	Count  int
	// Sum has an exact decimal for each field of Aggregation.Sum. It skips null, and is 0 if nothing remains.
	Sum map[string]json.Number
	// Min and Max have the stored JSON for each of their fields, or null if no key has a value.
	Min, Max map[string]json.RawMessage
}

// Aggregate returns the groups of the keys that match at one moment, in the order of their values. It visits each key.
//
// The result is whole, so q must have no Limit or Offset. Aggregate fails with ErrNotANumber if a field of Sum has
// anything but a number or null, with ErrNotComparable if a field without [] has an array, and with
// ErrInvalidRequest if one of By has an object, or beyond 10,000 groups.
func (c *Client) Aggregate(ctx context.Context, a Aggregation, q Query) ([]Group, error) {
	if q.Limit != 0 || q.Offset != 0 {
		return nil, invalid(false, "the query for groups has a Limit or an Offset, want neither")
	}
	page, failure := c.count(ctx, &q, a)
	if failure != nil {
		return nil, failure
	}
	if len(a.By)+len(a.Sum)+len(a.Min)+len(a.Max) == 0 {
		return []Group{{Values: []json.RawMessage{}, Count: int(page.Count)}}, nil
	}

	var groups []Group
	for _, counted := range page.Groups {
		group := Group{
			Count: int(counted.Count), Sum: valuesOf[json.Number](counted.Sum),
			Min: valuesOf[json.RawMessage](counted.Min), Max: valuesOf[json.RawMessage](counted.Max),
		}
		if err := json.Unmarshal([]byte(counted.Values), &group.Values); err != nil {
			return nil, lost(false, true, "the values of a group are no JSON array: "+err.Error())
		}
		groups = append(groups, group)
	}
	return groups, nil
}

// CountBy is like Aggregate with only By, which must have a field.
func (c *Client) CountBy(ctx context.Context, fields []string, q Query) ([]Group, error) {
	if len(fields) == 0 {
		return nil, invalid(false, "CountBy has no fields, want 1 to 3")
	}
	return c.Aggregate(ctx, Aggregation{By: fields}, q)
}

// valuesOf copies the JSON of some fields out of a response. Without fields, it returns nil.
func valuesOf[T json.Number | json.RawMessage](texts map[string]string) map[string]T {
	if len(texts) == 0 {
		return nil
	}
	values := make(map[string]T, len(texts))
	for field, text := range texts {
		values[strings.Clone(field)] = T(strings.Clone(text))
	}
	return values
}
