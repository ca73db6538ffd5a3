package query

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/term"
)

// EntriesRequest asks for a page of the entries of one index, which has no field with [].
// A wider index would not do: a key can move within it, and so be missed, while it keeps these fields.
type EntriesRequest struct {
	Index          *coord.Index
	Tenant, Prefix string // Prefix is a concrete prefix of Index.
	// Values selects the entries with any of up to coord.MaxAlternatives joined terms, each of all fields.
	// If it is empty, all entries are returned in their order.
	Values []string
	After  string // After is the result next of the previous page, or empty.
	Limit  int
	// SkipsLocks spares the wait for locked keys whose stored values do not match. A key that a committed transaction
	// has yet to unlock may then be missing.
	SkipsLocks bool
}

// Entries returns the names (see coord.EntryName) of the live keys that match, with the errors of Query. It shows no
// single moment: a key may be missing while a write changes its indexed fields or its expiry.
// The names lack the terms that the request selects. Any page may be short or empty. At the end, next is empty.
func (r *Runner) Entries(
	ctx context.Context, m coord.Meter, req EntriesRequest,
) (names []string, next string, err error) {
	if err := r.Cluster.InFlight.Begin(); err != nil {
		return nil, "", err
	}
	defer r.Cluster.InFlight.End()

	ctx = guard.Pinned(ctx)
	s := &search{Runner: r, EntriesRequest: req, budget: newBudget(m)}
	defer s.end()
	for {
		names, next, err = s.try(ctx)
		if stale, ok := errors.AsType[*coord.StaleRingError](err); ok {
			if err := r.Cluster.LearnRing(ctx, stale.Epoch); err != nil {
				return nil, "", err
			}
		} else if lacksIndex(err) {
			return nil, "", errBuilding(req.Index)
		} else if !errors.Is(err, errManyLocks) {
			return names, next, err
		}
	}
}

// search is a call of Runner.Entries. Its invariant: a node shows every term of the version that it holds, by an entry,
// or else calls the key opaque. An entry is trusted if a majority has its version, and is otherwise read at quorum.
type search struct {
	*Runner
	EntriesRequest
	budget   *budget
	document term.Document
}

func (s *search) end() {
	s.budget.memory.Release()
	s.Visits.Add(uint64(s.budget.cost.Visited))
	s.Reads.Add(uint64(s.budget.cost.Reads))
}

// errManyLocks ends a try that has only waited for locks.
var errManyLocks = errors.New("the nodes must be asked again")

// try returns the results of Runner.Entries, with one view of the ring.
func (s *search) try(ctx context.Context) (names []string, next string, _ error) {
	v, tenant, err := s.Cluster.Tenants.Await(ctx, s.Tenant, time.Time{})
	if err != nil {
		return nil, "", err
	}
	members := s.Cluster.ScanForClient(s.budget.meter, v, tenant, s.Prefix)
	passed := s.Cluster.Clock.Passed()
	responses, err := s.ask(ctx, members, tenant)
	if err != nil {
		return nil, "", err
	}

	shown := newEvidence(v, tenant, coord.ByName, responses)
	var unread []string
	for _, key := range shown.unknown() {
		unread = append(unread, key.Key)
	}
	found, end := cluster.MergeInOrder(coord.ByName, responses)
	now := s.Cluster.Clock.Wall()
	for i := range found {
		entry := &found[i]
		key := coord.KeyOfEntry(entry.Key)
		committed := !shown.isOpaque(key) && entry.Newest.Lock == nil && members.Committed(tenant, entry)
		switch {
		case !committed && shown.quorumLacksEntry(entry.Position):
			// Otherwise a node that returns after hours would cost every search a read for each outdated entry.
		case committed && entry.Newest.Live(now):
			names = append(names, entry.Key)
		case !committed || entry.Newest.Live(passed):
			unread = append(unread, key) // Another clock may find it live, until a read has stored its expiry.
		}
	}

	slices.Sort(unread)
	read, err := s.readNames(ctx, slices.Compact(unread), now)
	if end != nil {
		next = end.Key
	}
	names = append(names, read...)
	names = slices.DeleteFunc(names, func(name string) bool { return name <= s.After || (next != "" && name > next) })
	slices.Sort(names)
	return slices.Compact(names), next, err
}

// ask returns the pages of a quorum of every key's replicas. If the nodes cannot name all locks, it waits for some.
func (s *search) ask(
	ctx context.Context, members *cluster.MemberScan, tenant *coord.Tenant,
) ([]cluster.ScanResponse, error) {
	entries := coord.IndexRequest{Index: s.Index.ID(), Fixed: s.Values, SkipsLocks: s.SkipsLocks}
	if len(s.Values) == 0 {
		entries.Fixed = []string{""}
	}
	var excess atomic.Pointer[coord.ScanPage]
	members.Refused = func() bool { return excess.Load() != nil }
	members.Ask = func(ctx context.Context, p *cluster.Peer, list coord.ListRequest) (coord.ScanPage, error) {
		req := entries
		req.ListRequest = list
		page, err := cluster.Ask(ctx, members.View, p, req)
		if page.MoreOpaque {
			excess.Store(&page)
			return coord.ScanPage{}, errTooManyOpaque
		}
		return page, err
	}

	list := coord.ListRequest{
		Keyspace: tenant.Keyspace, Prefix: s.Prefix, Order: coord.ByName, Brief: true, Limit: max(s.Limit, 1),
	}
	if s.After != "" {
		list.After = &coord.Position{Keyspace: tenant.Keyspace, Key: s.After}
	}
	responses, err := members.Page(ctx, list)
	s.budget.visit(members.Visited())

	refusal := excess.Load()
	if refusal == nil || !errors.Is(err, coord.ErrNoQuorum) {
		return responses, err
	}
	locked := lockedKeys(refusal.Opaque)
	if len(locked) == 0 {
		return nil, err
	}
	if _, err := s.readNames(ctx, locked, time.Time{}); err != nil {
		return nil, err
	}
	return nil, errManyLocks
}

// A search reads so many keys at once, and their values up to this size. It reads a larger one alone.
const searchReads, searchValueBytes = 32, 64 << 10

// readNames reads some keys at quorum, after waiting for their locks. It returns the names of those that match.
func (s *search) readNames(ctx context.Context, keys []string, now time.Time) (names []string, _ error) {
	if len(keys) == 0 {
		return nil, nil
	}
	if err := s.budget.renew(ctx, len(keys)); err != nil {
		return nil, fmt.Errorf("%s must read %d keys: %w", s.Index, len(keys), err)
	}

	var large []string
	for some := range slices.Chunk(keys, searchReads) {
		found, omitted, err := s.read(ctx, some, searchValueBytes)
		if err != nil {
			return nil, err
		}
		for i := range found {
			if omitted[i] && found[i].Version.Live(now) {
				large = append(large, found[i].Key)
			} else {
				names = s.appendName(names, &found[i], now)
			}
		}
	}

	for key := range slices.Chunk(large, 1) {
		found, _, err := s.read(ctx, key, coord.MaxValueBytes)
		if err != nil {
			return nil, err
		}
		names = s.appendName(names, &found[0], now)
	}
	return names, nil
}

func (s *search) read(
	ctx context.Context, keys []string, maxValue int,
) (found []coord.KeyVersion, omitted []bool, err error) {
	if err := s.budget.reserve(len(keys) * maxValue); err != nil {
		return nil, nil, err
	}
	for _, key := range keys {
		found = append(found, coord.KeyVersion{Key: key, Undecided: true})
	}
	s.budget.read(len(keys))
	omitted, err = s.Settle(ctx, s.budget.meter, s.Tenant, found, maxValue)
	return found, omitted, err
}

// appendName appends the name of a key's entry, if the key has one that the request selects.
func (s *search) appendName(names []string, k *coord.KeyVersion, now time.Time) []string {
	v := &k.Version
	s.document.Format = s.Index.Format
	if !v.Live(now) || v.Type != coord.TypeString || !s.document.Read(v.Value, s.Index.Fields) {
		return names
	}
	switch terms := s.document.Join(s.Index.Fields); {
	case len(s.Values) == 0:
		return append(names, coord.EntryName(terms, k.Key))
	case slices.Contains(s.Values, terms):
		return append(names, coord.EntryName("", k.Key))
	}
	return names
}
