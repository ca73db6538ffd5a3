package coord

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// The following limits apply to secondary indexes.
const (
	MaxIndexes       = 256 // MaxIndexes bounds the definitions of a cluster.
	MaxIndexesPerKey = 16
	MaxIndexFields   = 4
	MaxAlternatives  = 256  // MaxAlternatives bounds the values of a condition "in" that an index looks up.
	MaxOpaqueKeys    = 1024 // MaxOpaqueKeys bounds ScanPage.Opaque.
)

// TenantPattern selects present and future tenants: by an id, or by the beginning of their ids and a "*".
type TenantPattern string

// PatternOf returns the pattern that selects only one tenant. An id with a "*" has none.
func PatternOf(id string) (_ TenantPattern, ok bool) {
	return TenantPattern(id), !strings.Contains(id, AllTenants)
}

// Match reports whether the pattern selects a tenant.
func (p TenantPattern) Match(id string) bool {
	if beginning, open := strings.CutSuffix(string(p), AllTenants); open {
		return strings.HasPrefix(id, beginning)
	}
	return id == string(p)
}

// Check returns an ErrInvalidRequest if the pattern is malformed.
func (p TenantPattern) Check() error {
	beginning := strings.TrimSuffix(string(p), AllTenants)
	printable := utf8.ValidString(beginning) && !strings.ContainsFunc(beginning, unicode.IsControl)
	if p == "" || len(beginning) > MaxTenantBytes || !printable || strings.Contains(beginning, AllTenants) {
		return fmt.Errorf(`%w: tenants is %.64q, want a tenant's id, a pattern such as "shop-*", or "*"`,
			ErrInvalidRequest, string(p))
	}
	return nil
}

// Index defines a secondary index on fields of JSON values. It is a local index: each storage node indexes the records
// that it holds. Package term checks a definition, and makes its entries. An Index is immutable.
type Index struct {
	Tenants TenantPattern `json:"tenants"`
	// Prefix selects the keys. A part "*/" stands for any one part of a key, and each such part has its own entries.
	Prefix string   `json:"prefix"`
	Fields []string `json:"fields"` // Fields are paths such as address.city, or tags[] and items[].sku for arrays.

	// Format is that of the entries. A definition from a user has none, and means the index that is in use.
	Format TermFormat `json:"format,omitempty"`

	// The remaining fields are no part of the index's identity, and nodes ignore them.
	Unique    bool   `json:"unique,omitempty"`     // Unique refuses the writes that would make a duplicate.
	FlaggedIn uint64 `json:"flagged_in,omitempty"` // FlaggedIn is the version of the topology that has set Unique.
	Checked   bool   `json:"checked,omitempty"`    // Checked is set if no older duplicates were found since then.
}

// IndexID is a hash of a definition and of the format of its entries, and is never 0. So no node can respond for
// another definition than the coordinator's.
type IndexID uint64

// TermFormat names what package term makes of a value. Every change of that needs a new one.
type TermFormat uint8

const (
	// TermFormat1 reads only the times of RFC 3339. It is the format of whatever names none.
	TermFormat1 TermFormat = 0
	// TermFormat2 also reads a time with a space for its T, or with a zone such as +0200 or +02. It skips a byte order
	// mark, and its unique indexes refuse what they cannot compare. It needs ClusterVersion8.
	TermFormat2 TermFormat = 2
	// TermFormat3 also reads a date, and a time without a zone or without seconds. It folds İ to i, and its indexes
	// mark the keys that have an array in the way of a field. It needs ClusterVersion9.
	TermFormat3 TermFormat = 3

	NewestTermFormat = TermFormat3
)

// TermFormat returns the newest format that all processes know in a cluster with this version.
func (v ClusterVersion) TermFormat() TermFormat {
	switch {
	case v >= ClusterVersion9:
		return TermFormat3
	case v == ClusterVersion8:
		return TermFormat2
	}
	return TermFormat1
}

// ID returns the id of the index.
func (x *Index) ID() IndexID {
	text := append(make([]byte, 0, 128), max(byte(x.Format), 1))
	text = append(append(text, x.Tenants...), 0)
	text = append(append(text, x.Prefix...), 0)
	for _, field := range x.Fields {
		text = append(append(text, field...), 0)
	}
	return max(IndexID(hashOf(text)), 1)
}

// CursorID returns the id by which a cursor names the index. A twin has the same, so cursors outlast a rebuild.
func (x *Index) CursorID() IndexID {
	first := Index{Tenants: x.Tenants, Prefix: x.Prefix, Fields: x.Fields}
	return first.ID()
}

// Plain returns the index without its flags.
func (x *Index) Plain() Index {
	return Index{Tenants: x.Tenants, Prefix: x.Prefix, Fields: x.Fields, Format: x.Format}
}

// Twin returns the plain index with the same definition in NewestTermFormat.
func (x *Index) Twin() Index {
	return Index{Tenants: x.Tenants, Prefix: x.Prefix, Fields: x.Fields, Format: NewestTermFormat}
}

// Equal reports whether two definitions are of the same index or of twins, whatever their flags.
func (x *Index) Equal(y Index) bool {
	return x.Tenants == y.Tenants && x.Prefix == y.Prefix && slices.Equal(x.Fields, y.Fields)
}

// PrefixOf returns the concrete prefix of a key: its beginning that matches Prefix, such as "user/7/order/" for
// "user/*/order/". The result ok is false if there is none.
func (x *Index) PrefixOf(key string) (prefix string, ok bool) {
	rest := key
	for pattern := x.Prefix; ; {
		literal, more, wildcard := strings.Cut(pattern, "*/")
		if rest, ok = strings.CutPrefix(rest, literal); !ok {
			return "", false
		}
		if !wildcard {
			return key[:len(key)-len(rest)], true
		}
		if _, rest, ok = strings.Cut(rest, "/"); !ok {
			return "", false
		}
		pattern = more
	}
}

// String names the index among those of one tenant, as in "order/ status placed".
func (x *Index) String() string { return ShellLine(append([]string{x.Prefix}, x.Fields...)...) }

// Command returns the command line with a verb, create or delete, for the index.
func (x *Index) Command(verb string) string {
	words := []string{"coordinator", "index", verb}
	if x.Unique {
		words = append(words, "-unique")
	}
	words = append(words, "-tenants", string(x.Tenants))
	return ShellLine(words...) + " " + ShellArguments(append([]string{x.Prefix}, x.Fields...)...)
}

// LiveIndexes returns the indexes that are in use, which are all that users see. The caller must not change them.
func (t *Topology) LiveIndexes() []Index {
	for i := range t.Indexes {
		if t.Indexes[i].Format != t.TermFormat {
			return slices.DeleteFunc(slices.Clone(t.Indexes), func(x Index) bool { return x.Format != t.TermFormat })
		}
	}
	return t.Indexes
}

// FindIndex returns the position of the index with a definition, or -1. That is the one in use, unless the definition
// has a newer format.
func (t *Topology) FindIndex(x *Index) int {
	format := max(x.Format, t.TermFormat)
	return slices.IndexFunc(t.Indexes, func(y Index) bool { return y.Format == format && x.Equal(y) })
}

// IndexRebuild is how far the nodes are with the twins of a cluster's indexes.
type IndexRebuild struct {
	Indexes int
	Done    float64  // Done estimates which part of the builds is finished, from 0 to 1.
	Awaited []string // Awaited has the nodes that are unavailable, or have not built all twins.
}

// IndexProgress is the state of a secondary index on one storage node.
type IndexProgress struct {
	ID       IndexID
	Complete bool
	Done     float64 // Done estimates which part of the build is finished, from 0 to 1.
	Keys     int64   // Keys counts the keys that have entries so far.
	Crowded  int64   // Crowded counts the keys that are opaque instead. Every query reads them.
	Bytes    int64   // Bytes is the size of the entries, as quotas count it.
	Stuck    string  // Stuck is why the last step of the build has failed, or empty. It names no key and no value.
}

// IndexState is an index with its state on all storage nodes.
type IndexState struct {
	Index
	Usable bool // Usable is set if the nodes that have built the index suffice for every query.
	Nodes  []IndexOnNode
}

// IndexOnNode is what a coordinator has learned of an index from one node.
type IndexOnNode struct {
	IndexProgress // IndexProgress is zero if the node has not responded, or lacks the definition.
	Node          string
	Unavailable   error // Unavailable is NodeState.Unavailable.
}

// Index returns the state of an index on the node.
func (n *NodeState) Index(id IndexID) IndexOnNode {
	state := IndexOnNode{Node: n.ID, Unavailable: n.Unavailable}
	if at := slices.IndexFunc(n.Indexes, func(p IndexProgress) bool { return p.ID == id }); at >= 0 {
		state.IndexProgress = n.Indexes[at]
	}
	return state
}

// IndexRequest is a brief listing of the entries of a secondary index, with the opaque keys of the same instant.
// It fails with ErrIndexIncomplete if the node lacks the definition, or has not built the index for the keyspace.
//
// Prefix is the concrete prefix (see Index.PrefixOf). Entries take the place of names: the keys of the items, of After
// and of ScanPage.Next, and also Start and End, are results of EntryName. Skip, Delimiter and SkipsGaps do not apply.
type IndexRequest struct {
	ListRequest
	Index IndexID
	// Fixed has the alternatives for the terms of the index's first fields. The page merges their entries, whose names
	// lack these terms. A single empty alternative fixes no field.
	Fixed []string
	// SkipsLocks permits a page without the locked keys in Opaque. Those still have the entries of their stored values.
	// The index must have no field with [].
	SkipsLocks bool
}

// Check implements NodeRequest.
func (r IndexRequest) Check() error {
	if r.Index == 0 || len(r.Fixed) == 0 || !r.Brief || r.Order == ByToken {
		return malformed("a listing of entries needs an index and its fixed terms, and is brief and by name")
	}
	return cmp.Or(checkCount("alternatives", len(r.Fixed), MaxAlternatives), r.ListRequest.Check())
}

// EntryName returns the place of a key's entry, given the terms of the fields that are not fixed.
// The names of entries sort by term, and then by key.
func EntryName(terms, key string) string { return terms + "\x00" + key }

// KeyOfEntry returns the key in a result of EntryName. No key contains NUL.
func KeyOfEntry(name string) string { return name[strings.LastIndexByte(name, 0)+1:] }

// OpaqueKey is a key whose terms a node's entries do not show.
type OpaqueKey struct {
	Position
	Locked    bool  // Locked is false if the key is crowded (see term.Entries), or its record is damaged.
	Timestamp int64 // Timestamp is that of the version.
}
