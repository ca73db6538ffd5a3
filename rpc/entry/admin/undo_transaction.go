package admin

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// maxTakenValues limits the keys that a unique index refuses in one undoTransaction, because each costs an attempt.
const maxTakenValues = 16

// undoTransaction decides all keys of a request at one moment.
type undoTransaction struct {
	undos         []*undo
	skipConflicts bool
	taken         map[string]bool // taken has the keys whose earlier value a unique index has refused.
}

func checkUndoTransaction(req *pb.UndoChangesRequest) error {
	if req.Transaction == nil {
		return nil
	}
	if req.Plan {
		return check.Invalid("plan and transaction are both set, want at most one")
	}
	seen := map[string]bool{}
	for i, change := range req.Changes {
		if seen[change.GetKey()] {
			return check.Invalid("changes[%d] repeats a key, want different keys", i)
		}
		seen[change.GetKey()] = true
	}
	return check.Text("transaction.idempotency_key", req.Transaction.IdempotencyKey, 1, coord.MaxIDBytes)
}

// undoTogether runs a request as one transaction.
func (e *Engine) undoTogether(
	ctx context.Context, req *pb.UndoChangesRequest, undos []*undo,
) (*pb.UndoChangesResponse, error) {
	t := &undoTransaction{undos: undos, skipConflicts: req.Transaction.SkipConflicts, taken: map[string]bool{}}
	transaction, err := t.request(req)
	if err != nil {
		return nil, err
	}

	for len(t.taken) <= maxTakenValues {
		result, err := e.Transact(ctx, coord.Free{}, transaction)
		refused := coord.KeyRefusedByIndex(err)
		switch {
		case refused != "" && !t.taken[refused]:
			t.taken[refused] = true
		case errors.Is(err, coord.ErrTransactionLimit):
			return &pb.UndoChangesResponse{TooLarge: true}, nil
		default:
			response, _ := result.Response.(*pb.UndoChangesResponse)
			return response, err
		}
	}
	return &pb.UndoChangesResponse{TooLarge: true}, nil
}

// request returns the transaction. It has a receipt, because after a lost response, a second run would take the
// clients' newer writes for conflicts, and report that nothing has changed.
func (t *undoTransaction) request(req *pb.UndoChangesRequest) (coord.TransactionRequest, error) {
	content, err := req.MarshalVT()
	if err != nil {
		return coord.TransactionRequest{}, fmt.Errorf("fingerprint the request: %w", err)
	}
	fingerprint := sha256.Sum256(content)
	name := sha256.Sum256([]byte(req.Transaction.IdempotencyKey))
	transaction := coord.TransactionRequest{
		Tenant: req.TenantId, Run: t.run, IgnoresFreeze: true,
		IdempotencyKey: fmt.Sprintf("\x01undo\x02%x", name[:16]), Fingerprint: coord.Fingerprint(fingerprint[:]),
		Encode: encodeUndone, Decode: decodeUndone,
	}
	for _, u := range t.undos {
		if u.Keep {
			transaction.Reads = append(transaction.Reads, u.Key)
		} else {
			transaction.Writes = append(transaction.Writes, u.Key)
		}
	}
	return transaction, nil
}

// run is the coord.TransactionFunc.
func (t *undoTransaction) run(view coord.ReadView) (map[string]coord.Mutation, any, error) {
	changes := map[string]coord.Mutation{}
	response := new(pb.UndoChangesResponse)
	conflicts := false
	for _, u := range t.undos {
		found, _ := view.Get(u.Key) // The key is declared.
		change, decided := u.decide(found, view.Now)
		outcome, _ := decided.(pb.UndoChangesResponse_Outcome)
		switch {
		case outcome == pb.UndoChangesResponse_OUTCOME_CONFLICT:
			conflicts = true
		case change.Kind == coord.MutationNone:
		case t.taken[u.Key]:
			conflicts = true
			outcome = pb.UndoChangesResponse_OUTCOME_NOT_UNIQUE
		default:
			changes[u.Key] = change
		}
		response.Outcomes = append(response.Outcomes, outcome)
	}

	// A client's write may have given a key its earlier content by chance. The caller has judged those with Keep.
	for i, u := range t.undos {
		undone := response.Outcomes[i] == pb.UndoChangesResponse_OUTCOME_ALREADY_UNDONE
		expired := !u.from.Live(view.Now) && !u.to.Live(view.Now)
		if len(changes) > 0 && undone && !u.Keep && !expired {
			conflicts = true
			response.Outcomes[i] = pb.UndoChangesResponse_OUTCOME_CONFLICT
		}
	}

	if conflicts && !t.skipConflicts {
		response.Withheld = true
		return nil, response, nil
	}
	return changes, response, nil
}

func encodeUndone(response any) []byte {
	m, _ := response.(*pb.UndoChangesResponse)
	encoded, _ := m.MarshalVT() // The message has only numbers.
	return encoded
}

func decodeUndone(encoded []byte) (any, error) {
	m := new(pb.UndoChangesResponse)
	if err := proto.Unmarshal(encoded, m); err != nil {
		return nil, fmt.Errorf("%w: %w", coord.ErrCorrupt, err)
	}
	return m, nil
}
