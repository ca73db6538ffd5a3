package entry

import (
	"context"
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

// Together is what several keys held at one moment. Their operations take their results from it (see
// Operation.Together), and are checked and reported like any other read.
type Together struct {
	meter *limit.Meter
	page  coord.KeysPage
}

// ReadsTogether reports whether reads with one tenant and one consistency level need ReadTogether, and can use it.
func (g *Gate) ReadsTogether(reads []KeyRequest) bool {
	level, err := coord.ParseLevel(reads[0].Consistency)
	supports := g.engine().ReadsTogether
	return len(reads) > 1 && err == nil && supports != nil && supports(level)
}

// keysPerTimeout is how many keys must be read together within Options.ReadTimeout. More keys get more time.
const keysPerTimeout = 10_000

// ReadTogether reads keys of one tenant at one moment, as a listing of their names, until they have maxBytes, or the
// tenant's rates cannot pay for more in time. The caller has paid an operation for each key. ReadTogether leaves out
// the keys whose operations will be refused. After a success, the caller must call End.
func (g *Gate) ReadTogether(ctx context.Context, reads []KeyRequest, maxBytes int) (_ *Together, err error) {
	if len(reads) == 0 {
		return nil, limit.ErrRate
	}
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

	timeouts := 1 + (len(req.Keys)-1)/keysPerTimeout
	deadline := limit.Within(ctx, time.Duration(timeouts)*g.opts.ReadTimeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	t := new(Together)
	t.meter, err = g.limiter.EnterPage(ctx, req.Tenant, limit.Page{}, deadline)
	if err != nil || len(req.Keys) == 0 {
		return t, err
	}

	err = context.Canceled // A panic ends the meter too.
	defer func() {
		if err != nil {
			t.meter.End(err)
		}
	}()
	paid := &prepaid{Meter: t.meter}
	paid.names.Store(int64(len(req.Keys) * (1 + coord.NamesPerOperation))) // That is a key's name, and a read of it.
	t.page, err = g.engine().Keys(ctx, paid, req)
	return t, err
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

// Complete reports whether all keys were read.
func (t *Together) Complete() bool { return t.page.Next == nil }

// End frees the tenant's limits, once all operations have started.
func (t *Together) End() { t.meter.End(nil) }

// result returns what a read of a key would have found.
func (t *Together) result(key string) (coord.ReadResult, error) {
	page := &t.page
	i, found := slices.BinarySearch(page.Keys, key)
	switch {
	case !found && page.Next != nil && key > page.Next.Key:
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
