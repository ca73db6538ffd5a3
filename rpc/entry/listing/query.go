package listing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/pagetoken"
	"github.com/pairdb/coordinator/rpc/internal/stream"
	"github.com/pairdb/coordinator/rpc/limit"
)

// Query selects keys by their JSON values, as in coord.QueryRequest. It comes from a client, and is not validated yet.
type Query struct {
	Tenant, Prefix string
	Where          string
	OrderBy        []string
	GroupBy        []string
	Sum, Min, Max  []string
	Include        []Reference
	Reverse, Scan  bool
	Count, Values  bool
	Whole, Loop    bool
	ForChange      bool // ForChange also permits a Limit of up to coord.MaxScanPage.
	ByKey          bool
	AfterKey       string   // AfterKey continues a query with ByKey, instead of Token.
	Keys           []string // Keys, unless nil, are the only candidates.
	MaxVisited     int32
	CountUpTo      int32
	Offset         int32
	Limit          int32  // Limit is the most keys of this page, or 0 for the default. That of a count is all keys.
	Token          string // Token is a page token that continues the same Query.
}

// Matches is a page of a query. Its KeysPage has metadata.
type Matches struct {
	coord.KeysPage
	NextToken string   // NextToken is empty at the end.
	Tokens    []string // Tokens take the place of NextToken in a loop (see coord.QueryPage.Rest).
	Count     int
	Groups    []coord.Group
	Index     string // Index names the index that has served the page, and is empty after a scan.
	Visited   int
	Total     *int // Total is nil unless the query has asked for it.
	Advice    string
	Included  []Referred     // Included has an element for each of Query.Include.
	Records   coord.KeysPage // Records has the keys in Included, each once, with values and metadata.
}

// Bytes returns the size of the page's names, values, groups and included records.
func (m *Matches) Bytes() int {
	bytes := Bytes(&m.KeysPage) + Bytes(&m.Records)
	for _, r := range m.Included {
		bytes += Bytes(&coord.KeysPage{Keys: r.Keys})
	}
	bytes += len(m.NextToken) + len(m.Advice)
	for _, token := range m.Tokens {
		bytes += len(token)
	}
	for i := range m.Groups {
		bytes += m.Groups[i].Bytes()
	}
	return bytes
}

// Matches returns a page of a query.
func (l *Lister) Matches(ctx context.Context, q *Query) (Matches, error) {
	return l.matches(ctx, q, check.MaxPageSize, maxPageBytes)
}

// ShortMatches is like Matches, but ends the page within stream.PageKeys, and fails with ErrNotShort instead of
// exceeding stream.PageBytes. A first value can still make the page larger.
func (l *Lister) ShortMatches(ctx context.Context, q *Query) (Matches, error) {
	if q.Whole && q.Limit > stream.PageKeys {
		return Matches{}, ErrNotShort
	}
	return l.matches(ctx, q, stream.PageKeys, stream.PageBytes)
}

// maxCountTime is for how long a request may visit all keys that match, unless its caller leaves earlier.
const maxCountTime = time.Hour

func (l *Lister) matches(ctx context.Context, q *Query, maxKeys, maxBytes int) (Matches, error) {
	after, err := l.cursorOf(q)
	if err != nil {
		return Matches{}, err
	}
	request, err := q.check(after, maxKeys)
	if err != nil {
		return Matches{}, err
	}
	short := maxBytes < maxPageBytes
	if short {
		request.MaxBytes = maxBytes
	}

	timeout := l.Timeout
	counts := (q.Count && (q.Limit == 0 || q.Whole)) || request.Offset > 0 || (after != nil && after.Collects)
	if counts || q.walksOn() {
		timeout = maxCountTime
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	var page coord.QueryPage
	var m Matches
	kind := limit.Page{Query: true, Continues: after != nil || q.AfterKey != ""}
	err = l.meteredUntil(ctx, q.Tenant, kind, limit.Within(ctx, timeout), func(meter *limit.Meter) error {
		request.Include = l.inclusion(ctx, meter, q, maxBytes, &m)
		page, err = l.Query(ctx, meter, request)
		if err == nil && short && page.Full {
			return ErrNotShort // Two short pages would show two moments.
		}
		return err
	})
	if short && q.walksOn() && err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return Matches{}, ErrNotShort // A request of its own has more time.
	}
	if err != nil {
		return Matches{}, err
	}
	l.describe(q, &page, &m)
	return m, nil
}

// describe sets the fields of some Matches that come from the engine's page.
func (l *Lister) describe(q *Query, page *coord.QueryPage, m *Matches) {
	m.Count = page.Count
	m.Groups = page.Groups
	m.Advice = page.Advice
	if q.CountUpTo > 0 && q.Token == "" {
		m.Total = new(page.Total)
	}
	m.NextToken = l.SealToken(q.Tenant, pagetoken.ForQuery(page.Next))
	for i := range page.Rest {
		m.Tokens = append(m.Tokens, l.SealToken(q.Tenant, pagetoken.ForQuery(&page.Rest[i])))
	}
	m.Visited = page.Cost.Visited
	m.KeysPage = coord.KeysPage{
		Ordered: true, Keys: page.Keys, Values: page.Values, Metadata: page.Metadata,
		Types: make([]coord.ValueType, len(page.Keys)), // Only strings match.
	}
	if !q.Values {
		m.Values = nil // They have only served Include.
	}
	if page.Index != nil {
		m.Index = page.Index.String()
	}
}

// walksOn reports whether the query may have to visit all matches for one page, to sort them, for their total,
// or to change them at one moment.
func (q *Query) walksOn() bool {
	return q.CountUpTo > 0 || q.ForChange || (len(q.OrderBy) > 0 && (q.Scan || q.MaxVisited > 0))
}

// checkKeys validates Keys and AfterKey.
func (q *Query) checkKeys() error {
	if len(q.Keys) > coord.MaxCandidates {
		return check.Invalid("keys has %d names, want at most %d", len(q.Keys), coord.MaxCandidates)
	}
	for i, key := range q.Keys {
		if err := check.Key(key, false); err != nil {
			return fmt.Errorf("%w, at place %d of keys", err, i)
		}
	}
	if q.AfterKey != "" {
		return check.Key(q.AfterKey, false)
	}
	return nil
}

// check validates what the engine does not, and returns its request. Any page may be short, so a high limit is no
// error.
func (q *Query) check(after *coord.QueryCursor, maxKeys int) (request coord.QueryRequest, err error) {
	err = cmp.Or(check.Tenant(q.Tenant), check.Text("prefix", q.Prefix, 0, coord.MaxKeyBytes), q.checkKeys(),
		q.checkReferences())
	if err != nil {
		return request, err
	}
	if q.Limit < 0 || q.Offset < 0 {
		return request, check.Invalid("limit is %d and offset is %d, want no negative number", q.Limit, q.Offset)
	}
	if q.MaxVisited < 0 || q.CountUpTo < 0 {
		return request, check.Invalid("max_visited is %d and count_up_to is %d, want no negative number",
			q.MaxVisited, q.CountUpTo)
	}

	request = coord.QueryRequest{
		Tenant: q.Tenant, Prefix: q.Prefix, Where: q.Where, OrderBy: q.OrderBy, Reverse: q.Reverse, Scan: q.Scan,
		Count: q.Count, GroupBy: q.GroupBy, Sum: q.Sum, Min: q.Min, Max: q.Max,
		Values: q.Values || len(q.Include) > 0, Whole: q.Whole, Loop: q.Loop, ForChange: q.ForChange,
		After: after, Offset: int(q.Offset), Limit: int(q.Limit), ByKey: q.ByKey, AfterKey: q.AfterKey,
		Candidates: q.Keys, MaxVisited: int(q.MaxVisited), CountUpTo: int(q.CountUpTo),
	}
	usual, _ := check.PageSize(0)
	switch {
	case q.Count && q.Whole:
	case q.Count:
		request.Limit = min(request.Limit, coord.MaxScanPage)
	case after != nil && after.Collects:
		request.Limit = cmp.Or(request.Limit, math.MaxInt32)
	case q.ForChange:
		request.Limit = min(cmp.Or(request.Limit, usual), coord.MaxScanPage)
	case q.Whole && !q.Loop:
		request.Limit = cmp.Or(request.Limit, usual)
	default:
		request.Limit = min(cmp.Or(request.Limit, usual), maxKeys)
	}
	return request, nil
}

// cursorOf returns where the token of a query continues, or nil on the first page.
func (l *Lister) cursorOf(q *Query) (*coord.QueryCursor, error) {
	token, err := l.OpenToken(q.Tenant, q.Token)
	if err != nil {
		return nil, err
	}
	return pagetoken.ParseQuery(token)
}
