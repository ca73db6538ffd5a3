package engine_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/mutant"
)

var uniqueScenarios = slices.Concat(
	takingScenarios, freeingScenarios, declaringScenarios, lockedKeyScenarios, shiftingScenarios)

func TestUnique_Scenarios(t *testing.T) {
	t.Parallel()
	for _, s := range uniqueScenarios {
		s.run(t, s.name, inOneRound)
	}
}

const (
	ada = cluster.UserPrefix + "ada"
	bob = cluster.UserPrefix + "bob"
)

func userKey(number int) string { return fmt.Sprint(cluster.UserPrefix, number) }
func named(name int) string     { return fmt.Sprintf(`{"name":%d}`, name) }

func taking(key string, name int) request { return writing(values{key: named(name)}) }

func (s *side) take(key string, name int) error {
	_, err := s.transact(taking(key, name))
	return err
}

// writeUser is a client's put, or its delete if the value is empty.
func (s *side) writeUser(req coord.WriteRequest) error {
	req.Tenant = cluster.Tenant
	req.Delete = len(req.Value) == 0
	return cluster.WriteAsClient(s.w.Context(), s.Engine(), req)
}

func putting(key string, name int) coord.WriteRequest {
	return coord.WriteRequest{Key: key, Value: []byte(named(name))}
}

func (w *world) declare() (passed bool) {
	passed, err := cluster.Declare(w.Context(), w.a.Engine())
	w.Must(err)
	return passed
}

// withUniqueNames begins a script with the declaration.
func withUniqueNames(script func(*world)) func(*world) {
	return func(w *world) {
		expect(w, "the declaration has passed", w.declare(), true)
		script(w)
	}
}

func (w *world) expectRefused(what string, err error) {
	w.expectFailure(what, err, coord.ErrNotUnique, coord.NotApplied)
}

// shareName reports whether two keys have the same document at one moment.
func (w *world) shareName(first, second string) bool {
	found := w.b.mustTransact(snapshot(first, second))
	return found[first] != "" && found[first] == found[second]
}

func readsGuard(c *coord.Call) bool { return c.Round == nil && coord.IsGuardKey(c.Key) }

// followsSearch matches the calls of a round that has a guard.
func followsSearch(c *coord.Call) bool {
	isGuard := func(k coord.RoundKey) bool { return coord.IsGuardKey(k.Key) }
	return c.Round != nil && slices.ContainsFunc(c.Round.Keys, isGuard)
}

// overtake holds a's taking of a name at some calls, while b takes that name.
func overtake(at match) func(*world) {
	return withUniqueNames(func(w *world) {
		held := w.a.hold(at)
		slow := start(w, func() error { return w.a.take(ada, 1) })
		held.await()
		w.Must(w.b.take(bob, 1))
		held.lift()
		w.expectRefused("the slower taking", slow())
	})
}

var takingScenarios = []scenario{
	{"a put of a taken value is refused", finds(mutant.PlainPut), withUniqueNames(func(w *world) {
		w.Must(w.a.take(ada, 1))
		w.expectRefused("the put", w.b.writeUser(putting(bob, 1)))
	})},
	{"a write outside a transaction is refused", finds(mutant.PlainAdmitted), withUniqueNames(func(w *world) {
		w.expectFailure("the write", w.b.write(ada, named(1), 0), coord.ErrBecameUnique, coord.NotApplied)
	})},
	{"a rival comes before the read of the guard", finds(mutant.QueriesFirst), overtake(readsGuard)},
	{"a rival comes after the search", finds(mutant.IgnoresGuard, mutant.OnlyReadsGuard), overtake(followsSearch)},
	{"a holder that one node lacks is found", finds(mutant.ScanNeedsTooFew), withUniqueNames(func(w *world) {
		w.a.Route(w.Node("n3")).Set(cluster.Rejected)
		w.Must(w.a.take(ada, 1))
		holders := w.Nodes()[:2]
		for _, n := range holders {
			n.Intercept(cluster.WithoutIndex{Replica: n.Store()})
		}
		expect(w, "a taking that can query only n3 succeeds", w.b.take(bob, 1) == nil, false)

		holders[0].Intercept(holders[0].Store())
		w.expectRefused("a taking that can query n1 too", w.b.take(bob, 1))
	})},
	{"two keys of a transaction cannot share a value", finds(mutant.TrustsOwnKeys), withUniqueNames(func(w *world) {
		both := writing(values{ada: named(1), bob: named(1)})
		_, err := w.a.transact(both)
		w.expectRefused("two takings", err)

		w.Must(w.a.take(ada, 1))
		_, err = w.a.transact(both)
		w.expectRefused("a taking beside a change of the holder", err)
	})},
	{"a slow copy of a request gets its receipt", finds(mutant.RefusesEarly), withUniqueNames(func(w *world) {
		req := keyed(taking(ada, 1), "once")
		held := w.a.hold(readsGuard)
		slow := w.a.submit(w.Context(), req)
		held.await()
		w.b.mustTransact(req)
		w.b.mustTransact(writing(values{ada: "", bob: named(1)}))
		held.lift()

		late := slow()[0]
		w.Must(late.err)
		expect(w, "the copy is a duplicate", late.Duplicate, true)
	})},
	{"one rival of a batch wins", finds(mutant.BatchSeesOldGuard), withUniqueNames(func(w *world) {
		const names = 10
		var reqs []request
		for i := range 2 * names {
			reqs = append(reqs, taking(userKey(i), i/2))
		}
		winners := 0
		for _, r := range w.a.submit(w.Context(), reqs...)() {
			if !errors.Is(r.err, coord.ErrNotUnique) {
				w.Must(r.err)
				winners++
			}
		}
		expect(w, "winners", winners, names)
	})},
	{"a slow clock extends no value that is taken", nil, withUniqueNames(func(w *world) {
		const lead = 80 * time.Millisecond // A coordinator does not correct so small a difference.
		w.b.SetSkew(lead)
		expiring := putting(ada, 1)
		expiring.TTL = time.Second
		w.Must(w.a.writeUser(expiring))
		time.Sleep(expiring.TTL - lead/2)
		w.Must(w.b.take(bob, 1))
		w.expectRefused("the extension", w.a.take(ada, 1))
	})},
	{"clocks that go back extend no value that is taken", finds(mutant.ExtendsFreely), withUniqueNames(func(w *world) {
		expiring := putting(ada, 1)
		expiring.TTL = 5 * time.Second
		w.Must(w.a.writeUser(expiring))
		time.Sleep(moment)
		w.SetSkew(expiring.TTL + time.Second)
		time.Sleep(time.Second)
		w.Must(w.b.take(bob, 1))
		w.SetSkew(0)
		time.Sleep(time.Second)
		w.expectRefused("the extension", w.a.take(ada, 1))
	})},
}

// failToFree lets a write that frees a value reach only n1, if it is a round. A search then asks n1, and n3 which has
// never had the holder. The other majority drops the round, and so keeps the holder.
func failToFree(freeing coord.WriteRequest) func(*world) {
	return withUniqueNames(func(w *world) {
		n1 := w.Node("n1")
		n2 := w.Node("n2")
		n3 := w.Node("n3")
		w.a.Route(n3).Set(cluster.Rejected)
		w.b.Route(n3).Set(cluster.Rejected)
		w.Must(w.a.take(ada, 1))
		time.Sleep(moment)

		acceptEverywhere := w.acceptOnlyAt(n1)
		w.a.reject(ofRecovery)
		req := freeing
		req.Deadline = time.Now().Add(moment)
		_ = w.a.writeUser(req) // Any outcome is right, unless it leads to a duplicate.
		w.a.Crash()
		acceptEverywhere()

		w.b.Route(n2).Set(cluster.Rejected)
		w.b.Route(n3).Set(cluster.Up)
		if err := w.b.take(bob, 1); !errors.Is(err, coord.ErrNotUnique) {
			w.Must(err)
		}
		w.b.Route(n1).Set(cluster.Rejected)
		w.b.Route(n2).Set(cluster.Up)
		expect(w, "the keys share the name", w.shareName(ada, bob), false)
	})
}

var freeingScenarios = []scenario{
	{"a failed change hides no value", finds(mutant.FreesInOneRound, mutant.BatchIgnoresLocks),
		failToFree(coord.WriteRequest{Key: ada, Value: []byte("{}")})},
	{"a failed delete hides no value", finds(mutant.DeletesAtOnce), failToFree(coord.WriteRequest{Key: ada})},
	{"a shorter life takes locks", finds(mutant.ShortensAtOnce), withUniqueNames(func(w *world) {
		w.Must(w.a.take(ada, 1))
		expiring := putting(ada, 1)
		expiring.TTL = time.Hour
		w.Must(w.a.writeUser(expiring))
		expect(w, "transactions with locks", w.a.stats().Paths[coord.PathUnique], 1)
	})},
}

func TestUnique_HundredValuesCommitBesideWriters(t *testing.T) {
	const writers, attempts = 16, 3
	s := scenario{script: withUniqueNames(func(w *world) {
		done := make(chan struct{})
		defer close(done)
		for writer := range writers {
			w.running.Go(func() { w.b.takeUntil(done, (writer+1)*1_000_000) })
		}
		time.Sleep(10 * latency)

		many := values{}
		for name := range coord.MaxTakenValues {
			many[userKey(name)] = named(name)
		}
		runs := 0
		before := w.b.stats().Commits
		w.a.mustTransact(counting(writing(many), &runs))
		expect(w, "the writers have committed meanwhile", w.b.stats().Commits > before, true)
		// The first run only shows which values need a search.
		expect(w, fmt.Sprint(runs-1, " attempts are few enough"), runs-1 <= attempts, true)
	})}
	t.Parallel()
	s.run(t, string(asInProduction), asInProduction)
}

// takeUntil gives new keys the names from first on.
func (s *side) takeUntil(done <-chan struct{}, first int) {
	for name := first; ; name++ {
		select {
		case <-done:
			return
		default:
			s.mustTransact(taking(userKey(name), name))
		}
	}
}

// An attempt that follows one with locks may have to wait for their release, so some writes can also be faster.
func TestUnique_RoundTrips(t *testing.T) {
	writes := []struct {
		name string
		req  coord.WriteRequest
		most map[path]int
	}{
		{"an insert", putting(ada, 1), map[path]int{inOneRound: 5, withLocks: 14}},
		{"a write that keeps its value", putting(ada, 1), map[path]int{inOneRound: 2, withLocks: 6}},
		{"a changed value", putting(ada, 2), map[path]int{inOneRound: 11, withLocks: 12}},
		{"a delete", coord.WriteRequest{Key: ada}, map[path]int{inOneRound: 6, withLocks: 6}},
	}
	onBothPaths(t, func(t *testing.T, p path) {
		s := scenario{name: withRecords, script: withUniqueNames(func(w *world) {
			// Until then, a write with an idempotency key also looks for a record.
			time.Sleep(time.Until(time.UnixMilli(w.Topology().UniqueChanges[0].Retried)))
			for _, write := range writes {
				time.Sleep(moment) // The keys are unlocked.
				began := time.Now()
				write.req.IdempotencyKey = write.name
				w.Must(w.a.writeUser(write.req))
				if trips := int(time.Since(began) / (2 * latency)); trips > write.most[p] {
					w.Errorf("%s has taken %d round trips, want at most %d", write.name, trips, write.most[p])
				}
			}
		})}
		if err := s.try(t, p, 1); err != nil {
			t.Fatal(err)
		}
	})
}

// guards returns the names of those that any node holds.
func (w *world) guards() (names []string) {
	for _, n := range w.Nodes() {
		for _, item := range n.Contents() {
			if key := item.Position.Key; coord.IsGuardKey(key) && !slices.Contains(names, key) {
				names = append(names, key)
			}
		}
	}
	return names
}

func TestUnique_GuardIsCollected(t *testing.T) {
	s := scenario{script: withUniqueNames(func(w *world) {
		w.Must(w.a.take(ada, 1))
		expect(w, "guards", len(w.guards()), 1)
		w.SetSkew(time.Hour)
		w.Until("the guard is gone", func() bool { return len(w.guards()) == 0 })
		w.expectRefused("a later taking", w.b.take(bob, 1))
	})}
	t.Parallel()
	s.run(t, string(inOneRound), inOneRound)
}

// Coordinators of two releases exclude each other only if they use the same guard.
func TestUnique_GuardNamesAreFrozen(t *testing.T) {
	s := scenario{script: func(w *world) {
		tagged := coord.Index{Tenants: coord.AllTenants, Prefix: "team/*/", Fields: []string{"name", "city"}}
		w.flag(tagged)
		w.flag(cluster.UniqueNames())
		w.a.mustTransact(writing(values{ada: named(1), "team/{red}/ada": `{"name":"Ada","city":"London"}`}))
		got := strings.Join(slices.Sorted(slices.Values(w.guards())), " ")
		expect(w, "the guards", got, "\x01once\x02\x01key\x02?2cd0 \x01once\x02\x01key\x02?df64{red}")
	}}
	t.Parallel()
	s.run(t, string(inOneRound), inOneRound)
}
