package check

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
)

// Version validates a version from a backup. The result depends on no setting, so a restore can check all versions
// before the first write. Unlike the errors of the other checks, the error need not wrap coord.ErrInvalidRequest.
func Version(key string, v *coord.Version) error {
	isRecord := coord.IsBackedUpRecord(key)
	var badKey error
	if !isRecord {
		badKey = Key(key, true)
	}
	switch err := cmp.Or(badKey, Value(v.Value, coord.MaxValueBytes)); {
	case err != nil:
		return err
	case v.Tombstone && len(v.Value) > 0:
		return fmt.Errorf("a deletion has a value of %d bytes, want none", len(v.Value))
	case v.Lock != nil:
		return errors.New("the version has the lock of a transaction, want none")
	case v.Stripped && len(v.Value) > 0:
		return fmt.Errorf("a version whose value was dropped has a value of %d bytes, want none", len(v.Value))
	case v.Type != coord.TypeString && !v.Stripped && !isRecord:
		return collection.Validate(v.Type, v.Value, 0)
	}
	return nil
}
