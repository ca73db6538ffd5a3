// Package portion runs a ChangeWhereRequest, for gRPC and HTTP. It patches or deletes the keys that a query finds.
//
// A query names the candidates, and a transaction tests each of them again before it changes it. A call that fits into
// one transaction is that transaction. A larger call goes on in portions if it is repeatable, which means that running
// it again does no harm. The client then repeats the request until a response says that nothing is left. Any other
// call is refused before it has changed a key.
//
// The invariants:
//
//   - The request alone decides whether a call is repeatable. Its first keys would not show what it does to later ones.
//   - A request with a page token is never refused for the size of its call. A coordinator of cluster version 8 splits
//     every call, and may have begun this one.
//   - A key is changed only if it meets the conditions at the moment of the change. So two rivals never both take a
//     key whose change makes it stop matching.
//   - No key is changed for a result that was not meant (see term.Misfit).
//   - A patch in portions walks in the order of keys, which no write can move. So it changes no key twice, and misses
//     none that matches throughout.
//   - A request takes effect at most once, and its receipt keeps the whole response. A retry finds other candidates, or
//     none, or too many. It runs a transaction anyway, in order to meet the receipt.
//
// The price is that a key which begins to match after the query is not changed, although the transaction comes later.
//
// The command "go test ./ops/test/protocols/parity -run ChangeWhere" tests this package.
package portion

import (
	"cmp"
	"context"
	"math"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/patch"
)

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

	c.upgraded = gate.ClusterVersion() >= coord.ClusterVersion9
	c.mostKeys = gate.MostTransactionKeys(ctx, req.TenantId)
	c.budget = gate.Limiter().Meter(req.TenantId).Budget()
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
	// endsMatch is set if no key matches after its change, and harmless if changing a key again changes nothing.
	endsMatch, harmless, repeatable bool

	upgraded bool       // upgraded is set from cluster version 9 on.
	mostKeys int        // mostKeys is how many keys a transaction may have.
	budget   coord.Work // budget is what a portion may cost.

	giveUp  time.Time // giveUp is when the request stops competing with rivals.
	began   time.Time // began is when the latest attempt has begun its query.
	hadTurn bool      // hadTurn is set if that attempt has waited for its turn.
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

	if err := c.judgeRepetition(); err != nil {
		return err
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
		return check.Invalid("order_by and page_token are both set, want only one of them")
	case req.Reverse && !c.isOrdered():
		return check.Invalid("reverse is set without order_by, want both or neither")
	case req.Delete == (req.Patch != ""):
		return check.Invalid("want exactly one of patch and delete")
	}
	return nil
}

// judgeRepetition validates the patch, and decides whether the call is repeatable. A limit would count anew in a
// repetition, and the records of the earlier portions would be lost with an error.
func (c *change) judgeRepetition() error {
	c.endsMatch = true
	c.harmless = true
	if !c.request.Delete {
		edits, err := patch.ParseEdits(c.request.Patch, c.format)
		if err != nil {
			return err
		}
		c.endsMatch = edits.EndsMatch(c.where)
		c.harmless = c.endsMatch || edits.IsIdempotent()
	}
	c.repeatable = c.harmless && !c.hasLimit() && !c.request.Returning
	return nil
}

func (c *change) stamp() coord.Stamp { return coord.Stamp(c.request.StampMs) }

// isOrdered reports whether the request wants the first keys of an order.
func (c *change) isOrdered() bool { return len(c.request.OrderBy) > 0 }

func (c *change) hasLimit() bool { return c.request.Limit != nil }

// isFirst reports whether the request begins a call.
func (c *change) isFirst() bool { return c.request.PageToken == "" }

// splits reports whether the call may go on in portions.
func (c *change) splits() bool { return c.repeatable || !c.isFirst() }

// changeFound changes all of the candidates, or a portion of them, or refuses the call.
func (c *change) changeFound(ctx context.Context, found *candidates) (*pb.ChangeWhereResponse, error) {
	if found.failure != nil {
		return c.fail(ctx, found.failure)
	}
	if !c.isFirst() {
		return c.changePortion(ctx, found)
	}

	switch exceeded := c.exceededLimit(found); {
	case exceeded == nil:
		return c.changeAll(ctx, found)
	case c.repeatable:
		return c.changePortion(ctx, found)
	default:
		return c.fail(ctx, c.refusal(exceeded))
	}
}

// changeAll runs a call that seems to fit as one transaction.
func (c *change) changeAll(ctx context.Context, found *candidates) (*pb.ChangeWhereResponse, error) {
	needed := min(len(found.Keys), c.limit)
	count := c.withSpares(found)
	response, err := c.changeFirst(ctx, found, count, true)
	if isTooLarge(err) && count > needed {
		response, err = c.changeFirst(ctx, found, needed, true) // Its spares must not get a call refused.
	}

	switch {
	case !isTooLarge(err):
		return response, err
	case c.repeatable:
		return c.halve(ctx, needed, err)
	}
	return c.fail(ctx, c.refusal(err))
}

// changePortion changes the first of the candidates, and says where the call goes on.
func (c *change) changePortion(ctx context.Context, found *candidates) (*pb.ChangeWhereResponse, error) {
	count := c.sizeOfPortion(found)
	response, err := c.changeFirst(ctx, found, count, false)
	if isTooLarge(err) {
		return c.halve(ctx, count, err)
	}
	return response, err
}

// halve follows a transaction with a number of keys that has exceeded a limit. It responds with an empty portion, whose
// token asks for half as many. A further attempt of this request could be rejected for the tenant's rates, which the
// failed one has used up, and the client's retry would then begin with the same size again.
func (c *change) halve(ctx context.Context, count int, exceeded error) (*pb.ChangeWhereResponse, error) {
	if count <= 1 {
		return c.fail(ctx, exceeded)
	}
	next := c.from
	next.size = min(count/2, portionKeys)
	return c.withoutKeys(ctx, &pb.ChangeWhereResponse{More: true, NextPageToken: c.tokenOf(next)}, nil)
}

// fail ends a request with an error, unless an earlier attempt has left a receipt. The error is not stored.
func (c *change) fail(ctx context.Context, err error) (*pb.ChangeWhereResponse, error) {
	return c.withoutKeys(ctx, nil, err)
}
