package write

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Before coord.ClusterVersion9, the unlock chooses the version of a write that locks commit, after its receipt.

// findVersion returns the version that the write's unlock has chosen, or zero unless the key still has it.
func (x *Writer) findVersion(ctx context.Context, w *Write, stored *outcome, deadline time.Time) version {
	replaced := stored.change
	result, err := x.Transactions.Update(ctx, w.Meter, coord.UpdateRequest{
		Tenant: w.Tenant, Key: w.Key, IgnoresFreeze: true, Deadline: deadline, NeedsValue: true, Parses: true,
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			// The history shows the commit. The content shows that no later write of that commit has replaced this one.
			return coord.Mutation{}, found.History.Follows(replaced) && contentOf(found) == stored.content
		},
	})
	if own, _ := result.Response.(bool); err != nil || !own {
		return version{}
	}
	return version{result.Change, result.Clock}
}

// contentOf returns a hash of a key's value, type and expiry. The result is never 0.
func contentOf(s coord.State) uint64 {
	hash := sha256.New()
	fmt.Fprintln(hash, s.Exists, uint8(s.Type), s.Expires)
	hash.Write(s.Value)
	return binary.BigEndian.Uint64(hash.Sum(nil)) | 1
}
