// Package portion runs a ChangeWhereRequest, for gRPC and HTTP. It patches or deletes the keys that a query finds.
//
// One request changes one portion of those keys, at one moment. A query names the candidates, and a transaction tests
// each of them again before it changes it. The client repeats the request until a response says that nothing is left.
//
// The invariants:
//
//   - A key is changed only if it meets the conditions at the moment of the change. So two rivals never both take a
//     key whose change makes it stop matching.
//   - No key is changed for a result that was not meant (see term.Misfit).
//   - A patch walks in the order of keys, which no write can move. So it changes no key twice, and misses none that
//     matches throughout.
//   - A portion takes effect at most once. Its retry finds other candidates, or none, and runs the transaction anyway,
//     in order to meet the receipt.
//
// The price is that a key which begins to match after the query is not changed, although the transaction comes later.
//
// The command "go test ./ops/test/protocols/parity -run ChangeWhere" tests this package.
package portion

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/patch"
	"github.com/pairdb/coordinator/rpc/limit"
)

// After rivals have taken its candidates, a request asks for spare ones, so that all rivals can share the next commit.
const (
	firstSpares = 8
	maxSpares   = 32
)

// errTaken ends a transaction without a receipt, so that the request can query again.
var errTaken = fmt.Errorf("%w: other requests have changed the keys that the query has found", coord.ErrContention)

// Change runs a request inside entry.Gate.Serve. The result follow is entry.Transaction.Follow, also after an error.
func Change(
	ctx context.Context, gate *entry.Gate, req *pb.ChangeWhereRequest,
) (response *pb.ChangeWhereResponse, follow string, err error) {
	if err := entry.CallOf(ctx).Caller.MayWrite(req.TenantId, req.Prefix); err != nil {
		return nil, "", err
	}
	c := &change{gate: gate, request: req, format: gate.TermFormat(), limit: math.MaxInt}
	if err := gate.Prepare(ctx, req.TenantId, len(req.Where)+len(req.Patch), c.compile); err != nil {
		return nil, "", err
	}
	response, err = c.execute(ctx)
	return response, c.follow, err
}

// change is a request in progress.
type change struct {
	gate    *entry.Gate
	request *pb.ChangeWhereRequest
	format  coord.TermFormat
	where   term.Filter
	order   []string // order has the fields of the request's order, without their directions.
	fields  []string // fields has those of where and order.
	limit   int      // limit is math.MaxInt if the request has none.
	from    cursor
	follow  string
}

// compile validates and parses the request.
func (c *change) compile() (err error) {
	req := c.request
	if req.Limit != nil {
		c.limit = int(*req.Limit)
	}
	if err := c.check(); err != nil {
		return err
	}

	if c.where, err = term.ParseFilter(req.Where, c.format); err != nil {
		return err
	}
	if len(c.where) == 0 && req.Delete {
		return check.Invalid("where is empty, want a condition; to delete all keys of a prefix, delete the range")
	}
	if len(c.where) == 0 {
		return check.Invalid("where is empty, want a condition; to patch all documents of a prefix, set scan, and " +
			"give a condition that they all meet, such as id != null")
	}
	if !c.where.Restricts() {
		return check.Invalid(`where, an alternative of "or" or a "some" restricts nothing: it has only ` +
			`an empty not_in or an empty text to search for; want a condition that keeps some keys unchanged`)
	}

	for _, field := range req.OrderBy {
		c.order = append(c.order, strings.TrimPrefix(field, "-"))
	}
	c.fields = append(c.where.Fields(), c.order...)
	c.from, err = parseCursor(req.PageToken)
	return err
}

// check validates all that neither the query nor the transaction does.
func (c *change) check() error {
	req := c.request
	if err := cmp.Or(check.Tenant(req.TenantId), check.IdempotencyKey(req.IdempotencyKey, c.stamp())); err != nil {
		return err
	}
	switch {
	case req.Prefix == "":
		return check.Invalid("prefix is empty, want the beginning of the keys to change, such as cart/")
	case c.limit < 1:
		return check.Invalid("limit is %d, want at least 1, or none for all keys", c.limit)
	case c.isOrdered() && c.limit > coord.MaxTransactionKeys:
		return check.Invalid("order_by needs a limit of at most %d, so that all keys change at one moment",
			coord.MaxTransactionKeys)
	case c.isOrdered() && req.PageToken != "":
		return check.Invalid("order_by and page_token are both set, want one portion with order_by")
	case req.Reverse && !c.isOrdered():
		return check.Invalid("reverse is set without order_by, want both or neither")
	case req.Delete == (req.Patch != ""):
		return check.Invalid("want exactly one of patch and delete")
	case req.Delete:
		return nil
	}
	return patch.CheckEdits(req.Patch, c.format)
}

func (c *change) stamp() coord.Stamp { return coord.Stamp(c.request.StampMs) }

// isOrdered reports whether the request wants the first keys of an order. It then has only one portion.
func (c *change) isOrdered() bool { return len(c.request.OrderBy) > 0 }

// execute queries and changes, until rivals leave it a key or its time is over.
func (c *change) execute(ctx context.Context) (*pb.ChangeWhereResponse, error) {
	giveUp := limit.Earlier(ctx, time.Now().Add(c.gate.MaxTimeout()))
	for spares := 0; ; spares = min(max(2*spares, firstSpares), maxSpares) {
		began := time.Now()
		found, err := c.search(ctx, spares)
		if err != nil {
			return nil, entry.BeforeTransaction(err, c.request.IdempotencyKey)
		}

		// The client should learn that nothing was applied, so no attempt begins that would meet the deadline.
		queriesAgain := func(err error) bool {
			return errors.Is(err, errTaken) && time.Until(giveUp) > 2*time.Since(began)
		}
		response, err := c.changeFitting(ctx, found, queriesAgain)
		if !queriesAgain(err) {
			return response, err
		}
	}
}

// changeFitting changes as many of the candidates as fit into a transaction. Only the transaction knows all of its
// limits, such as the values of unique indexes and the tenant's rate.
func (c *change) changeFitting(
	ctx context.Context, found *candidates, queriesAgain func(error) bool,
) (*pb.ChangeWhereResponse, error) {
	for count := c.estimate(found); ; count /= 2 {
		halves := func(err error) bool {
			isTooLarge := errors.Is(err, coord.ErrTransactionLimit) || errors.Is(err, limit.ErrTooLong)
			return isTooLarge && count > 1 && !c.isOrdered()
		}
		t, err := c.newTransaction(found, count)
		if err != nil {
			return nil, err
		}
		t.Superseded = func(err error) bool { return halves(err) || queriesAgain(err) }

		_, err = c.gate.Transact(ctx, &t.Transaction)
		c.follow = t.Follow
		if err == nil {
			return t.response(), nil
		}
		if !halves(err) {
			return nil, err
		}
	}
}
