package entry

import (
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// Clients receive a collection as JSON (see collection.ToJSON), unless KeyRequest.Raw asks for the stored encoding.

// TypeName returns the name of a type in responses. The name of the string type is empty.
func TypeName(t coord.ValueType) string {
	if t == coord.TypeString {
		return ""
	}
	return t.String()
}

// readableResult converts the value of a read to the form that clients receive.
func readableResult(found coord.ReadResult) (_ coord.ReadResult, err error) {
	found.Value, err = collection.Readable(found.Type, found.Value)
	if err != nil {
		return coord.ReadResult{}, fmt.Errorf("%w: %w", coord.ErrCorrupt, err)
	}
	if len(found.Value) > coord.MaxValueBytes {
		return coord.ReadResult{}, check.Invalid(
			"the %s has %d bytes as JSON, and a response at most %d; read it with the Redis protocol, or dump it",
			found.Type, len(found.Value), coord.MaxValueBytes)
	}
	return found, nil
}
