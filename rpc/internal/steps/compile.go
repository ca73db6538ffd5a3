package steps

import (
	"bytes"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

func (p *Program) compile(req *pb.TransactRequest) (err error) {
	if err := checkLengths(len(req.Compare), len(req.Then), len(req.Otherwise)); err != nil {
		return err
	}
	for i, m := range req.Compare {
		holds, err := compileTest(m)
		if err == nil {
			err = check.Key(m.Key, false)
		}
		if err != nil {
			return fmt.Errorf("compare[%d]: %w", i, err)
		}
		p.compare = append(p.compare, comparison{m.Key, holds})
		p.Reads = append(p.Reads, m.Key)
		p.Bytes = p.Bytes + len(m.GetValue())
	}
	if p.then, err = p.compileSteps("then", req.Then); err != nil {
		return err
	}
	p.otherwise, err = p.compileSteps("otherwise", req.Otherwise)
	return err
}

// checkLengths checks how many comparisons a transaction has, and how many operations are in each of its two branches.
func checkLengths(compare, then, otherwise int) error {
	switch longest := max(compare, then, otherwise); {
	case longest == 0:
		return check.Invalid("the transaction is empty, want a comparison or a step")
	case longest > MaxElements:
		return fmt.Errorf("%w: a list has %d elements, want at most %d, with at most %d keys",
			coord.ErrTransactionLimit, longest, MaxElements, coord.MaxTransactionKeys)
	}
	return nil
}

func compileTest(m *pb.Comparison) (func(*coord.State) bool, error) {
	if test, ok := m.GetTest().(*pb.Comparison_Value); ok {
		return func(found *coord.State) bool {
			return found.Exists && found.Type == coord.TypeString && bytes.Equal(found.Value, test.Value)
		}, nil
	}
	if c := entry.ConditionOf(m); c.Kind != entry.ConditionNone {
		return func(found *coord.State) bool { return c.Unmet(found) == "" }, c.Invalid
	}
	return nil, check.Invalid("the test is empty or false, want absent, present, version or value")
}

func (p *Program) compileSteps(branch string, messages []*pb.Step) ([]step, error) {
	steps := make([]step, len(messages))
	for i, m := range messages {
		change, err := p.compileStep(m)
		if err != nil {
			return nil, fmt.Errorf("%s[%d]: %w", branch, i, err)
		}
		steps[i] = (step{m.Key, change})
		if change == nil {
			p.Reads, p.Versions = append(p.Reads, m.Key), append(p.Versions, m.Key)
		} else {
			p.Writes, p.Bytes = append(p.Writes, m.Key), p.Bytes+len(m.Value)
		}
	}
	return steps, nil
}

func (p *Program) compileStep(m *pb.Step) (coord.UpdateFunc, error) {
	r := entry.KeyRequest{
		Tenant: p.Tenant, Key: m.Key, Value: m.Value, Delete: m.Kind == pb.Step_KIND_DELETE,
		Expiry: entry.ExpiryOf(m),
	}
	by := entry.Increment{Delta: m.Delta, Min: m.Min, Max: m.Max, Initial: m.Initial}
	fault := ""
	switch {
	case m.Kind < pb.Step_KIND_WRITE || m.Kind > pb.Step_KIND_INCREMENT:
		fault = "kind is empty or unknown, want KIND_WRITE, KIND_DELETE, KIND_READ or KIND_INCREMENT"
	case m.Kind == pb.Step_KIND_INCREMENT && len(m.Value) > 0:
		fault = "an increment has a value, want delta"
	case m.Kind == pb.Step_KIND_INCREMENT:
		return p.gate.Checker.Step(&r, &by)
	case by != entry.Increment{}:
		fault = "delta, min, max or initial is set, want them only for KIND_INCREMENT"
	case m.Kind != pb.Step_KIND_READ:
		return p.gate.Checker.Step(&r, nil)
	case len(m.Value) > 0 || r.Expiry != entry.Expiry{}:
		fault = "a read has a value or an expiry, want neither"
	default:
		return nil, check.Key(m.Key, false)
	}
	return nil, check.Invalid("%s", fault)
}
