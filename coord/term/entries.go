package term

import (
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
)

// A key is crowded in an index if its array has more than MaxElements elements, or if its entries would have more than
// maxEntriesBytes. That bounds what one write costs a node.
const (
	MaxElements     = 256
	maxEntriesBytes = 128 << 10
)

// Entries are the terms under which an index has one value. The zero value has none.
type Entries struct {
	// Each of Elements gives one entry, whose term begins with Before and ends with After. Elements is sorted.
	// An index without an array has a single one.
	Before, After string
	Elements      []string
	// Crowded is set if there would be too many entries. There are none then, and every query must read the key.
	Crowded bool
	// Marked is set if Document.MisfitIn finds one of the fields. The key then has an entry with the term Mark.
	Marked bool
}

// Mark is the term of the entry that marks a key. It lies outside of All, so only a walk of marks meets it.
const Mark = "\x00\xff"

// Entries returns the entries of a key with this document, in an index on some fields.
func (d *Document) Entries(key string, fields []string) Entries {
	array := slices.IndexFunc(fields, IsArray)
	marked := d.Format >= coord.TermFormat3 && d.MisfitIn(fields) != nil
	if array < 0 {
		return Entries{Elements: []string{d.Join(fields)}, Marked: marked}
	}

	e := Entries{Before: d.Join(fields[:array]), After: d.Join(fields[array+1:]), Marked: marked}
	for element := range d.Terms(fields[array]) {
		if len(e.Elements) == MaxElements {
			return Entries{Crowded: true}
		}
		e.Elements = append(e.Elements, string(element))
	}
	slices.Sort(e.Elements)
	e.Elements = slices.Compact(e.Elements)
	if e.Bytes(key) > maxEntriesBytes {
		return Entries{Crowded: true}
	}
	return e
}

// Bytes returns what the entries of a key count for its tenant's quota.
func (e *Entries) Bytes(key string) (sum int64) {
	if e.Crowded {
		return int64(coord.HeadBytes + len(key))
	}
	if e.Marked {
		sum = int64(coord.HeadBytes + len(key))
	}
	for _, element := range e.Elements {
		sum += int64(coord.HeadBytes + len(e.Before) + len(element) + len(e.After) + len(key))
	}
	return sum
}

// Covers reports whether an index applies to a tenant's key.
func Covers(x *coord.Index, tenant, key string) bool {
	_, hasPrefix := x.PrefixOf(key)
	return hasPrefix && x.Tenants.Match(tenant) && !coord.IsInternalKey(key) && keyname.Database(key) == 0
}

// Covering returns the indexes that apply to a tenant's key.
func Covering(all []coord.Index, tenant, key string) (covering []*coord.Index) {
	for i := range all {
		if Covers(&all[i], tenant, key) {
			covering = append(covering, &all[i])
		}
	}
	return covering
}

// EntriesBytes parses a key's value, and returns the size of its entries in some indexes, which must cover the key.
func EntriesBytes(indexes []*coord.Index, key string, value []byte) (sum int) {
	for _, entries := range new(Document).EntriesIn(indexes, key, value) {
		sum += int(entries.Bytes(key))
	}
	return sum
}

// EntriesIn returns the entries of a key's value in each of some indexes, which must cover the key. It reads the value
// once, and uses the format of each index. Only a value of coord.TypeString may have entries.
func (d *Document) EntriesIn(indexes []*coord.Index, key string, value []byte) []Entries {
	entries := make([]Entries, len(indexes))
	if !d.readFor(indexes, value) {
		return entries
	}
	for i, x := range indexes {
		if d.adopt(x.Format, value) {
			entries[i] = d.Entries(key, x.Fields)
		}
	}
	return entries
}

// readFor is Read for the fields of some indexes, in the newest format.
func (d *Document) readFor(indexes []*coord.Index, value []byte) (isObject bool) {
	fields := make([]string, 0, 2*coord.MaxIndexFields)
	for _, x := range indexes {
		fields = append(fields, x.Fields...)
	}
	d.Format = coord.NewestTermFormat
	return d.Read(value, fields)
}

// adopt changes the format after readFor, and reports whether the value is a JSON object in that format too.
func (d *Document) adopt(format coord.TermFormat, value []byte) (isObject bool) {
	d.Format = format
	return len(SkipMark(value, format)) == len(d.text)
}

// CheckIndex returns a coord.ErrInvalidRequest if a definition is malformed.
func CheckIndex(x *coord.Index) error {
	if err := cmp.Or(x.Tenants.Check(), checkPrefix(x.Prefix), checkFields("fields", x.Fields)); err != nil {
		return err
	}
	if len(x.Fields) == 0 {
		return invalid("fields is empty, want 1 to %d, such as status and placed", coord.MaxIndexFields)
	}
	if first := slices.IndexFunc(x.Fields, IsArray); slices.ContainsFunc(x.Fields[first+1:], IsArray) {
		return invalid("fields: several have [], want at most one, so give %q an index of its own", x.Fields[first])
	}
	return nil
}

func checkPrefix(prefix string) error {
	if len(prefix) > coord.MaxKeyBytes || !utf8.ValidString(prefix) || strings.ContainsAny(prefix, "\x00\x01") {
		return invalid("prefix is %.64q, want text of up to %d bytes, such as order/", prefix, coord.MaxKeyBytes)
	}
	for part := range strings.SplitAfterSeq(prefix, "/") {
		if part != "*/" && strings.Contains(part, "*") {
			return invalid("prefix is %.64q, but a * stands for one whole part and needs its slash: "+
				"want a prefix such as order/ or user/*/order/", prefix)
		}
	}
	return nil
}

// CheckOrder returns a coord.ErrInvalidRequest unless some fields can order a query.
func CheckOrder(fields []string) error {
	if at := slices.IndexFunc(fields, IsArray); at >= 0 {
		return invalid("order_by: %.64q has several values for one key, want a field without []", fields[at])
	}
	for _, field := range fields {
		// These would order by a field that nobody has. The caller has taken off the - of a descending field.
		lower := strings.ToLower(field)
		ends := func(direction string) bool { return strings.HasSuffix(lower, direction) }
		directions := []string{" asc", " desc", ":asc", ":desc"}
		if strings.IndexAny(field, "-+ ") == 0 || slices.ContainsFunc(directions, ends) {
			return invalid("order_by: %.64q has a direction or a space, want at most one - in front of the field",
				field)
		}
	}
	if err := checkCommas("order_by", fields); err != nil {
		return err
	}
	return checkFields("order_by", fields)
}

// checkCommas refuses several fields in one text, which would name a field that is null in every key.
func checkCommas(where string, fields []string) error {
	hasComma := func(name Name) bool { return !name.Quoted && strings.Contains(name.Text, ",") }
	for _, field := range fields {
		if !strings.Contains(field, ",") {
			continue
		}
		if path, _ := parsePath(field, nil); slices.ContainsFunc(path.Names, hasComma) {
			return invalid(`%s: %.64q has a comma, want a list of fields, such as ["priority", "due"]; `+
				`for one name with a comma, quote it, as in totals["net, in cents"]`, where, field)
		}
	}
	return nil
}

func checkFields(where string, fields []string) error {
	if len(fields) > coord.MaxIndexFields {
		return invalid("%s has %d fields, want at most %d", where, len(fields), coord.MaxIndexFields)
	}
	for i, field := range fields {
		if err := CheckField(where, field); err != nil {
			return err
		}
		if slices.Contains(CanonicalAll(fields[:i]), Canonical(field)) {
			return invalid("%s has the field %q twice, want each once", where, field)
		}
	}
	return nil
}
