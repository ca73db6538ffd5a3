package unique

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// An earlier write that has failed, or had the level one, may lie on a single replica. The check could miss that
// version, and a later read would spread it. So the replicas are repaired first, in parts that each fit into a request.

const (
	// repairTime is after how long a part is given up for a narrower one. What it has repaired stays repaired.
	repairTime = 2 * pageTime
	// The widths of the parts, in tokens, stay between these.
	widestPart    = math.MaxUint64 >> 4
	narrowestPart = math.MaxUint64 >> 24
)

// repairNextPart ends the stage coord.UniqueWaiting once all replicas agree.
func (d *declaration) repairNextPart(ctx context.Context) error {
	part := ring.Span{Last: widestPart}
	if d.cursor.Unrepaired != nil {
		part = *d.cursor.Unrepaired
	}
	width := part.Last - part.First

	bounded, cancel := context.WithTimeout(ctx, repairTime)
	defer cancel()
	err := d.Repair(bounded, part)
	switch {
	case err == nil && part.Last == math.MaxUint64:
		d.cursor.Stage = coord.UniqueChecking
	case err == nil:
		first := part.Last + 1
		width = min(2*width+1, widestPart, math.MaxUint64-first)
		d.cursor.Unrepaired = &ring.Span{First: first, Last: first + width}
	case bounded.Err() != nil && ctx.Err() == nil && width > narrowestPart:
		d.cursor.Unrepaired = &ring.Span{First: part.First, Last: part.First + width/8}
	default:
		return errUnrepaired(err)
	}
	return nil
}

func errUnrepaired(cause error) error {
	if errors.Is(cause, coord.ErrReplicaUnavailable) {
		cause = fmt.Errorf("%w: %w", coord.ErrNoQuorum, cause)
	}
	return fmt.Errorf("the index refuses new duplicates, but the search for older ones needs all storage nodes, "+
		"and no migration; create the index again later: %w", cause)
}
