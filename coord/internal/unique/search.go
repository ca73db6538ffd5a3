package unique

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/query"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/ring"
)

const (
	// guardLife is when a guard expires. Its version stays as long as a tombstone, and so outlasts every search.
	guardLife = time.Hour
	// maxTagBytes limits the hash tag that a guard takes from its prefix.
	maxTagBytes = 200
	// searchesAtOnce limits the concurrent searches of one transaction.
	searchesAtOnce = 16
	// searchOperations is what a search costs besides the entries that it visits: a read and a query.
	searchOperations = 2
)

// guardOf returns the key that every taking of a value changes. All releases must compute the same name.
//
// Values share 65,536 guards, so that their number is bounded, and a name says little about a value. With far fewer,
// a transaction with many values would always meet one that others have changed.
func guardOf(v value) string {
	hash := sha256.Sum256([]byte(v.prefix + "\x00" + v.terms))
	name := coord.GuardKey(binary.BigEndian.Uint16(hash[:]))
	if tag, ok := ring.HashTag(v.prefix); ok && len(tag) <= maxTagBytes {
		name += "{" + tag + "}" // The guard then has the replicas of the keys, which can commit in one round.
	}
	return name
}

// search is what a transaction has learned of one value.
type search struct {
	guard   string
	version coord.ChangeID // version is that of the guard, from before the query.
	holders []string       // holders are keys that had the value.
	// complete is set if holders lacks no key that has had the value throughout the search.
	complete bool
}

// foundOtherKey reports whether a key had the value, and is not among those that a run judges by its view.
func (s *search) foundOtherKey(judged map[string]bool) bool {
	return slices.ContainsFunc(s.holders, func(key string) bool { return !judged[key] })
}

// stillHolds reports whether nobody has taken the value since the search. The view also shows the changes of the
// earlier transactions in the same batch.
func (s *search) stillHolds(view coord.ReadView) bool {
	guard, collected := view.Get(s.guard)
	return collected && guard.Change == s.version
}

// covers reports whether the search lets a run take its value. kept is set if the key only keeps the value longer.
//
// An extension needs to know only that nobody has taken the value before the batch. Within the batch, nobody can have
// taken it from a key that is still live, because that taking's search would have found the key, or settled its expiry.
// So the extensions of one key share a commit. Otherwise each would make all others search again.
func (s *search) covers(view coord.ReadView, kept bool) bool {
	if !s.complete {
		return false
	}
	_, collected := view.Get(s.guard)
	return s.stillHolds(view) || (kept && collected && view.Stored(s.guard) == s.version)
}

// prerequisites is the error of a run that lacks searches or locks. It implements coord.Prerequisite.
type prerequisites struct {
	*transaction
	takings    []taking // takings are all of that run.
	unsearched []taking // unsearched are those without a search that still holds.
	judgedKeys int
	locks      bool
	shifted    *inputs // shifted is nil unless the run has taken other values than were searched.
}

func (p *prerequisites) Error() string {
	return "the transaction lacks searches or locks for its unique values"
}

// Obtain implements coord.Prerequisite.
func (p *prerequisites) Obtain(ctx context.Context) (coord.Obtained, error) {
	if err := p.noteShift(p.shifted); err != nil {
		return coord.Obtained{}, err
	}

	// All searches of the request count, or one whose values change with each run could search without end.
	p.searched += len(p.unsearched)
	if err := p.meter.Pace(ctx, coord.Operations(searchOperations*p.searched)); err != nil {
		return coord.Obtained{}, fmt.Errorf("search a unique index: %w", err)
	}
	p.meter.Spend(coord.Operations(searchOperations * len(p.unsearched)))

	found := make([]search, len(p.unsearched))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(searchesAtOnce)
	for i, taken := range p.unsearched {
		group.Go(func() (err error) {
			defer panics.Catch(&err)
			// Older duplicates may be many, but one more than all judged keys settles the matter.
			found[i], err = p.search(ctx, taken, p.judgedKeys+1)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return coord.Obtained{}, fmt.Errorf("search a unique index: %w", err)
	}

	// The searches for values that an earlier run has taken are dropped, so that the guards stay few.
	searches := make(map[value]search, len(p.takings))
	obtained := coord.Obtained{TakesLocks: p.locks}
	for _, taken := range p.takings {
		searches[taken.value] = p.searches[taken.value]
		obtained.Guards = append(obtained.Guards, guardOf(taken.value))
	}
	for i, taken := range p.unsearched {
		searches[taken.value] = found[i]
	}
	p.searches = searches
	return obtained, nil
}

// search finds the keys that have a value, up to a number.
func (t *transaction) search(ctx context.Context, taken taking, most int) (search, error) {
	e := t.enforcer
	entries := query.EntriesRequest{Index: taken.definition, Tenant: t.tenant, Prefix: taken.prefix}
	entries.Values = []string{taken.terms}

	// In the other order, a key could take the value between the two steps, and neither would show it.
	s := search{guard: guardOf(taken.value)}
	read := coord.ReadRequest{Tenant: t.tenant, Key: s.guard, Level: coord.Quorum}
	guard, err := e.Transactions.Read(ctx, t.meter, read)
	if err != nil && !errors.Is(err, coord.ErrKeyNotFound) {
		return search{}, err
	}
	s.version = guard.Change

	// The read of the guard has waited for the locks that matter, unless one is from before the rules held.
	where := scope{t.tenant, taken.index, taken.definition.FlaggedIn, taken.prefix}
	stage := e.sweepStage(where, taken.definition.Checked)
	entries.SkipsLocks = stage == swept

	// Any page may be empty, so only the end of the query shows an absence.
	findHolders := func() error {
		for !s.complete && len(s.holders) < most {
			entries.Limit = most - len(s.holders)
			names, next, err := e.Queries.Entries(ctx, t.meter, entries)
			if err != nil {
				return err
			}
			for _, name := range names {
				s.holders = append(s.holders, coord.KeyOfEntry(name))
			}
			entries.After = next
			s.complete = next == ""
		}
		return nil
	}

	if stage != swept {
		err = findHolders()
	} else {
		var free bool
		free, err = e.queries.search(ctx, where, taken.terms, findHolders, func(values []string) (bool, error) {
			all := query.EntriesRequest{
				Index: taken.definition, Tenant: t.tenant, Prefix: taken.prefix, Values: values, SkipsLocks: true,
			}
			names, next, err := e.Queries.Entries(ctx, t.meter, all)
			return len(names) == 0 && next == "", err
		})
		s.complete = s.complete || free
	}
	if err != nil {
		return search{}, err
	}
	if stage == sweepDue {
		e.sweeps.finish(where)
	}
	return s, nil
}
