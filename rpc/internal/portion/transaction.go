package portion

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/patch"
	"github.com/pairdb/coordinator/rpc/internal/steps"
)

// transact runs a transaction of the request, unless the request has a receipt.
func (c *change) transact(ctx context.Context, t *entry.Transaction) (*pb.ChangeWhereResponse, error) {
	req := c.request
	t.Tenant = req.TenantId
	t.Within = &req.Prefix
	t.OnlyDeletes = req.Delete
	t.Bytes = len(req.Where) + len(req.Patch)
	t.IdempotencyKey = c.from.receiptName(req.IdempotencyKey)
	t.Stamp = c.stamp()
	if t.IdempotencyKey != "" {
		content := proto.CloneOf(req)
		content.TenantId = ""
		content.IdempotencyKey = ""
		content.StampMs = 0
		if err := steps.Remember[pb.ChangeWhereResponse](t, content); err != nil {
			return nil, err
		}
	}

	result, err := c.gate.Transact(ctx, t)
	c.follow = t.Follow
	if err != nil {
		return nil, err
	}
	response := result.Response.(*pb.ChangeWhereResponse)
	response.IsDuplicate = result.Duplicate
	return response, nil
}

// withoutKeys ends a request with a response or an error, unless the request has a receipt.
func (c *change) withoutKeys(
	ctx context.Context, response *pb.ChangeWhereResponse, err error,
) (*pb.ChangeWhereResponse, error) {
	t := &entry.Transaction{Continues: true}
	t.Run = func(coord.ReadView) (map[string]coord.Mutation, any, error) { return nil, response, err }
	return c.transact(ctx, t)
}

// transaction changes those of its Writes that still match. Its Writes are the first of the candidates.
type transaction struct {
	entry.Transaction
	change *change
	found  *candidates
	whole  bool // whole is set if no further portion may follow.
}

// changeFirst runs the transaction of some candidates. The caller must handle an error that isTooLarge.
func (c *change) changeFirst(
	ctx context.Context, found *candidates, count int, whole bool,
) (*pb.ChangeWhereResponse, error) {
	t := &transaction{change: c, found: found, whole: whole}
	t.Writes = found.Keys[:count]
	t.Run = t.run
	t.LockLate = c.probablyTooLarge(found, min(count, c.limit)) // Reading the keys then shows that without any lock.
	t.Superseded = func(err error) bool { return isTooLarge(err) || c.queriesAgain(err) }

	response, err := c.transact(ctx, &t.Transaction)
	if err == nil {
		response.Advice = found.Advice
	}
	return response, err
}

// execution is one run of a transaction.
type execution struct {
	*transaction
	document term.Document
	// edits is nil in a deletion. It can be 60 times as large as its text, and so is kept only during a run.
	edits    *patch.Patch
	result   *pb.ChangeWhereResponse
	returned int // returned is the size of the records so far.
}

// run implements coord.TransactionFunc.
func (t *transaction) run(view coord.ReadView) (map[string]coord.Mutation, any, error) {
	c := t.change
	x, err := t.newExecution()
	if err != nil {
		return nil, nil, err
	}
	keys := coord.NewDraft(view, &t.Budget)

	tested := 0
	for ; tested < len(t.Writes) && int(x.result.Count) < c.limit; tested++ {
		key := t.Writes[tested]
		found := keys.Get(key)
		matches, err := x.matches(tested, &found)
		t.MetRivals = t.MetRivals || !matches
		if err != nil {
			return nil, nil, err
		}
		if !matches {
			continue
		}

		change, refusal := x.changeOf(key, &found)
		if refusal != nil {
			return nil, refusal, nil
		}
		if err := x.addRecord(key, &found, &change); err != nil {
			return nil, nil, err
		}
		keys.Apply(key, change)
		x.result.Count++
	}

	more := int(x.result.Count) < c.limit && t.found.goOn(tested)
	// An empty result would tell a worker that there is no job, and a short one that no more keys match.
	if (tested > 0 && x.result.Count == 0) || (more && t.whole) {
		return nil, nil, errTaken
	}
	if more {
		x.result.More = true
		x.result.NextPageToken = c.tokenOf(t.found.after(tested))
	}
	return keys.Changes(), x.result, nil
}

func (t *transaction) newExecution() (x *execution, err error) {
	c := t.change
	x = &execution{transaction: t, result: new(pb.ChangeWhereResponse)}
	x.document = term.Document{Format: c.format, ForChange: true, Spend: t.Budget.SpendAgain}
	if c.request.Delete {
		return x, nil
	}
	if err := t.Budget.Spend(len(c.request.Patch)); err != nil {
		return nil, err
	}
	x.edits, err = patch.Parse(c.request.Patch, c.format)
	return x, err
}

// changeOf returns the change of a matching key, or the refusal of its patch.
func (x *execution) changeOf(key string, found *coord.State) (coord.Mutation, error) {
	if x.edits == nil {
		return coord.Mutation{Kind: coord.MutationDelete}, nil
	}
	change, outcome := entry.ApplyPatch(key, x.edits, found, &x.Budget)
	refusal, _ := outcome.(error)
	return change, refusal
}

// addRecord adds a changed key to the response, if the request asks for that. It fails if the response has no room.
func (x *execution) addRecord(key string, found *coord.State, change *coord.Mutation) error {
	c := x.change
	if !c.request.Returning {
		return nil
	}
	record := &pb.Record{Key: key, Value: change.Value, ExpiresAtMs: entry.Milliseconds(found.Expires)}
	if c.request.Delete {
		record.Value = found.Value
	}
	x.result.Records = append(x.result.Records, record)
	x.returned += recordBytes + len(key) + len(record.Value)

	switch {
	case x.returned <= c.roomForRecords():
	case x.whole || c.request.Delete || len(x.result.Records) > 1:
		return c.errNoRoom()
	default:
		// An older coordinator has begun the call, which must not stop halfway. The client can get the key.
		record.Value = nil
		record.ValueOmitted = true
	}
	return nil
}
