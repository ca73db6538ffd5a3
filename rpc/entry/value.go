package entry

import (
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
)

// Clients get a collection as JSON (see collection.ToJSON), unless their request is raw.

// TypeName returns a type as responses name it. The name is empty for a string.
func TypeName(t coord.ValueType) string {
	if t == coord.TypeString {
		return ""
	}
	return t.String()
}

// Show returns a stored value as clients get it. It omits a value that has more than most
// bytes then, or is damaged. A read of the key reports why.
func Show(t coord.ValueType, value []byte, most int) (shown []byte, omitted bool) {
	if len(value) > most {
		return nil, true
	}
	shown, err := collection.Readable(t, value)
	if err != nil || len(shown) > most {
		return nil, true
	}
	return shown, false
}

// showRead returns the result of a read as clients get it.
func showRead(found coord.ReadResult) (_ coord.ReadResult, err error) {
	if found.Value, err = collection.Readable(found.Type, found.Value); err != nil {
		return coord.ReadResult{}, fmt.Errorf("%w: %w", coord.ErrCorrupt, err)
	}
	if len(found.Value) > coord.MaxValueBytes {
		return coord.ReadResult{}, fmt.Errorf("%w: the %s has %d bytes as JSON, and a response at most %d; read it with the Redis protocol, or dump it",
			coord.ErrInvalidRequest, found.Type, len(found.Value), coord.MaxValueBytes)
	}
	return found, nil
}

// showPage gives the values of a page the form in which clients get them. It leaves out those that
// would grow much, so that the page fits into a message.
func showPage(page *coord.KeysPage) {
	shown := page.Values[:0]
	for _, v := range page.Values {
		var omitted bool
		if v.Value, omitted = Show(page.Types[v.Index], v.Value, 2*len(v.Value)+32); !omitted {
			shown = append(shown, v)
		}
	}
	page.Values = shown
}
