package unique

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/query"
	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/ring"
)

const (
	// pageTime is after how long a part of a declaration begins no further step.
	pageTime = time.Second
	// maxPause is the longest sleep between two looks at a build, or at the running requests.
	maxPause = 250 * time.Millisecond
)

// Declarer makes indexes unique. It keeps no state, so a declaration can go on at any coordinator, and can begin again
// after an interruption. It is safe for concurrent use.
type Declarer struct {
	Enforcer *Enforcer
	Indexes  query.Indexes
	// List returns a page of a listing.
	List func(context.Context, coord.Meter, coord.KeysRequest) (coord.KeysPage, error)
	// Repair makes all replicas of a span agree, or fails.
	Repair func(context.Context, ring.Span) error
}

// declaration is the state of one call of Declarer.Enforce.
type declaration struct {
	*Declarer
	index  coord.Index
	cursor coord.UniqueCursor
	page   coord.UniquePage

	pause   backoff.Backoff
	tenants []coord.Tenant // tenants are some that follow the cursor's, in order.
}

// Enforce does the next part of a declaration, for about a second. Duplicates are no error, and leave the flag in
// place: no new ones arise, and one tenant's old data leaves no other tenant unprotected.
//
// Enforce fails as query.Indexes.Create and a query do. If the index or its flag is removed meanwhile, the error wraps
// coord.ErrIndexNotFound. After any other error, the same request may be sent again.
func (s *Declarer) Enforce(ctx context.Context, req coord.UniqueRequest) (coord.UniquePage, error) {
	began := time.Now()
	if err := term.CheckUnique(&req.Index); err != nil {
		return coord.UniquePage{}, err
	}
	req.Index.Fields = term.CanonicalAll(req.Index.Fields)
	// An earlier part may have run at a coordinator that knows a newer topology.
	if err := s.Enforcer.Cluster.Refresh(ctx); err != nil {
		return coord.UniquePage{}, err
	}

	req.Index.Format = max(req.Index.Format, s.format())
	d := &declaration{Declarer: s, index: req.Index, pause: backoff.Backoff{First: time.Millisecond, Limit: maxPause}}
	err := d.begin(ctx, &req)
	for first := true; err == nil && d.cursor.Stage != coord.UniqueDone; first = false {
		if !first && (time.Since(began) > pageTime || len(d.page.Duplicates) >= entriesAtOnce) {
			d.page.Next = &d.cursor
			break
		}
		err = d.step(ctx)
	}
	if errors.Is(err, coord.ErrIndexNotFound) && d.index.Format < s.format() {
		d.page.Next = &d.cursor // The twin has replaced the index. The next part begins again with that.
	} else if err != nil {
		return coord.UniquePage{}, err
	}

	d.page.Stage = d.cursor.Stage
	d.page.FlaggedIn = d.cursor.FlaggedIn
	d.page.Tenant = d.cursor.Tenant
	d.page.Passed = d.page.Next == nil && !d.cursor.Failed
	return d.page, nil
}

func (s *Declarer) format() coord.TermFormat { return s.Enforcer.Cluster.View().Topology.TermFormat }

// begin sets the cursor.
func (d *declaration) begin(ctx context.Context, req *coord.UniqueRequest) error {
	d.cursor = coord.UniqueCursor{
		Index: d.index.CursorID(), Format: d.index.Format, OneTenant: req.Tenant != "", Stage: coord.UniqueBuilding,
	}
	known := d.known()
	switch after := req.After; {
	case after != nil && after.Format == d.index.Format:
		sameTenant := after.OneTenant == d.cursor.OneTenant && (!after.OneTenant || after.Tenant == req.Tenant)
		if after.Index != d.cursor.Index || !sameTenant {
			return fmt.Errorf("%w: the page token is from another request, want the same index and tenant",
				coord.ErrInvalidRequest)
		}
		d.cursor = *after
		return nil

	case req.Tenant != "":
		if !known.Unique || !d.index.Tenants.Match(req.Tenant) {
			return fmt.Errorf("%w: the tenant %q has no unique index %s; see: coordinator index list",
				coord.ErrIndexNotFound, req.Tenant, &d.index)
		}
		d.cursor.Stage = coord.UniqueChecking
		d.cursor.FlaggedIn = known.FlaggedIn
		d.beginTenant(req.Tenant)
		return nil

	case known.Checked:
		d.cursor.Stage = coord.UniqueDone
		return nil

	case d.index.Format > d.format():
		return nil // Only package reindex creates twins.
	}
	return d.Indexes.Create(ctx, d.index)
}

// known returns the index with its flags, or the zero Index if it does not exist, or its twin has replaced it.
func (d *declaration) known() coord.Index {
	t := &d.Enforcer.Cluster.View().Topology
	if at := t.FindIndex(&d.index); at >= 0 && t.Indexes[at].Format == d.index.Format {
		return t.Indexes[at]
	}
	return coord.Index{}
}

// step advances the cursor, within a short time.
func (d *declaration) step(ctx context.Context) error {
	// Writes may have made duplicates while the flag was off, also in what has been checked.
	if known := d.known(); known.Fields == nil || (d.cursor.FlaggedIn != 0 && known.FlaggedIn != d.cursor.FlaggedIn) {
		return query.ErrFlagRemoved
	}

	switch d.cursor.Stage {
	case coord.UniqueBuilding:
		return d.flagOnceBuilt(ctx)
	case coord.UniqueWaiting:
		return d.outwaitEarlierWrites(ctx)
	case coord.UniqueChecking:
		return d.check(ctx)
	}
	return fmt.Errorf("%w: the page token is malformed", coord.ErrInvalidRequest)
}

// flagOnceBuilt sets the flag if the index is usable. Earlier, every taking would fail.
func (d *declaration) flagOnceBuilt(ctx context.Context) (err error) {
	if !d.Indexes.States(ctx, d.index)[0].Usable {
		return sleep(ctx, d.pause.Next())
	}
	d.cursor.FlaggedIn, err = d.Indexes.SetUnique(ctx, d.index)
	d.cursor.Stage = coord.UniqueWaiting
	return err
}

// outwaitEarlierWrites waits until no write can commit that has missed the flag, as a freeze does. It then
// waits one more write timeout, because a transaction may have searched just before the last of those writes.
func (d *declaration) outwaitEarlierWrites(ctx context.Context) error {
	tenants := d.Enforcer.Cluster.Tenants
	left := tenants.PermitLife() + d.Enforcer.WriteTimeout - d.cursor.Waited
	if left <= 0 || d.cursor.Unrepaired != nil || (tenants.Alone(ctx) && d.Enforcer.idle()) {
		return d.repairNextPart(ctx)
	}

	pause := min(d.pause.Next(), left)
	d.cursor.Waited += pause
	return sleep(ctx, pause)
}

// idle reports whether both kinds of requests for which a declaration waits have ended at this coordinator: first all
// that had begun before the call, and then all transactions that had begun by that time.
func (e *Enforcer) idle() bool {
	return e.running.Load() == 0 && e.Cluster.InFlight.Count() == 0 && e.running.Load() == 0
}

func sleep(ctx context.Context, pause time.Duration) error {
	if !backoff.Sleep(ctx, pause) {
		return cluster.AbandonError(ctx)
	}
	return nil
}
