package patch

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/decimal"
	"github.com/pairdb/coordinator/coord/term"
)

// These are the kinds of a Refusal, beside coord.ErrNotComparable.
var (
	ErrUnmet     = errors.New("condition not met")
	ErrWrongType = errors.New("wrong type")
	ErrOutsized  = errors.New("out of bounds")
)

// Refusal is the error of a patch that a document does not permit. Its text names the field, but no value.
type Refusal struct {
	Kind error
	Text string
}

func (r *Refusal) Error() string { return r.Kind.Error() + ": " + r.Text }
func (r *Refusal) Unwrap() error { return r.Kind }

func refuse(kind error, format string, args ...any) error {
	return &Refusal{kind, fmt.Sprintf(format, args...)}
}

// Sums maps each path of add to its new number, as JSON.
type Sums map[string]string

// Apply returns the changed copy of a document, or nil for a patch without edits.
// The error is a *Refusal, or that of the budget, which may be nil.
// The caller pays for one reading of the document. Apply spends the budget on what conditions read beyond that.
func (p *Patch) Apply(document []byte, budget *coord.Budget) ([]byte, Sums, error) {
	document = term.SkipMark(document, p.format) // JSON must not be written with a mark, so the copy has none.
	root, err := locate(document, &p.root)
	if err != nil {
		return nil, nil, err
	}
	if err := p.testWhere(document, budget); err != nil {
		return nil, nil, err
	}
	if len(p.root.children) == 0 {
		return nil, nil, nil
	}

	const usualGrowth = 64
	s := splicer{document: document, out: make([]byte, 0, len(document)+usualGrowth)}
	s.copy(0, root.start-1)
	if err := s.writeObject(&p.root, root); err != nil {
		return nil, nil, err
	}
	s.copy(root.end, len(document))
	return s.out, s.sums, nil
}

// Create is Apply for an absent key. It returns the patch's initial object with the edits.
func (p *Patch) Create(budget *coord.Budget) ([]byte, Sums, error) {
	if p.initial == nil {
		return nil, nil, refuse(ErrUnmet, "the key is absent")
	}
	created, sums, err := p.Apply(p.initial, budget)
	if created == nil && err == nil {
		return p.initial, nil, nil
	}
	return created, sums, err
}

// testWhere returns a *Refusal unless a JSON object meets the patch's conditions.
func (p *Patch) testWhere(document []byte, budget *coord.Budget) error {
	if len(p.where) == 0 {
		return nil
	}
	d := term.Document{Format: p.format, ForChange: true, Spend: budget.SpendAgain}
	d.Read(document, p.where.Fields())
	verdict := p.where.Judge(&d)
	unmet := verdict.Unmet
	switch {
	case d.Err() != nil:
		return d.Err()
	case verdict.Misfit != nil:
		return refuse(coord.ErrNotComparable, "%s", verdict.Misfit)
	case unmet == nil:
		return nil
	case unmet.Operator == "or":
		return refuse(ErrUnmet, `the value meets no alternative of an "or" of where`)
	}
	return refuse(ErrUnmet, "the field %q does not meet the condition %q of where", unmet.Field, unmet.Operator)
}

// splicer writes the changed copy of a document.
type splicer struct {
	document []byte
	out      []byte
	sums     Sums
}

func (s *splicer) copy(start, end int) { s.out = append(s.out, s.document[start:end]...) }

// writeObject writes an object of the document, with the edits below f.
func (s *splicer) writeObject(f *field, o *object) error {
	counts := make(map[*field]int, len(f.children)) // counts has the start of the member that counts for each field.
	for _, m := range o.members {
		counts[m.field] = m.start
	}

	s.out = append(s.out, '{')
	begin := len(s.out)
	members := s.document[o.start:o.last]
	indent := members[:len(members)-len(bytes.TrimLeft(members, whitespace))]
	keep := func(start, end int) {
		if start < end && len(s.out) == begin {
			// If the members before this one were removed, its comma must go too.
			s.out = append(s.out, indent...)
			start = end - len(bytes.TrimLeft(s.document[start:end], whitespace+","))
		}
		s.copy(start, end)
	}

	copied := o.start
	for _, m := range o.members {
		keep(copied, m.start)
		copied = m.end
		// A repeated name loses its earlier members, or a removal would uncover one of them.
		if m.field.operator == opRemove || counts[m.field] != m.start {
			continue
		}
		keep(m.start, m.value)
		if err := s.writeValue(m.field, s.document[m.value:m.end], m.object); err != nil {
			return err
		}
	}
	keep(copied, o.last)

	for _, child := range f.children {
		if _, exists := counts[child]; exists || child.onlyRemoves() {
			continue
		}
		if len(s.out) > begin {
			s.out = append(s.out, ',')
		}
		s.out, _ = jsontext.AppendQuote(s.out, child.name) // Parse has refused invalid UTF-8.
		s.out = append(s.out, ':')
		if err := s.writeValue(child, nil, nil); err != nil {
			return err
		}
	}
	s.copy(o.last, o.end-1)
	s.out = append(s.out, '}')
	return nil
}

// onlyRemoves reports whether all edits at or below a field are removals, which must not create the field.
func (f *field) onlyRemoves() bool {
	if len(f.children) == 0 {
		return f.operator == opRemove
	}
	return !slices.ContainsFunc(f.children, func(child *field) bool { return !child.onlyRemoves() })
}

// writeValue writes the new value of a field. old is empty if the field is missing. inner is as in member.
func (s *splicer) writeValue(f *field, old jsontext.Value, inner *object) error {
	// Null counts as missing, as in queries. Many programs write it for an empty list or object.
	isMissing := len(old) == 0 || old.Kind() == 'n'
	switch {
	case f.operator == opSet:
		s.out = append(s.out, f.value...)
	case f.operator == opAdd && isMissing:
		return s.writeSum(f, new(decimal.Number))
	case f.operator == opAdd && old.Kind() == '0':
		number, err := decimal.Parse(old)
		if err != nil {
			return refuse(ErrOutsized, "add: the field %q %v", f.path, err)
		}
		return s.writeSum(f, number)
	case f.operator == opAppend && isMissing:
		s.writeLonger(jsontext.Value("[]"), f.value)
	case f.operator == opAppend && old.Kind() == '[':
		s.writeLonger(old, f.value)
	case f.operator != "":
		return wrongType(f, old)

	case inner != nil:
		return s.writeObject(f, inner)
	case !isMissing:
		return wrongType(f, old)
	case f.onlyRemoves():
		s.out = append(s.out, old...)
	default:
		return s.writeObject(f, &object{end: 1}) // Nothing of the document lies in this empty object.
	}
	return nil
}

func (s *splicer) writeSum(f *field, old *decimal.Number) error {
	text, err := decimal.Add(old, f.delta)
	if err != nil {
		return refuse(ErrOutsized, "add: the sum for the field %q %v", f.path, err)
	}
	if s.sums == nil {
		s.sums = Sums{}
	}
	s.sums[f.path] = string(text)
	s.out = append(s.out, text...)
	return nil
}

// writeLonger writes an array with one more element.
func (s *splicer) writeLonger(array, element jsontext.Value) {
	elements := bytes.TrimRight(array[:len(array)-1], whitespace)
	s.out = append(s.out, elements...)
	if len(elements) > len("[") {
		s.out = append(s.out, ',')
	}
	s.out = append(s.out, element...)
	s.out = append(s.out, array[len(elements):]...)
}

func wrongType(f *field, found jsontext.Value) error {
	edit := f.firstEdit()
	want := "an object"
	switch f.operator {
	case opAdd:
		want = "a number"
	case opAppend:
		want = "an array"
	}
	return refuse(ErrWrongType, "%s %q: the field %q is %s, want %s",
		edit.operator, edit.path, f.path, kindName(found.Kind()), want)
}

func kindName(kind jsontext.Kind) string {
	switch kind {
	case '0':
		return "a number"
	case '"':
		return "a text"
	case '[':
		return "an array"
	case '{':
		return "an object"
	}
	return "a boolean"
}
