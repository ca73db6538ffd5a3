package steps

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

func (p *Program) compile(req *pb.TransactRequest) (err error) {
	switch longest := max(len(req.Compare), len(req.Then), len(req.Otherwise)); {
	case longest == 0:
		return check.Invalid("the transaction is empty, want a comparison or a step")
	case longest > MaxElements:
		return fmt.Errorf("%w: a list has %d elements, want at most %d, with at most %d keys",
			coord.ErrTransactionLimit, longest, MaxElements, coord.MaxTransactionKeys)
	}
	p.Reads = make([]string, 0, len(req.Compare))
	p.Writes = make([]string, 0, len(req.Then))
	p.valued = map[string]bool{}
	p.HeadSuffices = func(key string) bool { return !p.valued[key] }
	p.OnlyDeletes = true
	p.compare = make([]comparison, len(req.Compare))
	for i, m := range req.Compare {
		holds, err := p.compileComparison(m)
		if err != nil {
			return fmt.Errorf("compare[%d]: %w", i, err)
		}
		p.compare[i] = holds
	}
	if p.then, err = p.compileSteps("then", req.Then); err != nil {
		return err
	}
	p.otherwise, err = p.compileSteps("otherwise", req.Otherwise)
	return err
}

func (p *Program) compileComparison(m *pb.Comparison) (comparison, error) {
	switch {
	case m.Lease != "" || m.FencingToken != 0:
		return p.compileLeaseComparison(m)
	case m.Range != nil && m.Key != "":
		return nil, check.Invalid("key and range are set, want one of them")
	case m.Range != nil:
		return p.compileRangeComparison(m)
	}
	p.Reads = append(p.Reads, m.Key)
	p.Bytes += len(m.GetValue())
	_, comparesValue := m.Test.(*pb.Comparison_Value)
	read := p.reader(m.Key, comparesValue)
	holds, err := compileTest(m)
	return func(x *execution) bool { return holds(new(read(x.keys, m.Key))) }, cmp.Or(err, check.Key(m.Key, false))
}

// reader returns how a comparison or a step reads its key, and notes whether that needs the value.
func (p *Program) reader(key string, needsValue bool) func(*coord.Draft, string) coord.State {
	if !needsValue {
		return (*coord.Draft).Head
	}
	p.valued[key] = true
	return (*coord.Draft).Get
}

func (p *Program) compileLeaseComparison(m *pb.Comparison) (comparison, error) {
	switch {
	case m.Key != "" || m.Range != nil || m.Test != nil:
		return nil, check.Invalid("the comparison of a lease has other fields, want only lease and fencing_token")
	case m.FencingToken <= 0:
		return nil, check.Invalid("fencing_token is %d, want the token that the lease was acquired with",
			m.FencingToken)
	}
	p.Leases = append(p.Leases, m.Lease)
	holds := func(x *execution) bool { return x.view.Token(m.Lease) == m.FencingToken }
	return holds, check.Text("lease", m.Lease, 1, coord.MaxLeaseNameBytes)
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
		compiled, err := p.compileStep(m)
		if err != nil {
			return nil, fmt.Errorf("%s[%d]: %w", branch, i, err)
		}
		steps[i] = compiled
	}
	return steps, nil
}

func (p *Program) compileStep(m *pb.Step) (step, error) {
	if m.Kind == pb.Step_KIND_READ_RANGE || m.Kind == pb.Step_KIND_DELETE_RANGE {
		return p.compileRangeStep(m)
	}
	update, err := p.compileUpdate(m)
	if update != nil {
		p.Writes = append(p.Writes, m.Key)
		p.Bytes += len(m.Value) + len(m.Patch)
		p.OnlyDeletes = p.OnlyDeletes && m.Kind == pb.Step_KIND_DELETE
		read := p.reader(m.Key, m.Kind != pb.Step_KIND_WRITE && m.Kind != pb.Step_KIND_DELETE)
		return func(x *execution, result *pb.StepResult) error {
			err := x.update(m.Key, read(x.keys, m.Key), update, result)
			if err == nil && m.Returning {
				x.returnPatched(m.Key, result)
			}
			return err
		}, err
	}
	p.Reads = append(p.Reads, m.Key)
	p.Versions = append(p.Versions, m.Key)
	p.valued[m.Key] = true
	return func(x *execution, result *pb.StepResult) error {
		x.read(m.Key, result)
		return nil
	}, err
}

// compileUpdate validates a step on one key, and returns nil for a read.
func (p *Program) compileUpdate(m *pb.Step) (coord.UpdateFunc, error) {
	r := entry.KeyRequest{
		Tenant: p.Tenant, Key: m.Key, Value: m.Value, Delete: m.Kind == pb.Step_KIND_DELETE,
		Expiry: entry.ExpiryOf(m),
	}
	by := entry.Increment{Delta: m.Delta, Min: m.Min, Max: m.Max, Initial: m.Initial}
	onlyPatch := pb.Step{Kind: m.Kind, Key: m.Key, Patch: m.Patch, Returning: m.Returning}
	fault := ""
	switch {
	case m.Kind < pb.Step_KIND_WRITE || m.Kind > pb.Step_KIND_PATCH:
		fault = "kind is empty or unknown, want KIND_WRITE, KIND_DELETE, KIND_READ, KIND_INCREMENT, KIND_PATCH, " +
			"KIND_READ_RANGE or KIND_DELETE_RANGE"
	case m.Kind == pb.Step_KIND_PATCH && m.SizeVT() != onlyPatch.SizeVT():
		fault = "KIND_PATCH has other fields, want only key, patch and returning; a patch keeps the expiry"
	case m.Kind == pb.Step_KIND_PATCH:
		return entry.PatchStep(m.Key, m.Patch, p.gate.TermFormat(), &p.Budget)
	case m.Patch != "" || m.Returning:
		fault = "patch or returning is set, want them only for KIND_PATCH"
	case m.Range != nil || m.IncludeValues:
		fault = "range or include_values is set, want them only for KIND_READ_RANGE and KIND_DELETE_RANGE"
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
