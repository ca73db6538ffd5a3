package term

import (
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"fmt"
	"iter"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// An aggregate is grouped by at most maxGroupFields, and has at most maxMeasures sums, minima and maxima.
const (
	maxGroupFields = 3
	maxMeasures    = 8
)

// IsNull reports whether a value of a Document is null or missing.
func IsNull(value jsontext.Value) bool { return len(value) == 0 || value.Kind() == 'n' }

// CheckGroups returns a coord.ErrInvalidRequest unless a count can be grouped by some fields.
func CheckGroups(fields []string) error {
	if len(fields) > maxGroupFields {
		return invalid("an aggregate is grouped by %d fields, want at most %d", len(fields), maxGroupFields)
	}
	if first := slices.IndexFunc(fields, IsArray); slices.ContainsFunc(fields[first+1:], IsArray) {
		return invalid("an aggregate is grouped by several fields with [], want at most one")
	}
	return cmp.Or(checkCommas("group by", fields), checkFields("group by", fields))
}

// CheckMeasures returns a coord.ErrInvalidRequest unless an aggregate that is grouped by some fields can have the sums,
// minima and maxima of others.
func CheckMeasures(groupBy, sum, lowest, highest []string) error {
	if n := len(sum) + len(lowest) + len(highest); n > maxMeasures {
		return invalid("sum, min and max have %d fields, want at most %d in all", n, maxMeasures)
	}
	check := func(where string, fields []string) error {
		for _, field := range fields {
			if err := CheckField(where, field); err != nil {
				return err
			}
			// Each group of a key would get all of its elements, and not only the one that the group stands for.
			if IsArray(field) && slices.ContainsFunc(groupBy, IsArray) {
				return invalid("%s: the field %q has [], and so has one of the groups; want [] in only one",
					where, field)
			}
		}
		return checkCommas(where, fields)
	}
	return cmp.Or(check("sum", sum), check("min", lowest), check("max", highest))
}

// ErrTooManyGroups is the error of a count with more than coord.MaxGroups groups.
var ErrTooManyGroups = fmt.Errorf("%w: there are more than %d groups, want fewer fields, or a narrower where",
	coord.ErrInvalidRequest, coord.MaxGroups)

// Leading returns the first n terms of some that are joined.
func Leading(joined string, n int) string {
	end := 0
	for ; n > 0 && end < len(joined); n-- {
		end += firstTermBytes(joined[end:])
	}
	return joined[:min(end, len(joined))]
}

// Groups are those to which one document belongs. Their common fields are kept once. The zero value has none.
type Groups struct {
	before, after label
	elements      []label // elements are distinct. Without an array, the last field is the only one.
}

// label is the joined terms of some fields, and a part of the JSON array with their values.
type label struct{ terms, json string }

// Groups returns the groups of a key with this document. The fields must be valid. Without any, there is one.
// An error wraps coord.ErrInvalidRequest, and names no value.
func (d *Document) Groups(key string, fields []string) (Groups, error) {
	varying := slices.IndexFunc(fields, IsArray)
	if varying < 0 {
		varying = len(fields) - 1
	}

	g := Groups{before: label{json: "["}}
	if len(fields) == 0 {
		g.elements = []label{{}}
	}
	for i, field := range fields {
		labels, err := d.labels(key, field)
		switch {
		case err != nil:
			return Groups{}, err
		case i < varying:
			g.before = label{g.before.terms + labels[0].terms, g.before.json + labels[0].json + ","}
		case i > varying:
			g.after = label{g.after.terms + labels[0].terms, g.after.json + "," + labels[0].json}
		default:
			g.elements = labels
		}
	}
	return g, nil
}

// labels returns the label of a field, or those of its distinct elements.
func (d *Document) labels(key, field string) (labels []label, _ error) {
	var seen map[string]bool
	if IsArray(field) {
		seen = map[string]bool{}
	}
	for term, value := range d.Terms(field) {
		switch {
		case term[0] == typeOther:
			return nil, invalid("group by: in the key %q, the field %q is an object or an outsized number, "+
				"want a single value", key, field)
		case seen[string(term)]:
			continue
		case len(labels) == coord.MaxGroups:
			return nil, ErrTooManyGroups
		case len(value) == 0:
			value = jsontext.Value("null")
		}

		l := label{string(term), string(bytes.ToValidUTF8(value, []byte("\uFFFD")))}
		labels = append(labels, l)
		if seen != nil {
			seen[l.terms] = true
		}
	}
	return labels, nil
}

// All yields coord.Group.Terms and coord.Group.Values of each group.
func (g *Groups) All() iter.Seq2[string, string] {
	return func(yield func(terms, values string) bool) {
		for _, e := range g.elements {
			if !yield(g.before.terms+e.terms+g.after.terms, g.before.json+e.json+g.after.json+"]") {
				return
			}
		}
	}
}

// Bytes returns the sum of coord.Group.Bytes for all groups, without making them.
func (g *Groups) Bytes() (sum int) {
	common := len(g.before.terms) + len(g.before.json) + len(g.after.terms) + len(g.after.json) + len("]")
	for _, e := range g.elements {
		sum += common + len(e.terms) + len(e.json) + coord.EmptyGroupBytes
	}
	return sum
}
