package portion

import (
	"errors"
	"fmt"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/internal/steps"
	"github.com/pairdb/coordinator/rpc/limit"
)

const (
	// A portion has at most portionKeys and portionBytes. That leaves room for values that have grown since the query.
	portionKeys  = 1000
	portionBytes = coord.MaxChangedBytes / 4
	// recordBytes is the most that the encoding adds to the key and the value of a record.
	recordBytes = 32
	// The byte rate counts a value so many times, in a round and with locks.
	timesInRound   = 2
	timesWithLocks = 5
)

// isTooLarge reports whether a transaction has failed without effect, and would succeed with fewer keys.
func isTooLarge(err error) bool {
	return errors.Is(err, coord.ErrTransactionLimit) || errors.Is(err, limit.ErrTooLong)
}

func tooLarge(format string, args ...any) error {
	return fmt.Errorf("%w: %s", coord.ErrTransactionLimit, fmt.Sprintf(format, args...))
}

// exceededLimit returns why a call cannot be one transaction, if its query shows that. Only the transaction knows all
// of its limits, such as the values of unique indexes.
func (c *change) exceededLimit(found *candidates) error {
	count := min(len(found.Keys), c.limit)
	switch {
	case count > c.mostKeys && c.mostKeys < coord.MaxTransactionKeys:
		return tooLarge("more than %d keys match, and the tenant's rate of operations permits no more in one timeout",
			c.mostKeys)
	case count > c.mostKeys:
		return tooLarge("more than %d keys match", c.mostKeys)
	// A query that had to be whole is short only at its limit of bytes. Any other may also have run out of time.
	case found.bytes(count) > coord.MaxCollectedBytes, count < c.limit && found.NextToken != "":
		return tooLarge("the matching values have more than %d MiB", coord.MaxCollectedBytes>>20)
	case c.request.Returning && c.request.Delete && found.bytes(count) > c.roomForRecords():
		return c.errNoRoom()
	case c.repeatable && found.bytes(count) > coord.MaxRoundBytes:
		// Locks would write each value twice, and could miss the timeout in each repetition of the call.
		return tooLarge("the matching values have more than %d MiB", coord.MaxRoundBytes>>20)
	case c.repeatable && c.budget.Bytes > 0 && c.probablyTooLarge(found, count):
		// The loan for a failed attempt could keep the first portion out, and again in each repetition of the call.
		return tooLarge("the patched values have more than %d MiB", coord.MaxChangedBytes>>20)
	}
	return nil
}

// probablyTooLarge reports whether the patch of the first candidates exceeds a limit, unless it makes them smaller.
func (c *change) probablyTooLarge(found *candidates, count int) bool {
	room := coord.MaxChangedBytes
	if c.request.Returning {
		room = c.roomForRecords()
	}
	return !c.request.Delete && max(found.bytes(count), count*len(c.request.Patch)) > room
}

// roomForRecords returns the size of the records that a response may have, and that its receipt keeps for a retry.
func (c *change) roomForRecords() int {
	if c.request.IdempotencyKey != "" && !c.upgraded {
		return steps.ReceiptBytes
	}
	return steps.ValueBytes
}

func (c *change) errNoRoom() error {
	if c.roomForRecords() < steps.ValueBytes {
		return tooLarge(`the records to return have more than %d KiB, which is the limit until "upgrade finish"`,
			c.roomForRecords()>>10)
	}
	return tooLarge("the records to return have more than %.1f MiB", float64(steps.ValueBytes)/(1<<20))
}

// refusal returns the error of a call that exceeds a limit, and must not go on in portions.
func (c *change) refusal(exceeded error) error {
	if failed, ok := errors.AsType[*coord.WriteError](exceeded); ok {
		exceeded = failed.Err
	}
	const (
		repeat = " limit, and repeat it until its count is 0"
		mark   = `also set a field that marks the patched keys, and that a condition rejects, such as bonus = "2027" ` +
			`under bonus != "2027"`
	)

	loop := "give it a low" + repeat
	if c.hasLimit() {
		loop = "give it a lower" + repeat
	}

	var cure string
	switch {
	case c.limit == 1 && c.request.Returning:
		cure = "leave out returning, and get the key separately"
	case c.endsMatch:
		cure = loop
	case c.hasLimit() || c.request.Returning:
		cure = loop + "; for such a loop to end, " + mark
	default:
		cure = mark + ": such a patch needs no limit, and takes any number of keys"
	}

	if c.harmless && c.hasLimit() && !c.request.Returning {
		cure += "; without a limit, it changes any number of keys"
	}

	// The cause is only quoted, or a limit of the rate would make clients retry.
	cause := strings.TrimPrefix(exceeded.Error(), coord.ErrTransactionLimit.Error()+": ")
	return check.Invalid("the call does not fit into one transaction, and has changed nothing: %s; %s", cause, cure)
}

// keysOfPortion returns how many keys a portion may have.
func (c *change) keysOfPortion() int {
	if c.budget.Names == 0 {
		return portionKeys
	}
	return min(c.budget.Names/coord.NamesPerOperation, c.mostKeys, portionKeys)
}

// sizeOfPortion returns how many of the candidates make up a portion. That is at least one, if there is any.
func (c *change) sizeOfPortion(found *candidates) int {
	req := c.request
	room := portionBytes
	if req.Returning {
		room = min(room, c.roomForRecords())
	}
	inRound := c.gate.MayUseLargeRound(req.TenantId, req.Prefix)

	count := min(len(found.Keys), c.keysOfPortion())
	values := 0
	for i, key := range found.Keys[:count] {
		stored := &found.Metadata[i]
		size := max(stored.Size, 0) + len(req.Patch)
		values += size
		room -= recordBytes + len(key) + size

		needsLocks := stored.Expires != 0 || size > coord.MaxRoundValueBytes || c.gate.HasUniqueIndex(req.TenantId, key)
		inRound = inRound && !needsLocks
		charged := timesWithLocks * values
		if inRound {
			charged = timesInRound * values
		}
		if room < 0 || (c.budget.Bytes > 0 && charged > c.budget.Bytes) {
			return max(i, 1)
		}
	}
	return count
}
