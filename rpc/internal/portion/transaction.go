package portion

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/internal/steps"
)

const (
	// portionBytes is the usual size of a portion's values. It leaves room for values that have grown since the query.
	portionBytes = coord.MaxChangedBytes / 4
	// recordBytes is the most that the encoding adds to the key and the value of a record.
	recordBytes = 32
)

// estimate returns how many of the candidates will probably fit into a portion. That is at least one, if there is any.
func (c *change) estimate(found *candidates) int {
	if c.isOrdered() {
		return len(found.Keys)
	}
	room := portionBytes
	if c.request.Returning {
		room = min(room, c.roomForRecords())
	}
	for i, key := range found.Keys {
		room -= recordBytes + len(key) + found.Metadata[i].Size + len(c.request.Patch)
		if room < 0 && i > 0 {
			return i
		}
	}
	return len(found.Keys)
}

// roomForRecords returns the size of the records that a retry can get too.
func (c *change) roomForRecords() int {
	if c.request.IdempotencyKey != "" {
		return steps.RememberedBytes
	}
	return steps.ValueBytes
}

// transaction changes those of its Writes that still match. Its Writes are the first of the candidates.
type transaction struct {
	entry.Transaction
	change *change
	found  *candidates
	// unremembered has the values of the last run that are too large for the receipt.
	unremembered map[*pb.Record][]byte
}

func (c *change) newTransaction(found *candidates, count int) (*transaction, error) {
	req := c.request
	t := &transaction{change: c, found: found}
	t.Tenant = req.TenantId
	t.Within = &req.Prefix
	t.Writes = found.Keys[:count]
	t.Bytes = len(req.Where) + len(req.Patch)
	t.Run = t.run
	t.IdempotencyKey = req.IdempotencyKey
	t.Stamp = c.stamp()
	if t.IdempotencyKey == "" {
		return t, nil
	}

	content := proto.CloneOf(req)
	content.TenantId = ""
	content.IdempotencyKey = ""
	content.StampMs = 0
	return t, steps.Remember[pb.ChangeWhereResponse](&t.Transaction, content)
}

// response returns the response of a transaction that has succeeded.
func (t *transaction) response() *pb.ChangeWhereResponse {
	response := t.Result.Response.(*pb.ChangeWhereResponse)
	response.IsDuplicate = t.Result.Duplicate
	response.Advice = t.found.Advice
	for record, value := range t.unremembered {
		record.Value = value
		record.ValueOmitted = false
	}
	return response
}

// execution is one run of a transaction.
type execution struct {
	*transaction
	document term.Document
	result   *pb.ChangeWhereResponse
	returned int // returned is the size of the records so far.
}

// run implements coord.TransactionFunc.
func (t *transaction) run(view coord.ReadView) (map[string]coord.Mutation, any, error) {
	if t.found.misfit != nil {
		return nil, nil, t.found.misfit
	}
	c := t.change
	t.unremembered = nil
	x := &execution{transaction: t, result: new(pb.ChangeWhereResponse)}
	x.document = term.Document{Format: c.format, ForChange: true, Spend: t.Budget.SpendAgain}
	keys := coord.NewDraft(view, &t.Budget)

	tested := 0
	for ; tested < len(t.Writes) && int(x.result.Count) < c.limit; tested++ {
		key := t.Writes[tested]
		found := keys.Get(key)
		matches, err := x.matches(tested, &found)
		if err != nil {
			return nil, nil, err
		}
		if !matches {
			continue
		}

		change, refusal := x.changeOf(key, found, view)
		if refusal != nil {
			return nil, refusal, nil
		}
		if err := x.addRecord(key, &found, &change); err != nil {
			return nil, nil, err
		}
		keys.Apply(key, change)
		x.result.Count++
	}

	if int(x.result.Count) == c.limit {
		return keys.Changes(), x.result, nil
	}
	next, more := t.found.after(tested)
	// An empty portion would tell a worker that there is no job, and a short one with an order could not go on.
	if (tested > 0 && x.result.Count == 0) || (more && c.isOrdered()) {
		return nil, nil, errTaken
	}
	x.result.More = more
	x.result.NextPageToken = next.token()
	return keys.Changes(), x.result, nil
}

// changeOf returns the change of a matching key, or the refusal of its patch.
func (x *execution) changeOf(key string, found coord.State, view coord.ReadView) (coord.Mutation, error) {
	if x.change.request.Delete {
		return coord.Mutation{Kind: coord.MutationDelete}, nil
	}
	update, err := entry.PatchStep(key, x.change.request.Patch, x.change.format, &x.Budget)
	if err != nil {
		return coord.Mutation{}, err
	}
	change, outcome := update(found, view.Now)
	refusal, _ := outcome.(error)
	return change, refusal
}

// addRecord adds a changed key to the response, if the request asks for that. It fails if the record belongs into
// another portion, or if it would be lost.
func (x *execution) addRecord(key string, found *coord.State, change *coord.Mutation) error {
	c := x.change
	if !c.request.Returning {
		return nil
	}
	value := change.Value
	if c.request.Delete {
		value = found.Value
	}
	record := &pb.Record{Key: key, ExpiresAtMs: entry.Milliseconds(found.Expires)}
	x.result.Records = append(x.result.Records, record)
	x.returned += recordBytes + len(key) + len(value)

	canWait := len(x.result.Records) > 1 && !c.isOrdered()
	switch {
	case x.returned <= c.roomForRecords():
		record.Value = value
	case c.request.Delete || canWait:
		return fmt.Errorf("%w: the response has no room for the record %q (%d MiB in all, or %d KiB with an "+
			"idempotency key, which the clients add); ask for fewer records, or read a large key first, and delete it "+
			"if its version is unchanged",
			coord.ErrTransactionLimit, key, steps.ResponseBytes>>20, steps.RememberedBytes>>10)
	default:
		record.ValueOmitted = true
		x.keepUnremembered(record, value)
	}
	return nil
}

func (x *execution) keepUnremembered(record *pb.Record, value []byte) {
	if x.returned > steps.ValueBytes {
		return
	}
	if x.unremembered == nil {
		x.unremembered = map[*pb.Record][]byte{}
	}
	x.unremembered[record] = value
}
