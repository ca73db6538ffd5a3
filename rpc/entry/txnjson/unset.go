package txnjson

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// RejectUnset rejects each field in the expanded JSON of a request that would count as left out.
func RejectUnset(text []byte, request *pb.TransactRequest) error {
	return rejectUnsetFields(text, request.ProtoReflect(), false)
}

// rejectUnsetFields rejects a field that the JSON of a transaction has, but that counts as left out in the message m,
// which was parsed from that JSON. Such a zero, empty text or null usually comes from a script's computation.
// Accepting it would remove a bound or select a default. deletes is set within a step that deletes a range.
func rejectUnsetFields(text []byte, m protoreflect.Message, deletes bool) error {
	var given map[string]json.RawMessage
	if err := json.Unmarshal(text, &given); err != nil {
		return err
	}
	if step, ok := m.Interface().(*pb.Step); ok {
		deletes = step.GetKind() == pb.Step_KIND_DELETE_RANGE
	}

	fields := m.Descriptor().Fields()
	for _, name := range slices.Sorted(maps.Keys(given)) {
		field := cmp.Or(fields.ByJSONName(name), fields.ByTextName(name))
		value := given[name]
		switch {
		case field == nil:
			return fmt.Errorf("the field %q is unknown", name)
		case field.IsList():
			if err := rejectUnsetInList(value, m.Get(field).List()); err != nil {
				return fmt.Errorf("%s%w", name, err)
			}
		case string(value) == "null", !m.Has(field) && !mayBeZero(m, field, deletes):
			return fmt.Errorf("%s is %.20s, which would count as left out; give it a value, or leave it out",
				name, value)
		case field.Message() != nil:
			if err := rejectUnsetFields(value, m.Get(field).Message(), deletes); err != nil {
				return fmt.Errorf("%s.%w", name, err)
			}
		}
	}
	return nil
}

// rejectUnsetInList applies rejectUnsetFields to a list of comparisons or steps. An error begins with the index.
func rejectUnsetInList(text []byte, list protoreflect.List) error {
	var elements []json.RawMessage
	if err := json.Unmarshal(text, &elements); err != nil {
		return err
	}
	for i, element := range elements {
		if err := rejectUnsetFields(element, list.Get(i).Message(), false); err != nil {
			return fmt.Errorf("[%d].%w", i, err)
		}
	}
	return nil
}

// mayBeZero reports whether the zero value of a transaction's field means what it says, or is harmless.
func mayBeZero(m protoreflect.Message, field protoreflect.FieldDescriptor, deletes bool) bool {
	switch field.Name() {
	case "value", "delta", "initial", "start":
		return true
	case "prefix": // Without the prefix, a deletion with one bound would reach the first or last key of the tenant.
		bounds, _ := m.Interface().(*pb.KeyRange)
		return !deletes || (bounds.GetStart() != "" && bounds.GetEnd() != "")
	case "end": // An empty end is no bound, which the first page of a read relies on.
		return !deletes
	}
	return field.Kind() == protoreflect.BoolKind
}
