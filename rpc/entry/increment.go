package entry

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/entry/check"
)

// Increment describes an addition to the number that a key holds.
type Increment struct {
	Delta    int64
	Min, Max *int64 // The request fails if the result is outside these bounds. Nil means no bound.
	Initial  int64  // An absent key counts as Initial.
}

// StartIncrement starts an increment like StartWrite. The result is o.Number. The TTL applies only to a new key.
func (g *Gate) StartIncrement(
	ctx context.Context, o *Operation, r *KeyRequest, by *Increment, parent string, w Waiter,
) {
	o.Method = IncrementKey
	defer panics.Handle(func(fault error) { g.abort(o, w, fault) })
	update, err := g.Checker.increment(r, by, o.Began)
	g.startUpdate(ctx, o, r, update, parent, w, err)
}

func (c *Checker) increment(r *KeyRequest, by *Increment, began time.Time) (coord.UpdateRequest, error) {
	update, err := c.update(r, began, increment(*by, r.Expiry), by)
	update.NeedsValue = true
	return update, cmp.Or(err, by.check(r))
}

func (by *Increment) check(r *KeyRequest) error {
	if r.conditional() {
		return check.Invalid(
			"an increment has a condition, keep_ttl, expires_at_ms or type, want min, max and ttl_seconds")
	}
	if by.Min != nil && by.Max != nil && *by.Min > *by.Max {
		return check.Invalid("min is %d, want at most max, which is %d", *by.Min, *by.Max)
	}
	return nil
}

// increment returns a function that adds to a number, and responds with the sum or an error.
func increment(by Increment, expiry Expiry) coord.UpdateFunc {
	least, most := int64(math.MinInt64), int64(math.MaxInt64)
	if by.Min != nil {
		least = *by.Min
	}
	if by.Max != nil {
		most = *by.Max
	}
	return func(found coord.State, now time.Time) (coord.Mutation, any) {
		number, next := by.Initial, coord.Mutation{Kind: coord.MutationSet}
		switch {
		case found.Type != coord.TypeString:
			return reject(&found, errNotANumber, "the value is a "+found.Type.String())
		case found.Exists:
			var ok bool
			if number, ok = ParseNumber(found.Value); !ok {
				return reject(&found, errNotANumber, "the value is not a 64-bit decimal integer")
			}
			next.Expires = found.Expires
		default:
			next.Expires = expiry.End(&found, now)
		}
		sum := number + by.Delta
		switch {
		case by.Delta > 0 && sum < number, sum > most:
			return reject(&found, errOutOfBounds, fmt.Sprintf("%d%+d is more than %d", number, by.Delta, most))
		case by.Delta < 0 && sum > number, sum < least:
			return reject(&found, errOutOfBounds, fmt.Sprintf("%d%+d is less than %d", number, by.Delta, least))
		}
		next.Value = strconv.AppendInt(nil, sum, 10)
		return next, sum
	}
}

const longestNumber = len("-9223372036854775808")

// ParseNumber parses a 64-bit decimal integer, and accepts only the canonical form that an increment writes.
func ParseNumber(text []byte) (n int64, ok bool) {
	if len(text) > longestNumber {
		return 0, false
	}
	n, err := strconv.ParseInt(string(text), 10, 64)
	return n, err == nil && strconv.FormatInt(n, 10) == string(text)
}
