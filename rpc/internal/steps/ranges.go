package steps

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// addRange validates a range, and adds it to the transaction. The scan stops after most live keys at the latest.
func (p *Program) addRange(m *pb.KeyRange, most int) (*coord.RangeAccess, error) {
	switch {
	case m == nil:
		return nil, check.Invalid("range is missing, want prefix, start, end, reverse or limit in it")
	case len(p.Ranges) == coord.MaxRanges:
		return nil, fmt.Errorf("%w: want at most %d ranges", coord.ErrTransactionLimit, coord.MaxRanges)
	case m.Limit < 0:
		return nil, check.Invalid("range.limit is %d, want 0 (all keys) or more", m.Limit)
	case m.End != "" && m.Start > m.End:
		return nil, check.Invalid("range.start is above range.end, want start as the lowest key, also with reverse")
	}
	r := &coord.RangeAccess{
		Prefix: m.Prefix, Start: m.Start, End: m.End, Reverse: m.Reverse, Limit: min(cmp.Or(int(m.Limit), most), most),
	}
	p.Ranges = append(p.Ranges, r)
	const maxBound = keyname.MaxBytes + 1 // A bound may be the successor of the longest key.
	return r, cmp.Or(check.Text("range.prefix", m.Prefix, 0, coord.MaxKeyBytes),
		check.Text("range.start", m.Start, 0, maxBound), check.Text("range.end", m.End, 0, maxBound))
}

func (p *Program) compileRangeComparison(m *pb.Comparison) (comparison, error) {
	if m.GetAbsent() || m.GetPresent() {
		r, err := p.addRange(m.Range, 1)
		return func(x *execution) bool { return len(x.entries(r)) > 0 == m.GetPresent() }, err
	}
	if digest, _ := base64.RawURLEncoding.DecodeString(m.GetVersion()); len(digest) != sha256.Size {
		return nil, check.Invalid("want absent, present, or a version that was returned for a range")
	}
	r, err := p.addRange(m.Range, coord.MaxRangeEntries+1)
	return func(x *execution) bool { return coord.RangeVersion(x.entries(r)) == m.GetVersion() }, err
}

func (p *Program) compileRangeStep(m *pb.Step) (step, error) {
	deletes := m.Kind == pb.Step_KIND_DELETE_RANGE
	permitted := pb.Step{Kind: m.Kind, Range: m.Range, IncludeValues: m.IncludeValues && !deletes}
	if m.SizeVT() != permitted.SizeVT() {
		return nil, check.Invalid("%v has other fields, want only range, and include_values for a read", m.Kind)
	}
	r, err := p.addRange(m.Range, coord.MaxRangeEntries+1)
	switch {
	case err != nil:
		return nil, err
	case deletes && r.Prefix+r.Start+r.End == "":
		return nil, check.Invalid("the range to delete has all keys, want a prefix, a start or an end")
	case deletes:
		r.Deletes = true
		r.Limit = min(r.Limit, coord.MaxTransactionKeys+1)
	case m.IncludeValues:
		p.withValues = append(p.withValues, r)
	}
	return func(x *execution, result *pb.StepResult) error {
		entries, changed := x.keys.Range(r)
		if !changed {
			result.Version = coord.RangeVersion(entries)
		}
		if len(entries) > 0 {
			result.LastKey = entries[len(entries)-1].Key
		}
		if deletes {
			x.delete(entries, result)
		} else {
			x.list(entries, m.IncludeValues, result)
		}
		return nil
	}, nil
}

// shareValueBytes makes the ranges fetch no more values than the response can take, or the engine can hold.
func (p *Program) shareValueBytes() {
	for _, r := range p.withValues {
		r.ValueBytes = min(ResponseBytes, coord.MaxCollectedBytes/2/len(p.withValues))
	}
}

// entries returns the keys of a range in a comparison.
func (x *execution) entries(r *coord.RangeAccess) []*coord.Entry {
	entries, _ := x.keys.Range(r)
	x.within(len(entries), coord.MaxRangeEntries, "entries in a compared range")
	return entries
}

func (x *execution) list(entries []*coord.Entry, withValues bool, result *pb.StepResult) {
	x.listed += len(entries)
	if !x.within(x.listed, coord.MaxRangeEntries, "entries in its ranges") {
		return
	}
	for _, e := range entries {
		m := &pb.RangeEntry{
			Key: e.Key, Version: e.Change.String(), ExpiresAtMs: entry.Milliseconds(e.Expires),
			Type: entry.TypeName(e.Type),
		}
		result.Entries = append(result.Entries, m)
		if withValues {
			x.values = append(x.values, pendingValue{e, &m.Value, &m.ValueOmitted})
		}
	}
}

func (x *execution) delete(entries []*coord.Entry, result *pb.StepResult) {
	if len(entries) > coord.MaxTransactionKeys && x.err == nil {
		x.err = fmt.Errorf("%w: want at most %d changed keys; set a limit that is no higher, and repeat the deletion, "+
			"or give delete_range an end instead of a limit", coord.ErrTransactionLimit, coord.MaxTransactionKeys)
	}
	if x.err != nil {
		return
	}
	for _, e := range entries {
		x.keys.Apply(e.Key, coord.Mutation{Kind: coord.MutationDelete})
	}
	result.Deleted = int32(len(entries))
}

// within reports whether a number keeps a limit, and otherwise makes the transaction fail.
func (x *execution) within(n, most int, what string) bool {
	if n > most && x.err == nil {
		x.err = fmt.Errorf("%w: want at most %d %s; set a limit, and advance start past last_key",
			coord.ErrTransactionLimit, most, what)
	}
	return x.err == nil
}
