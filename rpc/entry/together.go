package entry

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/limit"
)

// ErrResponseFull is the error of a key whose value did not fit into the response.
var ErrResponseFull = fmt.Errorf("%w: the response is full, read this key again", coord.ErrOverloaded)

// ErrTooMuchTogether refuses a read that must show one moment, and does not fit into one response.
var ErrTooMuchTogether = check.Invalid("the keys and values have more than %d MiB, which is the most that one call "+
	"reads at one moment; read fewer keys per call", coord.MaxWholeBytes>>20)

// Together is what several keys held at one moment. Their operations take their results from it (see
// Operation.Together), and are checked and reported like any other read.
type Together struct {
	meter *limit.Meter
	end   func(error) // end frees the meter.
	page  coord.KeysPage
}

// ReadsTogether reports whether the reads of a number of keys at one level need ReadTogether, and can use it.
func (g *Gate) ReadsTogether(consistency string, keys int) bool {
	level, err := coord.ParseLevel(consistency)
	supports := g.engine().ReadsTogether
	return keys > 1 && err == nil && supports != nil && supports(level)
}

// keysPerTimeout is how many keys must be read together within Options.ReadTimeout. More keys get more time.
const keysPerTimeout = 10_000

// ReadWhole is ReadTogether for a caller that needs all keys, and has paid nothing. It fails instead of ending early.
//
// Like a transaction, it never waits for the tenant's rates, and is paid for afterwards. A client takes a long wait for
// a silent coordinator, and would repeat the whole read, and its payment.
func (g *Gate) ReadWhole(ctx context.Context, reads []KeyRequest) (*Together, error) {
	tenant := strings.Clone(reads[0].Tenant)
	_ = g.learnTenant(ctx, tenant) // The read itself reports a missing tenant.
	grant, err := g.limiter.Admit(tenant, limit.Demand{Operations: len(reads), Pace: limit.AtOnce}, g.MaxTimeout())
	if errors.Is(err, limit.ErrTooLong) {
		return nil, check.Invalid("%v; read fewer keys per call", err) // Clients would repeat a rejection in vain.
	}
	if err != nil {
		return nil, err
	}
	if err := grant.AwaitSlot(); err != nil { // Otherwise any number of reads could overdraw the byte rate at once.
		grant.Release()
		return nil, err
	}

	t := &Together{meter: grant.Meter, end: func(error) { grant.Release() }}
	req := g.listingOf(ctx, reads, coord.MaxWholeBytes)
	if err := t.read(ctx, g, req, g.deadlineOf(ctx, &req)); err != nil {
		return nil, err
	}
	if len(req.Keys) == 0 || !t.endsBefore(req.Keys[len(req.Keys)-1]) {
		return t, nil
	}

	t.End()
	if t.page.Full {
		return nil, ErrTooMuchTogether
	}
	return nil, fmt.Errorf("%w: the keys could not all be read in time", coord.ErrOverloaded)
}

// ReadTogether reads keys of one tenant at one moment, as a listing of their names, until they have maxBytes, or the
// tenant's rates cannot pay for more in time. The caller has paid an operation for each key. ReadTogether leaves out
// the keys whose operations will be refused. After a success, the caller must call End.
func (g *Gate) ReadTogether(ctx context.Context, reads []KeyRequest, maxBytes int) (*Together, error) {
	if len(reads) == 0 {
		return nil, limit.ErrRate
	}
	req := g.listingOf(ctx, reads, maxBytes)
	deadline := g.deadlineOf(ctx, &req)
	entering, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	meter, err := g.limiter.EnterPage(entering, req.Tenant, limit.Page{}, deadline)
	if err != nil {
		return nil, err
	}
	t := &Together{meter: meter, end: meter.End}
	return t, t.read(ctx, g, req, deadline)
}

// listingOf returns the listing of the keys that some reads may have.
func (g *Gate) listingOf(ctx context.Context, reads []KeyRequest, maxBytes int) coord.KeysRequest {
	req := coord.KeysRequest{
		Tenant: strings.Clone(reads[0].Tenant), OneMoment: true, Whole: true, Values: true, Metadata: true,
		MaxBytes: maxBytes,
	}
	if reads[0].Raw {
		req.Database = coord.AllDatabases
	}
	scope := g.Checker.scopeOf(ctx, req.Tenant)
	for i := range reads {
		if key := reads[i].Key; check.Key(key, reads[i].Raw) == nil && scope.permit(ofKeys, key, false) == nil {
			req.Keys = append(req.Keys, strings.Clone(key))
		}
	}
	slices.Sort(req.Keys)
	req.Keys = slices.Compact(req.Keys)
	req.Limit = len(req.Keys)
	return req
}

func (g *Gate) deadlineOf(ctx context.Context, req *coord.KeysRequest) time.Time {
	timeouts := 1 + (len(req.Keys)-1)/keysPerTimeout
	return limit.Within(ctx, time.Duration(timeouts)*g.opts.ReadTimeout)
}

// read fills the page, or ends the meter.
func (t *Together) read(ctx context.Context, g *Gate, req coord.KeysRequest, deadline time.Time) (err error) {
	if len(req.Keys) == 0 {
		return nil
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()

	err = context.Canceled // A panic ends the meter too.
	defer func() {
		if err != nil {
			t.end(err)
		}
	}()
	paid := &prepaid{Meter: t.meter}
	paid.names.Store(int64(len(req.Keys) * (1 + coord.NamesPerOperation))) // That is a key's name, and a read of it.
	t.page, err = g.engine().Keys(ctx, paid, req)
	return err
}

// prepaid is a meter whose first names are paid already.
type prepaid struct {
	coord.Meter
	names atomic.Int64
}

// Spend implements coord.Meter.
func (p *prepaid) Spend(w coord.Work) {
	unpaid := -p.names.Add(-int64(w.Names))
	w.Names = min(w.Names, int(max(unpaid, 0)))
	p.Meter.Spend(w)
}

// endsBefore reports whether the read has stopped before it reached a key.
func (t *Together) endsBefore(key string) bool { return t.page.Next != nil && key > t.page.Next.Key }

// End frees the tenant's limits, once all operations have started.
func (t *Together) End() { t.end(nil) }

// result returns what a read of a key would have found.
func (t *Together) result(key string) (coord.ReadResult, error) {
	page := &t.page
	i, found := slices.BinarySearch(page.Keys, key)
	switch {
	case !found && t.endsBefore(key):
		return coord.ReadResult{}, ErrResponseFull
	case !found:
		return coord.ReadResult{}, coord.ErrKeyNotFound
	}
	m := &page.Metadata[i]
	return coord.ReadResult{
		Value: page.Values[i].Value, Type: page.Types[i], Clock: page.Clocks[i], Change: m.Change, Expires: m.Expires,
		UpdatedAt: time.Unix(0, m.Change.Timestamp),
	}, nil
}
