// Package listing lists and queries a tenant's keys and leases for all protocols, page by page.
//
// Each page has one meter. It counts as one operation, and so does each value that must be read separately.
// A page may end early, but its token never skips a key. A page of keys in the order of names shows one moment.
//
// A page can cost more than it returns. In reverse, a node also passes each recent overwrite of a key. And only a
// listing of keys by name skips the gaps of deleted keys: Redis's SCAN and a listing of leases visit them.
package listing

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/pagetoken"
	"github.com/pairdb/coordinator/rpc/internal/stream"
	"github.com/pairdb/coordinator/rpc/limit"
)

// Lister serves listings. All fields are required. A Lister is safe for concurrent use.
type Lister struct {
	// List asks the engine for one page.
	List func(context.Context, coord.Meter, coord.KeysRequest) (coord.KeysPage, error)
	// Query asks the engine for one page of a query.
	Query func(context.Context, coord.Meter, coord.QueryRequest) (coord.QueryPage, error)
	// MayRead reports whether the caller's grants cover a key.
	MayRead func(ctx context.Context, tenant, key string) bool
	// Read reads a key from a quorum as a part of a page, and returns a collection as JSON.
	Read func(ctx context.Context, page *limit.Meter, tenant, key string) (coord.ReadResult, error)
	// SealToken returns the form in which a client gets a page token, and OpenToken is its inverse.
	SealToken func(tenant, token string) string
	OpenToken func(tenant, sealed string) (string, error)
	// Closed returns an error once scans must end, as in a shutdown.
	Closed  func() error
	Limiter *limit.Limiter
	Timeout time.Duration // Timeout bounds the time for one page.
}

// scanPage is the maximum number of keys in one page that Lister.Scan sends.
const scanPage = 1000

// Range selects keys or leases by name, as in coord.KeysRequest. A Range comes from a client, and is not validated yet.
type Range struct {
	Tenant, Prefix string
	Start, End     string
	Reverse        bool
	Delimiter      string
	After          string // After leaves out the keys and folders up to this name, in the direction of the listing.
	Metadata       bool   // Metadata asks for the version, size and expiry of each key, as a read would find them.
	Token          string // Token is a page token that continues an earlier listing of the same Range.
	Values         bool   // Values asks for the values of keys too.
	Leases         bool   // Leases lists the held leases instead of keys.
	// Atomic makes all keys of the range one page, or as many as a nonzero page size says. Otherwise the page fails.
	Atomic bool
}

// Page returns a page of keys or leases, and the next page's token, which is empty at the end.
// With Range.Values, the page has a value for every key, and large values make the page shorter.
func (l *Lister) Page(ctx context.Context, r Range, pageSize int32) (page coord.KeysPage, next string, err error) {
	return l.page(ctx, r, pageSize, maxPageBytes)
}

// ErrNotShort means that a short page would lack keys which a page of its own has.
var ErrNotShort = errors.New("the values are too large for a short page")

// ShortPage is like Page, but ends the page within stream.PageKeys and stream.PageBytes, or fails with ErrNotShort.
// A first value whose size is unknown before its read, or long escaped names, can still make the page larger.
func (l *Lister) ShortPage(ctx context.Context, r Range, pageSize int32) (page coord.KeysPage, next string, err error) {
	if r.Atomic {
		return page, "", ErrNotShort
	}
	return l.page(ctx, r, min(pageSize, stream.PageKeys), stream.PageBytes)
}

// page lists a page whose keys and values fit into room bytes, unless it has only one key.
func (l *Lister) page(
	ctx context.Context, r Range, pageSize int32, room int,
) (page coord.KeysPage, next string, err error) {
	request, err := l.check(r)
	if err == nil {
		request.Limit, err = check.PageSize(pageSize)
	}
	if err != nil {
		return page, "", err
	}
	if r.Atomic {
		page, err = l.atomicPage(ctx, request, int(pageSize))
		return page, "", err
	}
	page, err = l.pageOf(ctx, request, room)
	return page, l.nextToken(&request, &page), err
}

// pageOf is page for a valid request.
func (l *Lister) pageOf(ctx context.Context, r coord.KeysRequest, room int) (coord.KeysPage, error) {
	if byName := r.After == nil || r.After.Order != coord.ByToken; byName && !r.Leases {
		page, err := l.atOneMoment(ctx, r, room)
		if !errors.Is(err, coord.ErrIndexIncomplete) || r.After != nil || r.Ranged() {
			return page, err
		}
		r.After = new(coord.Cursor) // The nodes are building their index of names. The order of tokens needs none.
	}
	if r.Metadata || (r.Values && !r.ShortValues) {
		return l.completeKeys(ctx, r, room)
	}
	page, err := l.keys(ctx, r, 0)
	if err == nil {
		err = l.showPage(ctx, l.Limiter.Meter(r.Tenant), &page)
	}
	return page, err
}

// check is like Range.Check, for a Range whose token may be sealed.
func (l *Lister) check(r Range) (request coord.KeysRequest, err error) {
	r.Token, err = l.OpenToken(r.Tenant, r.Token)
	if err != nil {
		return request, err
	}
	return r.Check()
}

// nextToken returns the sealed token that continues a listing after a page, or "" at the end.
func (l *Lister) nextToken(r *coord.KeysRequest, page *coord.KeysPage) string {
	return l.SealToken(r.Tenant, pagetoken.ForKeys(r, page.Next))
}

// completeKeys lists one page in the order of tokens, and reads the values or sizes that the page lacks.
func (l *Lister) completeKeys(ctx context.Context, r coord.KeysRequest, room int) (page coord.KeysPage, err error) {
	err = l.metered(ctx, r.Tenant, admissionOf(&r, 0), func(m *limit.Meter) (err error) {
		page, err = l.listAndRead(ctx, m, r, room)
		return err
	})
	return page, err
}

func (l *Lister) listAndRead(
	ctx context.Context, m *limit.Meter, r coord.KeysRequest, room int,
) (coord.KeysPage, error) {
	withSizes := r
	withSizes.Metadata = true
	page, err := l.list(ctx, m, withSizes)
	if err != nil {
		return page, err
	}

	// Reading such a value would use up the tenant's byte rate, just before the request that can return it.
	stored := page.Metadata
	short := r.Values && room < maxPageBytes
	if short && len(stored) > 0 && stored[0].Size > room {
		return coord.KeysPage{}, ErrNotShort
	}
	if !r.Metadata {
		page.Metadata = nil
	}

	if err := l.showPage(ctx, m, &page); err != nil {
		return coord.KeysPage{}, err
	}
	if isComplete(&r, &page) && Bytes(&page) <= room {
		return page, nil
	}
	return l.complete(ctx, m, &r, page, stored, room)
}

// AwaitRate waits until the tenant's rate has paid for the scans so far, so that a request which has listed one page
// can go on. Later scans do not prolong the wait. AwaitRate also returns when ctx ends, and in a shutdown.
func (l *Lister) AwaitRate(ctx context.Context, tenant string) {
	for left := l.Limiter.Delay(tenant, 1); left > 0 && l.Closed() == nil; {
		if !backoff.Sleep(ctx, min(left, time.Second)) {
			return
		}
		left = min(left-time.Second, l.Limiter.Delay(tenant, 1))
	}
}

// ScanRequest asks for all keys of a Range. Only small values come with the keys (see coord.KeysPage.Values).
type ScanRequest struct {
	Range
	Raw      bool // Raw scans all Redis databases, and returns collections as stored, not as JSON.
	AnyOrder bool // AnyOrder permits the order of tokens, unless the Range needs the order of names.
}

// maxScanPause limits for how long Scan waits until its pages are paid for.
const maxScanPause = 30 * time.Second

// Scan passes each page of keys to send, with a token that continues after the page. The last token is empty.
// After the first page, Scan runs at the pace of the tenant's operations per second.
func (l *Lister) Scan(ctx context.Context, r ScanRequest, send func(page coord.KeysPage, next string) error) error {
	request, err := l.check(r.Range)
	if err != nil {
		return err
	}
	if r.Raw && r.Metadata {
		return check.Invalid("raw and include_metadata are both set, want at most one")
	}
	request.Limit = scanPage
	if r.AnyOrder && !r.Metadata && request.After == nil && !request.Ranged() {
		request.After = new(coord.Cursor)
	}
	if r.Raw {
		request.Database = coord.AllDatabases
	}

	var empty *coord.KeysPage // empty is the last page, if it had nothing to send.
	for {
		page, err := l.nextPage(ctx, &r, request)
		if err != nil {
			if empty != nil {
				// Without this token, a client that resumes would pay for the same dead names again.
				_ = send(*empty, l.nextToken(&request, empty))
			}
			return err
		}

		empty = &page
		if len(page.Keys)+len(page.Prefixes) > 0 || page.Next == nil {
			empty = nil
			if err := send(page, l.nextToken(&request, &page)); err != nil {
				return err
			}
		}
		if page.Next == nil {
			return nil
		}
		request.After = page.Next
		l.AwaitRate(ctx, r.Tenant)
		// The next page would wait for only half of its timeout. It also reports any failure.
		_ = l.Limiter.AwaitEarlierPages(ctx, r.Tenant, time.Now().Add(maxScanPause))
	}
}

// nextPage lists one page of Scan.
func (l *Lister) nextPage(ctx context.Context, r *ScanRequest, request coord.KeysRequest) (coord.KeysPage, error) {
	if err := l.Closed(); err != nil {
		return coord.KeysPage{}, err
	}
	if r.Raw {
		return l.keys(ctx, request, 0)
	}
	request.ShortValues = !r.Metadata
	return l.pageOf(ctx, request, maxPageBytes)
}

// KeysFrom returns a page of the keys of a Redis database, or of coord.AllDatabases, encoded as in package keyname.
// The cursor after is as in coord.KeysRequest. Any page may be empty. The prefix is not encoded, may be any bytes, and
// only narrows the search in one database: the page may include keys whose decoded name lacks the prefix.
// The tenant may have overdrawn its rate by debt bytes, as for a request that was admitted earlier.
func (l *Lister) KeysFrom(
	ctx context.Context, tenant string, db int, prefix string, after *coord.Cursor, size, debt int,
) (coord.KeysPage, error) {
	if err := check.Tenant(tenant); err != nil {
		return coord.KeysPage{}, err
	}
	request := coord.KeysRequest{Tenant: tenant, Database: db, After: after, Limit: min(size, check.MaxPageSize)}
	if db != coord.AllDatabases {
		request.Prefix = keyname.Prefix(db, prefix[:min(len(prefix), coord.MaxKeyBytes)])
	}
	return l.keys(ctx, request, debt)
}

// Check validates a Range, and returns the request for the engine. The error wraps coord.ErrInvalidRequest.
func (r *Range) Check() (request coord.KeysRequest, err error) {
	end := strings.TrimSuffix(r.End, "\x01") // The end may be the successor of the longest key.
	name := func(field, text string) error { return check.Text(field, text, 0, coord.MaxKeyBytes) }
	if err := cmp.Or(check.Tenant(r.Tenant), name("prefix", r.Prefix), name("delimiter", r.Delimiter),
		name("after", r.After), name("start", r.Start), name("end", end)); err != nil {
		return request, err
	}
	if r.End != "" && r.Start > r.End {
		return request, check.Invalid(
			"start is above end; start is the lowest key and end lies above the highest, also with reverse")
	}
	request = coord.KeysRequest{
		Tenant: r.Tenant, Prefix: r.Prefix, Start: r.Start, End: r.End,
		Reverse: r.Reverse, Values: r.Values, Leases: r.Leases, Metadata: r.Metadata, Delimiter: r.Delimiter,
	}
	request.After, err = pagetoken.ParseKeys(&request, r.Token)
	if err != nil || r.After == "" {
		return request, err
	}
	first := cursorAt(&request, &coord.KeysPage{Ordered: true}, r.After)
	first.PastFolder = !r.Reverse // The name of a folder is below the keys in the folder.
	request.After = cmp.Or(request.After, first)
	if request.After.Order != first.Order || first.Order.Compare(request.After.Position, first.Position) < 0 {
		return request, check.Invalid("the page token is not from a listing with the same value of after")
	}
	return request, nil
}

// keys lists one page, unless the tenant has overdrawn the byte rate by more than debt.
func (l *Lister) keys(ctx context.Context, r coord.KeysRequest, debt int) (page coord.KeysPage, err error) {
	err = l.metered(ctx, r.Tenant, admissionOf(&r, debt), func(m *limit.Meter) (err error) {
		page, err = l.list(ctx, m, r)
		return err
	})
	return page, err
}

// list asks the engine for as many names as a page can afford, and pays for their bytes.
func (l *Lister) list(ctx context.Context, m coord.Meter, r coord.KeysRequest) (coord.KeysPage, error) {
	r.MaxVisited = m.Budget().Names
	page, err := l.List(ctx, m, r)
	m.Spend(coord.Work{Bytes: Bytes(&page)})
	return page, err
}

// admissionOf describes a page to the limiter. A listing that goes on is a large request, or its pages would keep the
// tenant in debt, and so get all its other requests rejected.
func admissionOf(r *coord.KeysRequest, debt int) limit.Page {
	return limit.Page{Debt: debt, Continues: r.After != nil && r.After.Position != coord.Position{}}
}

// metered admits a page, and calls fill with its meter.
func (l *Lister) metered(ctx context.Context, tenant string, p limit.Page, fill func(*limit.Meter) error) error {
	return l.meteredUntil(ctx, tenant, p, limit.Within(ctx, l.Timeout), fill)
}

func (l *Lister) meteredUntil(
	ctx context.Context, tenant string, p limit.Page, deadline time.Time, fill func(*limit.Meter) error,
) error {
	m, err := l.Limiter.EnterPage(ctx, tenant, p, deadline)
	if err != nil {
		return err
	}
	err = context.Canceled // After a panic, overload detection ignores the duration.
	defer func() { m.End(err) }()
	err = fill(m)
	return err
}

// Bytes returns the size of the names and values in a page.
func Bytes(page *coord.KeysPage) int {
	bytes := 0
	for _, key := range page.Keys {
		bytes += len(key)
	}
	for _, folder := range page.Prefixes {
		bytes += len(folder)
	}
	for _, lease := range page.Leases {
		bytes += len(lease.Name) + len(lease.Holder) + len(lease.Value)
	}
	for _, v := range page.Values {
		bytes += len(v.Value)
	}
	return bytes
}
