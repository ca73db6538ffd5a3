// Package steps runs a TransactRequest as a transaction, for gRPC and HTTP.
//
// The command "go test ./rpc/grpcapi ./ops/test/protocols/parity" tests this package.
package steps

import (
	"context"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

// MaxElements limits the comparisons of a transaction, and the operations in each branch (Then and Otherwise).
const MaxElements = 4096

const (
	// responseBytes is the size of the largest message that gRPC clients accept by default.
	responseBytes = 4 << 20
	// rememberedBytes limits the total size of the values in a response that is stored under an idempotency key.
	rememberedBytes = 64 << 10
	// resultBytes is the maximum size of the result of one operation in a transaction, without the value of a read.
	resultBytes = 72
)

// Compile validates a request, and converts the request to a transaction.
func Compile(gate *entry.Gate, req *pb.TransactRequest) (*Program, error) {
	p := &Program{gate: gate}
	p.Tenant, p.Run = req.TenantId, p.run
	if err := gate.Checker.Batch(req.TenantId, ""); err != nil {
		return nil, err
	}
	if err := p.compile(req); err != nil {
		return nil, err
	}
	return p, p.makeIdempotent(req)
}

// Execute runs the transaction.
func (p *Program) Execute(ctx context.Context) (*pb.TransactResponse, error) {
	if _, err := p.gate.Transact(ctx, &p.Transaction); err != nil {
		return nil, err
	}
	return p.Response(), nil
}

// Response returns the response of a transaction that has succeeded.
func (p *Program) Response() *pb.TransactResponse {
	result := p.Result()
	response := result.Response.(*pb.TransactResponse)
	response.IsDuplicate = result.Duplicate
	response.Follow = p.Follow
	return response
}

// Program is a validated request that is ready to run.
type Program struct {
	entry.Transaction
	gate            *entry.Gate
	compare         []comparison
	then, otherwise []step
}

type comparison struct {
	key   string
	holds func(*coord.State) bool
}

type step struct {
	key    string
	change coord.UpdateFunc // change is nil for a read.
}

// run implements coord.TransactionFunc.
func (p *Program) run(get func(string) (coord.State, bool), now time.Time) (map[string]coord.Mutation, any, error) {
	keys, steps := coord.NewDraft(get, now, &p.Budget), p.then
	response := &pb.TransactResponse{Success: true, Matched: true}
	for _, c := range p.compare {
		if !c.holds(new(keys.Get(c.key))) {
			steps, response.Matched = p.otherwise, false
			break
		}
	}
	room := responseBytes - (len(steps)+1)*resultBytes
	if p.Encode != nil {
		room = rememberedBytes
	}
	omitted := map[string]bool{} // omitted marks keys whose value was too large for the response, to avoid encoding it again.
	for i, s := range steps {
		found, result := keys.Get(s.key), new(pb.StepResult)
		response.Results = append(response.Results, result)
		if s.change == nil {
			if omitted[s.key] && found.Type != coord.TypeString {
				describe(result, &found, 0)
			} else {
				room -= describe(result, &found, room)
				omitted[s.key] = result.ValueOmitted
			}
			continue
		}
		change, outcome := s.change(found, now)
		switch outcome := outcome.(type) {
		case error:
			return nil, &entry.StepError{Index: i, Err: outcome}, nil
		case int64:
			result.Value, result.ExpiresAtMs = strconv.AppendInt(nil, outcome, 10), milliseconds(change.Expires)
		}
		keys.Apply(s.key, change)
	}
	return keys.Changes(), response, nil
}

// describe fills in the result of a read, and returns the value's size. A value of more than room bytes is omitted.
func describe(result *pb.StepResult, found *coord.State, room int) int {
	if result.Absent = !found.Exists; result.Absent {
		return 0
	}
	result.Version = found.Change.String()
	result.Type = entry.TypeName(found.Type)
	result.ExpiresAtMs = milliseconds(found.Expires)
	result.Value, result.ValueOmitted = collection.Show(found.Type, found.Value, room)
	return len(result.Value)
}

func milliseconds(expires int64) int64 { return expires / int64(time.Millisecond) }
