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
	meter   *limit.Meter
	paid    prepaid
	timeout time.Duration // timeout is the time for the read, unless its caller has less.
	lastKey string        // lastKey is the greatest of the keys to read.
	page    coord.KeysPage
}

// ReadsTogether reports whether the reads of a number of keys at one level need ReadTogether, and can use it.
func (g *Gate) ReadsTogether(consistency string, keys int) bool {
	level, err := coord.ParseLevel(consistency)
	supports := g.engine().ReadsTogether
	return keys > 1 && err == nil && supports != nil && supports(level)
}

// keysPerTimeout is how many keys must be read together within Options.ReadTimeout. More keys get more time.
const keysPerTimeout = 10_000

// ReadWhole is ReadTogether for a caller that needs all keys. It fails instead of ending early.
func (g *Gate) ReadWhole(ctx context.Context, reads []KeyRequest) (*Together, error) {
	t := new(Together)
	err := t.read(ctx, g, reads, coord.MaxWholeBytes)
	switch {
	case errors.Is(err, limit.ErrRate) && t.meter != nil:
		return nil, t.unpaid()
	case err != nil:
		return nil, err
	case !t.endsBefore(t.lastKey):
		return t, nil
	}

	defer t.End()
	if t.page.Full {
		return nil, ErrTooMuchTogether
	}
	return nil, t.unpaid()
}

// unpaid returns the error of a read that the tenant's rates have stopped. The engine keeps the end of the timeout for
// confirming its result, so even a read that has the rates to itself gets little more than three quarters of it.
func (t *Together) unpaid() error { return t.meter.Unpaid(int(t.paid.bytes.Load()), t.timeout/4*3) }

// ReadTogether reads keys of one tenant at one moment, as a listing of their names, until they have maxBytes, or the
// tenant's rates cannot pay for more in time. The caller has paid an operation for each key. ReadTogether leaves out
// the keys whose operations will be refused. After a success, the caller must call End.
func (g *Gate) ReadTogether(ctx context.Context, reads []KeyRequest, maxBytes int) (*Together, error) {
	t := new(Together)
	return t, t.read(ctx, g, reads, maxBytes)
}

func (t *Together) read(ctx context.Context, g *Gate, reads []KeyRequest, maxBytes int) (err error) {
	if len(reads) == 0 {
		return limit.ErrRate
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
	t.timeout = time.Duration(timeouts) * g.opts.ReadTimeout
	deadline := limit.Within(ctx, t.timeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	t.meter, err = g.limiter.EnterPage(ctx, req.Tenant, limit.Page{}, deadline)
	if err != nil || len(req.Keys) == 0 {
		return err
	}
	t.lastKey = req.Keys[len(req.Keys)-1]

	err = context.Canceled // A panic ends the meter too.
	defer func() {
		if err != nil {
			t.meter.End(err)
		}
	}()
	t.paid.Meter = t.meter
	t.paid.names.Store(int64(len(req.Keys) * (1 + coord.NamesPerOperation))) // That is a key's name, and a read of it.
	t.page, err = g.engine().Keys(ctx, &t.paid, req)
	return err
}

// prepaid is a meter whose first names are paid already.
type prepaid struct {
	coord.Meter
	names atomic.Int64
	bytes atomic.Int64 // bytes counts those that were spent.
}

// Spend implements coord.Meter.
func (p *prepaid) Spend(w coord.Work) {
	unpaid := -p.names.Add(-int64(w.Names))
	w.Names = min(w.Names, int(max(unpaid, 0)))
	p.bytes.Add(int64(w.Bytes))
	p.Meter.Spend(w)
}

// endsBefore reports whether the read has stopped before it reached a key.
func (t *Together) endsBefore(key string) bool { return t.page.Next != nil && key > t.page.Next.Key }

// End frees the tenant's limits, once all operations have started.
func (t *Together) End() { t.meter.End(nil) }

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
