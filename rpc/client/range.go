package client

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Range selects keys as ListRequest does. A transaction has at most 16 ranges, with 10,000 entries.
//
// A Limit of 0 causes ErrInvalidRequest. In a deletion, so does an empty End, and an empty Prefix unless the range has
// both Start and End. Without a limit, a transaction gets all keys or an error, never a part.
type Range struct {
	Prefix  Optional[string]
	Start   string
	End     Optional[string]
	Reverse bool
	Limit   Optional[int]
}

func (r Range) prefix() string { return valueOf[string](r.Prefix) }
func (r Range) end() string    { return valueOf[string](r.End) }
func (r Range) limit() int     { return valueOf[int](r.Limit) }

// check refuses the values that would count as left out, and so select more keys than the caller has computed.
// A read may have empty bounds, so that its first page needs no special case.
func (r Range) check(deletes bool) *Error {
	refusal := cmp.Or(checkType[string]("Prefix", r.Prefix), checkType[string]("End", r.End),
		checkNotZero[int]("Limit", r.Limit, "for all keys of the range"))
	if refusal != nil || !deletes {
		return refusal
	}
	if r.prefix() == "" && r.Start == "" && r.end() == "" {
		return invalid(true, "the range has all keys, want a Prefix, a Start or an End")
	}
	if r.Start != "" && r.end() != "" {
		return nil
	}
	return cmp.Or(checkNotZero[string]("End", r.End, "for no upper bound"),
		checkNotZero[string]("Prefix", r.Prefix, "for keys with any prefix"))
}

func (r Range) message() *coordinatorpb.KeyRange {
	limit := int32(min(max(r.limit(), math.MinInt32), math.MaxInt32))
	return &coordinatorpb.KeyRange{Prefix: r.prefix(), Start: r.Start, End: r.end(), Reverse: r.Reverse, Limit: limit}
}

func (r Range) listing() ListRequest {
	return ListRequest{Prefix: r.prefix(), Start: r.Start, End: r.end(), Reverse: r.Reverse, Limit: r.limit()}
}

func (r Range) contains(key string) bool {
	return strings.HasPrefix(key, r.prefix()) && key >= r.Start && (r.end() == "" || key < r.end())
}

// IfEmpty holds if the range has no key.
func IfEmpty(r Range) Comparison { return IfAbsent("").of(r) }

// IfNotEmpty holds if the range has a key.
func IfNotEmpty(r Range) Comparison { return IfPresent("").of(r) }

// IfRangeVersion holds if the range has the same keys and versions as when a StepReadRange returned this version.
func IfRangeVersion(r Range, version string) Comparison { return IfVersion("", version).of(r) }

func (c Comparison) of(r Range) Comparison {
	c.message.Range = r.message()
	c.refusal = r.check(false)
	return c
}

// List returns the entries of a range with their values, including the transaction's own changes, which have no
// version or expiry yet. The transaction commits only if no key has entered, left or changed in the listed part of
// the range. An error ends the transaction.
//
// Values beyond the 4 MiB of one response are fetched separately. If they have changed by then in three runs,
// Transact fails with ErrInvalidRequest.
func (tx *Tx) List(r Range) ([]Entry, error) {
	if refusal := r.check(false); refusal != nil {
		return nil, tx.fail(refusal)
	}
	var keys []string
	wider := r
	for key, e := range tx.changed {
		switch {
		case !r.contains(key):
		case tx.computed[key]:
			return nil, tx.fail(errComputed(key))
		case e.Value != nil:
			keys = append(keys, key)
		case r.limit() > 0 && wider.limit() < math.MaxInt32:
			wider.Limit = wider.limit() + 1
		}
	}
	stored, err := tx.scan(wider)
	if err != nil {
		return nil, err
	}
	for _, e := range stored {
		keys = append(keys, e.Key)
	}
	slices.Sort(keys)
	if r.Reverse {
		slices.Reverse(keys)
	}
	var entries []Entry
	for _, key := range slices.Compact(keys) {
		e, err := tx.entry(key)
		if errors.Is(err, ErrKeyNotFound) {
			continue
		} else if err != nil {
			return nil, err
		}
		e.Size = len(e.Value)
		e.Value = bytes.Clone(e.Value)
		entries = append(entries, e)
		if len(entries) == r.limit() {
			break
		}
	}
	return entries, nil
}

// maxOvertaken is how many runs of a transaction may find that a range is too large to be read beside its writers.
// Each run downloads the range again.
const maxOvertaken = 3

func errRangeTooLarge() *Error {
	return invalid(true, "the values of the range exceed the 4 MiB that can be read at one moment, "+
		"and keep changing; want a narrower range or a limit")
}

// scan reads a range from the cluster, once in each run.
func (tx *Tx) scan(r Range) ([]Entry, error) {
	if entries, known := tx.scanned[r]; known {
		return entries, nil
	}
	done, err := tx.client.Commit(tx.ctx, TransactRequest{Then: []Step{{Kind: StepReadRange, Range: r, Values: true}}})
	if err != nil {
		return nil, tx.fail(err)
	}
	found := done.Results[0]
	tx.request.Compare = append(tx.request.Compare, IfRangeVersion(r, found.Version))
	tx.scanned[r] = found.Entries
	for _, e := range found.Entries {
		if _, known := tx.read[e.Key]; !known {
			tx.read[e.Key] = e
		}
	}
	return found.Entries, nil
}
