// Package patch changes some fields of a JSON object, in the manner of MongoDB's update operators:
//
//	{"where": [["left", ">", 0]], "add": {"left": -1}, "set": {"buyer.name": "ada"}, "remove": ["note"]}
//
// Paths and conditions are those of package term.
//
// A patch is a step of a transaction (entry.PatchStep), also when it is sent alone. So it is atomic and safe to retry
// as any transaction is, and storage nodes see an ordinary write.
//
// The invariant: the bytes outside the edited members stay as they are, and the result does not depend on the order of
// the edits. So a document is never decoded and encoded again. One pass finds the members, and a second splices them.
//
// The price is that the replicas store the whole document again, however small the change, and that a transaction's
// function cannot see the result.
//
// The command "go test ./rpc/entry/patch" tests this package.
package patch

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/decimal"
	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

const (
	// MaxEdits limits the fields that one patch sets, removes, adds to and appends to.
	MaxEdits = 64
	// maxDepth limits the nesting of a new value. A document that is nested too deeply cannot be parsed again.
	maxDepth = 1000
)

const example = `{"set": {"status": "paid"}, "add": {"views": 1}, "append": {"tags": "go"}, "remove": ["note"]}`

// Patch is a valid patch. It is immutable, and so safe for concurrent use.
type Patch struct {
	format  coord.TermFormat
	where   term.Filter
	initial jsontext.Value // initial is the object to patch if the key is absent, or nil.
	root    field
}

// operator is the name of an edit in a patch.
type operator string

const (
	opSet    operator = "set"
	opRemove operator = "remove"
	opAdd    operator = "add"
	opAppend operator = "append"
)

// field is a node in the tree of a patch's paths. A leaf has an edit, and every other field has children.
type field struct {
	name, path string
	children   []*field // children are sorted by name.
	// dotted is set if a path has this name and the one before without quotes, so that both may be meant as one.
	dotted bool

	operator operator
	value    jsontext.Value  // value is the argument of set and append.
	delta    *decimal.Number // delta is the argument of add.
}

// search returns the position of a child, as slices.BinarySearch does.
func (f *field) search(name string) (int, bool) {
	return slices.BinarySearchFunc(f.children, name, func(child *field, name string) int {
		return strings.Compare(child.name, name)
	})
}

// spelledAs returns the field below f whose path has a name with dots as several names without quotes, or nil.
func (f *field) spelledAs(name string) *field {
	if !strings.Contains(name, ".") {
		return nil
	}
	below := f
	for part := range strings.SplitSeq(name, ".") {
		i, exists := below.search(part)
		if !exists || (below != f && !below.children[i].dotted) {
			return nil
		}
		below = below.children[i]
	}
	return below
}

// firstEdit returns the field itself if it is a leaf, or else the first leaf below it.
func (f *field) firstEdit() *field {
	for len(f.children) > 0 {
		f = f.children[0]
	}
	return f
}

// Parse validates the JSON text of a patch. An error wraps coord.ErrInvalidRequest. It names the field, but no value.
func Parse(text string, format coord.TermFormat) (*Patch, error) {
	whole := jsontext.Value(text)
	if whole.Kind() != '{' || !whole.IsValid(lenient()) {
		return nil, check.Invalid("patch is no valid JSON object, want one such as %s", example)
	}

	p := parser{Decoder: newDecoder(whole), patch: &Patch{format: format}}
	var seen []string
	p.skipDelimiter()
	for p.PeekKind() != '}' {
		part := p.nextString()
		if slices.Contains(seen, part) {
			return nil, check.Invalid("patch has %q twice, want it once, with all its fields", part)
		}
		seen = append(seen, part)
		if err := p.readPart(part); err != nil {
			return nil, err
		}
	}
	return p.patch, nil
}

// ParseEdits is Parse for the patch of many keys, which must have an edit, and nothing else.
func ParseEdits(text string, format coord.TermFormat) (*Patch, error) {
	p, err := Parse(text, format)
	switch {
	case err != nil:
		return nil, err
	case len(p.where) > 0 || p.initial != nil:
		return nil, check.Invalid(
			"the patch of many keys has where or initial, want only edits, and where beside the patch")
	case len(p.root.children) == 0:
		return nil, check.Invalid("patch has no edit, want one as in %s", example)
	}
	return p, nil
}

// lenient returns the options with which queries read documents, so that a patch can change all that they find.
func lenient() jsontext.Options {
	return json.JoinOptions(jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
}

// newDecoder returns a decoder whose values are parts of text, and not copies.
func newDecoder(text []byte) *jsontext.Decoder {
	return jsontext.NewDecoder(bytes.NewBuffer(slices.Clip(text)), lenient())
}

// parser reads a patch whose syntax has been checked, so its decoder cannot fail.
type parser struct {
	*jsontext.Decoder
	patch *Patch
	edits int
}

func (p *parser) skipDelimiter() { _, _ = p.ReadToken() }

func (p *parser) next() jsontext.Value {
	value, _ := p.ReadValue()
	return value.Clone()
}

func (p *parser) nextString() string { return string(term.Unquote(p.next())) }

// readPart reads the value of one of the patch's own members.
func (p *parser) readPart(name string) (err error) {
	switch op := operator(name); op {
	case opSet, opAdd, opAppend:
		return p.readEdits(op)
	case opRemove:
		return p.readRemovals()
	case "where":
		p.patch.where, err = term.ParseFilter(string(p.next()), p.patch.format)
		return err
	case "initial":
		return p.readInitial()
	}
	return check.Invalid("patch has the unknown part %.32q, want where, initial, or edits as in %s", name, example)
}

func (p *parser) readInitial() error {
	initial := p.next()
	switch {
	case initial.Kind() != '{':
		return check.Invalid("initial is no object, want the one to patch if the key is absent, such as {}")
	case isTooDeep(initial):
		return check.Invalid("initial is nested too deeply, want at most %d levels", maxDepth)
	}
	p.patch.initial = initial
	return nil
}

func (p *parser) readEdits(op operator) error {
	if p.PeekKind() != '{' {
		return check.Invalid("%s is no object, want one that maps fields to values, as in %s", op, example)
	}
	p.skipDelimiter()
	for p.PeekKind() != '}' {
		f, err := p.addEdit(op, p.nextString())
		if err != nil {
			return err
		}
		if err := f.setArgument(p.next()); err != nil {
			return check.Invalid("%s: the value for the field %q %w", op, f.path, err)
		}
	}
	p.skipDelimiter()
	return nil
}

func (p *parser) readRemovals() error {
	const malformed = `remove is no array of fields, want one as in {"remove": ["note", "address.zip"]}`
	if p.PeekKind() != '[' {
		return check.Invalid(malformed)
	}
	p.skipDelimiter()
	for p.PeekKind() != ']' {
		if p.PeekKind() != '"' {
			return check.Invalid(malformed)
		}
		if _, err := p.addEdit(opRemove, p.nextString()); err != nil {
			return err
		}
	}
	p.skipDelimiter()
	return nil
}

// addEdit adds a leaf to the tree of fields, unless its path overlaps an earlier one.
func (p *parser) addEdit(op operator, path string) (*field, error) {
	parsed, err := term.ParsePath(string(op), path)
	hasSubscript := err != nil && strings.Contains(path, "[") && !strings.Contains(path, `["`)
	switch {
	case parsed.Array > 0 || hasSubscript:
		return nil, check.Invalid(`%s: the field %.64q names elements of an array, want a whole field, `+
			`as in {"append": {"tags": "go"}} or {"set": {"tags": ["go"]}}, or a quoted name, as in votes["a.b"]`,
			op, path)
	case err != nil:
		return nil, err
	case parsed.Folds:
		return nil, check.Invalid("%s: the field %.64q has [nocase], want that only in where", op, path)
	}
	p.edits++
	if p.edits > MaxEdits {
		return nil, check.Invalid("patch has too many edits, want at most %d; set an object as a whole", MaxEdits)
	}

	f := &p.patch.root
	for depth, name := range parsed.Names {
		i, exists := f.search(name.Text)
		if !exists {
			f.children = slices.Insert(f.children, i, &field{name: name.Text, path: path[:name.End]})
		}
		f = f.children[i]
		f.dotted = f.dotted || (depth > 0 && !name.Quoted && !parsed.Names[depth-1].Quoted)
		if exists && (f.operator != "" || name.End == len(path)) {
			other := f.firstEdit()
			return nil, check.Invalid("%s %q overlaps %s %q, want one edit for a field and all that it contains",
				op, path, other.operator, other.path)
		}
	}
	f.operator = op
	return f, nil
}

// setArgument validates and stores the value of an edit. The error is the end of a sentence about that value.
func (f *field) setArgument(value jsontext.Value) (err error) {
	switch {
	case f.operator != opAdd && isTooDeep(value):
		return fmt.Errorf("is nested too deeply, want at most %d levels", maxDepth)
	case f.operator != opAdd:
		f.value = value
		return nil
	case value.Kind() != '0':
		return errors.New(`is no number, want one as in {"add": {"cents": -250}}`)
	}
	f.delta, err = decimal.Parse(value)
	return err
}

// isTooDeep reports whether a valid value has more than maxDepth levels.
func isTooDeep(value jsontext.Value) bool {
	if len(value) <= 2*maxDepth {
		return false
	}
	d := newDecoder(value)
	for d.StackDepth() <= maxDepth {
		if _, err := d.ReadToken(); err != nil {
			return false // The value has ended.
		}
	}
	return true
}
