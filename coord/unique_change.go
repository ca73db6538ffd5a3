package coord

import (
	"slices"
	"time"
)

// UniqueChange says that keys have gained or lost a unique index. Their writes then move between idempotency records
// and receipts, so a retry must look in both. Its times are in milliseconds since 1970.
type UniqueChange struct {
	Tenants TenantPattern `json:"tenants"`
	Prefix  string        `json:"prefix"`
	// Settled is a time, by any clock and any Stamp, before which all requests began that have missed the change.
	Settled int64 `json:"settled"`
	// Retried is the time until which those requests can be retried.
	Retried int64 `json:"retried"`
	// Forgotten is the time until which the requests from before Retried can be retried.
	Forgotten int64 `json:"forgotten"`
}

// UniqueChanges is an immutable list with at most one change for each pair of tenants and prefix.
type UniqueChanges []UniqueChange

// With returns the list with a change of an index, and without those that no longer matter. Coordinators may miss the
// change for the time lag, and ttl is the lifetime of idempotency records.
func (all UniqueChanges) With(x *Index, now time.Time, lag, ttl time.Duration) UniqueChanges {
	settled := time.UnixMilli(int64(FirstStampAfter(now, lag)))
	kept := slices.DeleteFunc(slices.Clone(all), func(c UniqueChange) bool {
		return c.Forgotten < now.UnixMilli() || (c.Tenants == x.Tenants && c.Prefix == x.Prefix)
	})
	return append(kept, UniqueChange{
		Tenants: x.Tenants, Prefix: x.Prefix, Settled: settled.UnixMilli(),
		Retried: settled.Add(ttl).UnixMilli(), Forgotten: settled.Add(2*ttl + StampLife).UnixMilli(),
	})
}

// Renewed returns the list in which each change that still matters concerns requests as if it were made now. The
// arguments are those of With.
func (all UniqueChanges) Renewed(now time.Time, lag, ttl time.Duration) (renewed UniqueChanges) {
	for _, c := range all {
		if c.Forgotten >= now.UnixMilli() {
			renewed = renewed.With(&Index{Tenants: c.Tenants, Prefix: c.Prefix}, now, lag, ttl)
			renewed[len(renewed)-1].Settled = c.Settled // All attempts with one stamp must judge the change alike.
		}
	}
	return renewed
}

// ChangeAge says how a UniqueChange concerns a write with an idempotency key. A higher value demands more care.
type ChangeAge uint8

const (
	// ChangeLongAgo means that all attempts of the write have gone the same way.
	ChangeLongAgo ChangeAge = iota
	// ChangeFading means that all attempts have known the change, but that an earlier one may have seen ChangeRecent.
	ChangeFading
	// ChangeRecent means that an earlier attempt may have missed the change.
	ChangeRecent
)

// Age returns the highest ChangeAge of the changes that concern a write with an idempotency key. It calls now only if
// there is such a change.
func (all UniqueChanges) Age(tenant, key string, stamp Stamp, now func() time.Time) (age ChangeAge) {
	for i := range all {
		c := &all[i]
		x := Index{Prefix: c.Prefix}
		if _, ok := x.PrefixOf(key); ok && c.Tenants.Match(tenant) && !IsInternalKey(key) {
			age = max(age, c.age(stamp, now().UnixMilli()))
		}
	}
	return age
}

func (c *UniqueChange) age(stamp Stamp, nowMs int64) ChangeAge {
	switch {
	case stamp != 0 && int64(stamp) < c.Settled:
		return ChangeRecent
	case stamp != 0: // All attempts have the same stamp, so no clock can make them differ.
		return ChangeLongAgo
	case nowMs < c.Retried:
		return ChangeRecent
	case nowMs < c.Forgotten:
		return ChangeFading
	}
	return ChangeLongAgo
}
