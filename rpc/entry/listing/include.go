package listing

import (
	"context"
	"encoding/json/jsontext"
	"fmt"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/decimal"
	"github.com/pairdb/coordinator/coord/term"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/spelling"
	"github.com/pairdb/coordinator/rpc/internal/keypart"
	"github.com/pairdb/coordinator/rpc/limit"
)

// A query has at most maxReferences, each with up to maxReferredKeys distinct keys in a page.
const (
	maxReferences   = 4
	maxReferredKeys = check.MaxPageSize
	maxNameBytes    = 256
)

// Reference says which key each result of a query refers to: the prefix, and then the values of the fields as the parts
// of a key. If that key is absent, one with another spelling of these parts' integers takes its place.
type Reference struct {
	Name, Prefix string
	Fields       []string
}

// Referred has the key to which each result refers by one Reference. That is empty if a field is null or missing, or if
// the key is absent.
type Referred struct {
	Name string
	Keys []string
}

// checkReferences validates Include.
func (q *Query) checkReferences() error {
	switch {
	case len(q.Include) > maxReferences:
		return check.Invalid("include has %d names, want at most %d", len(q.Include), maxReferences)
	case len(q.Include) > 0 && q.Count:
		return check.Invalid("count and include are both set, want only one")
	}
	for i := range q.Include {
		r := &q.Include[i]
		if err := r.check(); err != nil {
			return err
		}
		if slices.ContainsFunc(q.Include[:i], func(other Reference) bool { return other.Name == r.Name }) {
			return check.Invalid("include has the name %q twice, want each once", r.Name)
		}
	}
	return nil
}

func (r *Reference) check() error {
	if err := check.Text("a name of include", r.Name, 1, maxNameBytes); err != nil {
		return err
	}
	where := fmt.Sprintf("include %q", r.Name)
	if err := check.Text("the prefix of "+where, r.Prefix, 0, coord.MaxKeyBytes); err != nil {
		return err
	}
	if len(r.Fields) == 0 || len(r.Fields) > coord.MaxIndexFields {
		return check.Invalid(`%s has %d fields, want a prefix and 1 to %d fields, such as ["user/", "author"]`,
			where, len(r.Fields), coord.MaxIndexFields)
	}
	for _, field := range r.Fields {
		path, err := term.ParsePath(where, field)
		if err != nil {
			return err
		}
		if path.Array > 0 || path.Folds {
			return check.Invalid("%s has the field %q, want one without [] and [nocase]", where, field)
		}
	}
	return nil
}

// keyIn returns the key to which the document of a result refers, or "".
func (r *Reference) keyIn(d *term.Document, result string) (string, error) {
	segments := make([]string, len(r.Fields))
	for i, field := range r.Fields {
		value := d.Value(field)
		if term.IsNull(value) {
			return "", nil
		}
		segments[i] = segmentOf(value)
		if segments[i] == "" {
			return "", check.Invalid("include %q: in the key %q, the field %q is no part of a key, "+
				"want a text, an integer of 64 bits, or null", r.Name, result, field)
		}
	}

	key := r.Prefix + strings.Join(segments, "/")
	if check.Key(key, false) != nil {
		return "", nil // No such key can exist.
	}
	return key, nil
}

// segmentOf encodes a JSON value as a part of a key, or returns "" if there is no such part.
func segmentOf(value jsontext.Value) string {
	switch value.Kind() {
	case '"':
		segment, _ := keypart.Text(string(term.Unquote(value))) // Unquote returns valid UTF-8.
		return segment
	case '0':
		if n, isInteger := decimal.Int64(value); isInteger {
			return keypart.Integer(n)
		}
	}
	return ""
}

// referred returns the keys to which the results of a page refer, whether they exist or not.
func referred(references []Reference, page *coord.QueryPage) ([]Referred, error) {
	all := make([]Referred, len(references))
	var fields []string
	for i, r := range references {
		all[i] = Referred{Name: r.Name, Keys: make([]string, len(page.Keys))}
		fields = append(fields, r.Fields...)
	}

	d := term.Document{Format: coord.TermFormat2} // That format reads whatever can match in another.
	for _, v := range page.Values {
		d.Read(v.Value, fields)
		for i := range references {
			key, err := references[i].keyIn(&d, page.Keys[v.Index])
			if err != nil {
				return nil, err
			}
			all[i].Keys[v.Index] = key
		}
	}
	return all, nil
}

// distinctKeys returns each of the referred keys once, in ascending order.
func distinctKeys(all []Referred) (keys []string, _ error) {
	for _, r := range all {
		own := slices.DeleteFunc(slices.Clone(r.Keys), func(key string) bool { return key == "" })
		slices.Sort(own)
		own = slices.Compact(own)
		if len(own) > maxReferredKeys {
			return nil, check.Invalid("include %q refers to %d keys, want at most %d; lower the limit",
				r.Name, len(own), maxReferredKeys)
		}
		keys = append(keys, own...)
	}
	slices.Sort(keys)
	return slices.Compact(keys), nil
}

// listFunc reads some keys at the moment of a page.
type listFunc = func(coord.KeysRequest) (coord.KeysPage, error)

// inclusion returns how the engine sets the Included and the Records of a page's Matches, or nil if the query includes
// nothing. The records have at most room bytes, unless there is only one.
func (l *Lister) inclusion(ctx context.Context, m coord.Meter, q *Query, room int, matches *Matches) *coord.Inclusion {
	if len(q.Include) == 0 {
		return nil
	}
	short := room < maxPageBytes
	if q.Loop && !short {
		room = coord.MaxWholeBytes // The caller cannot choose the size of a loop's pages.
	}

	inclusion := &coord.Inclusion{Follow: func(page *coord.QueryPage, list listFunc) error {
		if short && page.Full {
			return ErrNotShort
		}
		*matches = Matches{}
		read := func(keys []string) (coord.KeysPage, error) { return l.readRecords(ctx, m, list, q.Tenant, keys, room) }
		return l.include(ctx, m, q, page, read, matches)
	}}
	for _, r := range q.Include {
		inclusion.Prefixes = append(inclusion.Prefixes, r.Prefix)
	}
	return inclusion
}

// include sets the Included and the Records of a page's Matches. The page must have its values.
func (l *Lister) include(
	ctx context.Context, m coord.Meter, q *Query, page *coord.QueryPage,
	read func(keys []string) (coord.KeysPage, error), matches *Matches,
) (err error) {
	parse := func() { matches.Included, err = referred(q.Include, page) }
	if Bytes(&coord.KeysPage{Values: page.Values}) <= coord.CheapBytes {
		parse()
	} else if busy := coord.Compute(ctx, m, limit.Within(ctx, l.Timeout), 0, parse); busy != nil {
		return busy
	}
	if err != nil {
		return err
	}
	keys, err := distinctKeys(matches.Included)
	if err != nil || len(keys) == 0 {
		return err
	}

	if matches.Records, err = read(keys); err != nil {
		return err
	}
	others := l.otherSpellings(ctx, q, matches.Included)
	if lacksOneOf(&matches.Records, others) {
		// The keys that were found are read again, so that the size of all records has one limit.
		if keys, err = withOthers(keys, others); err != nil {
			return err
		}
		if matches.Records, err = read(keys); err != nil {
			return err
		}
	}
	matches.resolve(others)
	return nil
}

// referredKey is a key of the Reference with some index. Its prefix says which of its integers come from fields.
type referredKey struct {
	reference int
	key       string
}

// otherSpellings returns the keys that stand in for a referred key if that is absent, as user/1 does for user/=a1.
// It leaves out those beyond the caller's grants, which must not fail a page that names only permitted keys.
func (l *Lister) otherSpellings(ctx context.Context, q *Query, all []Referred) map[referredKey][]string {
	others := map[referredKey][]string{}
	for i, r := range all {
		prefix := q.Include[i].Prefix
		for _, key := range r.Keys {
			if _, known := others[referredKey{i, key}]; known || key == "" {
				continue
			}
			var usable []string
			for _, parts := range spelling.Others(key[len(prefix):]) {
				if other := prefix + parts; check.Key(other, false) == nil && l.MayRead(ctx, q.Tenant, other) {
					usable = append(usable, other)
				}
			}
			others[referredKey{i, key}] = usable
		}
	}
	return others
}

// lacksOneOf reports whether a key that has other spellings is absent.
func lacksOneOf(records *coord.KeysPage, others map[referredKey][]string) bool {
	for referred, spellings := range others {
		if len(spellings) > 0 && !has(records, referred.key) {
			return true
		}
	}
	return false
}

func has(records *coord.KeysPage, key string) bool {
	_, found := slices.BinarySearch(records.Keys, key)
	return found
}

// withOthers returns some keys and their other spellings, each once, in ascending order.
func withOthers(keys []string, others map[referredKey][]string) ([]string, error) {
	for _, spellings := range others {
		keys = append(keys, spellings...)
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	if len(keys) >= coord.MaxNamedKeys {
		return nil, check.Invalid("with both spellings of each integer, include refers to %d keys, "+
			"want fewer than %d; lower the limit", len(keys), coord.MaxNamedKeys)
	}
	return keys, nil
}

// resolve replaces each key of Included by the first of its spellings that Records has, or by "".
// It drops the records to which no result refers then.
func (m *Matches) resolve(others map[referredKey][]string) {
	exists := func(key string) bool { return has(&m.Records, key) }
	used := map[string]bool{}
	for i, r := range m.Included {
		for j, key := range r.Keys {
			if !exists(key) {
				spellings := others[referredKey{i, key}]
				r.Keys[j] = ""
				if first := slices.IndexFunc(spellings, exists); first >= 0 {
					r.Keys[j] = spellings[first]
				}
			}
			used[r.Keys[j]] = true
		}
	}

	all := m.Records
	m.Records = coord.KeysPage{Ordered: true}
	for _, v := range all.Values { // Every record has its value.
		if i := v.Index; used[all.Keys[i]] {
			v.Index = len(m.Records.Keys)
			m.Records.Keys = append(m.Records.Keys, all.Keys[i])
			m.Records.Types = append(m.Records.Types, all.Types[i])
			m.Records.Metadata = append(m.Records.Metadata, all.Metadata[i])
			m.Records.Values = append(m.Records.Values, v)
		}
	}
}

// readRecords reads some keys at one moment, under the caller's grants. Each costs as much as a get.
func (l *Lister) readRecords(
	ctx context.Context, m coord.Meter, list listFunc, tenant string, keys []string, room int,
) (coord.KeysPage, error) {
	if err := m.Pace(ctx, coord.Operations(len(keys))); err != nil {
		return coord.KeysPage{}, err
	}
	m.Spend(coord.Operations(len(keys)))

	r := coord.KeysRequest{
		Tenant: tenant, Keys: keys, Limit: len(keys) + 1, MaxBytes: room,
		OneMoment: true, Whole: true, Values: true, Metadata: true,
	}
	records, err := list(r)
	if err == nil {
		err = l.showAll(ctx, m, &r, &records)
	}
	switch {
	case err != nil:
		return coord.KeysPage{}, err
	case records.Full && room < maxPageBytes:
		return coord.KeysPage{}, ErrNotShort
	case records.Full:
		return coord.KeysPage{}, check.Invalid("the included records have more than %d MiB; lower the limit", room>>20)
	case records.Next != nil:
		return coord.KeysPage{}, fmt.Errorf("%w: the tenant's rates cannot pay for the included records in time",
			limit.ErrRate)
	}
	return records, nil
}
