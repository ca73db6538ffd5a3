package collection

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/pairdb/coordinator/coord"
)

// MaxMembers is the default and the largest valid value of the setting redis.max_members.
const MaxMembers = 1 << 16

const (
	format     = 1
	scoreBytes = 8
)

var (
	// ErrInvalid means that bytes, JSON or members are not a collection of the given type.
	ErrInvalid = errors.New("invalid collection")
	// ErrTooManyMembers means that a collection exceeds the limit given to Validate.
	ErrTooManyMembers = errors.New("too many members")
)

// Member is a field of a hash, a member of a set or a sorted set, or an item of a list.
type Member struct {
	Name  []byte
	Value []byte  // Value is used only in a hash.
	Score float64 // Score is used only in a sorted set.
}

// Compare is the order of a sorted set: by score, and then by the bytes of the name.
func Compare(a, b Member) int {
	if order := cmp.Compare(a.Score, b.Score); order != 0 {
		return order
	}
	return bytes.Compare(a.Name, b.Name)
}

// Encode returns the stored form of members that are known to be valid and in order. A score of -0 is
// stored as 0. Use Build for unchecked members.
func Encode(t coord.ValueType, members []Member) []byte {
	data := append(make([]byte, 0, Size(t, members)), format)
	data = binary.AppendUvarint(data, uint64(len(members)))
	for i := range members {
		m := &members[i]
		data = appendSized(data, m.Name)
		switch t {
		case coord.TypeHash:
			data = appendSized(data, m.Value)
		case coord.TypeSortedSet:
			data = binary.BigEndian.AppendUint64(data, math.Float64bits(m.Score+0)) // Adding 0 turns -0 into 0.
		}
	}
	return data
}

// Size returns the length of the result of Encode.
func Size(t coord.ValueType, members []Member) int {
	size := 1 + protowire.SizeVarint(uint64(len(members)))
	for i := range members {
		m := &members[i]
		size += protowire.SizeBytes(len(m.Name))
		switch t {
		case coord.TypeHash:
			size += protowire.SizeBytes(len(m.Value))
		case coord.TypeSortedSet:
			size += scoreBytes
		}
	}
	return size
}

// Build returns the stored form of members, or ErrInvalid if there are none, a name is repeated
// or a score is NaN. The members of a sorted set are sorted in place.
func Build(t coord.ValueType, members []Member) ([]byte, error) {
	if t == coord.TypeSortedSet {
		slices.SortFunc(members, Compare)
	}
	if err := checkMembers(t, members); err != nil {
		return nil, err
	}
	return Encode(t, members), nil
}

// Decode returns the members of a stored collection, or ErrInvalid. Names and values refer to
// data, and must not be changed. The slice has room for one more member. Decode checks only
// the structure; Validate checks everything.
func Decode(t coord.ValueType, data []byte) ([]Member, error) {
	return decode(t, data, 0)
}

// decode checks maxMembers before allocating, because a Member is much larger than a stored member.
func decode(t coord.ValueType, data []byte, maxMembers int) ([]Member, error) {
	if err := checkType(t); err != nil {
		return nil, err
	}
	if len(data) == 0 || data[0] != format {
		return nil, fmt.Errorf("%w: the %s does not begin with format %d", ErrInvalid, t, format)
	}
	count, n := binary.Uvarint(data[1:])
	if n <= 0 || count == 0 || count > uint64(len(data)) {
		return nil, fmt.Errorf("%w: the %s has an impossible number of members", ErrInvalid, t)
	}
	if maxMembers > 0 && count > uint64(maxMembers) {
		return nil, fmt.Errorf("%w: the %s has %d, and redis.max_members is %d",
			ErrTooManyMembers, t, count, maxMembers)
	}
	members := make([]Member, count, count+1)
	rest := data[1+n:]
	for i := range members {
		var ok bool
		if rest, ok = members[i].decode(t, rest); !ok {
			return nil, fmt.Errorf("%w: member %d of the %s is damaged", ErrInvalid, i+1, t)
		}
	}
	if len(rest) > 0 {
		return nil, fmt.Errorf("%w: %d bytes follow the last member of the %s", ErrInvalid, len(rest), t)
	}
	return members, nil
}

func (m *Member) decode(t coord.ValueType, data []byte) (rest []byte, ok bool) {
	m.Name, rest, ok = cutSized(data)
	switch {
	case ok && t == coord.TypeHash:
		m.Value, rest, ok = cutSized(rest)
	case ok && t == coord.TypeSortedSet:
		if len(rest) < scoreBytes {
			return nil, false
		}
		m.Score = math.Float64frombits(binary.BigEndian.Uint64(rest))
		return rest[scoreBytes:], !math.IsNaN(m.Score)
	}
	return rest, ok
}

// Validate returns ErrInvalid unless data is a correctly encoded collection of type t, and ErrTooManyMembers if data
// has more than maxMembers members. A limit of 0 permits any number.
func Validate(t coord.ValueType, data []byte, maxMembers int) error {
	members, err := decode(t, data, maxMembers)
	if err != nil {
		return err
	}
	if err := checkMembers(t, members); err != nil {
		return err
	}
	if !bytes.Equal(Encode(t, members), data) {
		return fmt.Errorf("%w: the %s has a padded length or a score of -0", ErrInvalid, t)
	}
	return nil
}

// ParseType returns the type of collection with a name, or ErrInvalid.
func ParseType(name string) (coord.ValueType, error) {
	for t := coord.TypeHash; t.Known(); t++ {
		if t.String() == name {
			return t, nil
		}
	}
	return 0, fmt.Errorf("%w: the type is %.20q, want hash, set, zset or list", ErrInvalid, name)
}

func checkType(t coord.ValueType) error {
	if t < coord.TypeHash || t > coord.TypeList {
		return fmt.Errorf("%w: a %s has no members", ErrInvalid, t)
	}
	return nil
}

func checkMembers(t coord.ValueType, members []Member) error {
	if err := checkType(t); err != nil {
		return err
	}
	if len(members) == 0 {
		return fmt.Errorf("%w: a %s needs at least one member", ErrInvalid, t)
	}
	if t == coord.TypeList {
		return nil
	}
	seen := make(map[string]bool, len(members))
	for i, m := range members {
		switch sorted := t == coord.TypeSortedSet; {
		case seen[string(m.Name)]:
			return fmt.Errorf("%w: the %s has the member %.64q twice", ErrInvalid, t, m.Name)
		case sorted && math.IsNaN(m.Score):
			return fmt.Errorf("%w: the score of %.64q is not a number", ErrInvalid, m.Name)
		case sorted && i > 0 && Compare(members[i-1], m) > 0:
			return fmt.Errorf("%w: member %d of the %s is out of order", ErrInvalid, i+1, t)
		}
		seen[string(m.Name)] = true
	}
	return nil
}

func appendSized(data, text []byte) []byte {
	return append(binary.AppendUvarint(data, uint64(len(text))), text...)
}

// cutSized is the inverse of appendSized. The capacity of text is limited, so that an append cannot overwrite rest.
func cutSized(data []byte) (text, rest []byte, ok bool) {
	length, n := binary.Uvarint(data)
	if n <= 0 || length > uint64(len(data)-n) {
		return nil, nil, false
	}
	end := n + int(length)
	return data[n:end:end], data[end:], true
}
