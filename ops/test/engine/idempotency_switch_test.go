package engine_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/badger"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// site is a cluster of version 8 whose coordinators reach stores by their places.
// The place "a/2" is another address of "a".
type site struct {
	*cluster.Cluster
	t      *testing.T
	stores map[string]coord.Idempotency
	blocks [][]string // blocks has the places of each coordinator's idempotency and previous_idempotency.
	// beforeAssign runs once, when the next version of a request is on its way to a store.
	beforeAssign atomic.Pointer[func()]
	calls        atomic.Int64 // calls counts the reservations and assignments of requests.
	upgradable   bool         // upgradable lets the coordinators that start from now on support cluster version 9.
}

// withStores starts one coordinator for each list of places, such as "new old". The first founds the cluster.
func withStores(t *testing.T, blocks []string, scenario func(*site)) {
	cluster.InVirtualTime(t, func(t *testing.T) {
		s := &site{t: t, stores: map[string]coord.Idempotency{}}
		t.Cleanup(func() {
			for _, store := range s.stores {
				store.Close()
			}
		})
		s.Cluster = cluster.New(t, cluster.Config{})
		for i, places := range blocks {
			s.blocks = append(s.blocks, strings.Fields(places))
			s.AddCoordinator(func(o *engine.Options) {
				if !s.upgradable {
					o.Supports = coord.ClusterVersions{Oldest: coord.ClusterVersion8, Newest: coord.ClusterVersion8}
				}
				o.Idempotency = s.store(s.blocks[i][0])
				o.IdempotencyPlace = s.blocks[i][0]
				for _, place := range s.blocks[i][1:] {
					o.PreviousIdempotency = s.store(place)
					o.PreviousPlace = place
				}
			})
			if i == 0 {
				s.Bootstrap()
			}
		}
		time.Sleep(time.Second)
		for _, co := range s.Coordinators { // Plain writes work with any store.
			_, err := co.Engine().KV.Write(s.Context(), coord.Free{},
				coord.WriteRequest{Tenant: cluster.Tenant, Key: "plain"})
			s.Must(err)
		}
		scenario(s)
	})
}

func (s *site) store(place string) coord.Idempotency {
	name, _, _ := strings.Cut(place, "/")
	if name == coord.ClusterStore {
		return nil
	}
	if s.stores[name] == nil {
		store, err := badger.OpenIdempotency(badger.IdempotencyOptions{InMemory: true, TTL: cluster.IdempotencyTTL})
		s.Must(err)
		s.stores[name] = store
	}
	return observed{s.stores[name], s}
}

type observed struct {
	coord.Idempotency
	site *site
}

// Close leaves the store open, because other coordinators share it.
func (observed) Close() error { return nil }

func (o observed) Reserve(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint, attempt coord.AttemptID,
	lease time.Duration,
) (coord.IdempotencyRecord, error) {
	o.site.calls.Add(1)
	return o.Idempotency.Reserve(ctx, key, fp, attempt, lease)
}

func (o observed) AssignVersion(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint, attempt coord.AttemptID, version coord.Head,
	response []byte,
) (coord.IdempotencyRecord, error) {
	if key.Tenant != "" {
		o.site.calls.Add(1)
		if f := o.site.beforeAssign.Swap(nil); f != nil {
			(*f)()
		}
	}
	return o.Idempotency.AssignVersion(ctx, key, fp, attempt, version, response)
}

func (s *site) restart(i int, places string) {
	s.Coordinators[i].Shutdown()
	s.blocks[i] = strings.Fields(places)
	s.Coordinators[i].Start()
}

// add appends "+" to the key id through coordinator i, with id as the idempotency key.
func (s *site) add(i int, id string) error {
	return s.Coordinators[i].Call(s.Context(), func(ctx context.Context, e *engine.Coordinator) error {
		_, err := e.Writes.Update(ctx, coord.Free{}, coord.UpdateRequest{
			Tenant: cluster.Tenant, Key: id, NeedsValue: true, IdempotencyKey: id,
			Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
				return coord.Mutation{Kind: coord.MutationSet, Value: fmt.Appendf(nil, "%s+", found.Value)}, nil
			},
			Encode: func(any) []byte { return []byte{} }, Decode: func([]byte) (any, error) { return nil, nil },
		})
		return err
	})
}

// once sends a request through each of the coordinators, and expects one effect in all.
func (s *site) once(id string, through ...int) {
	s.t.Helper()
	for _, i := range through {
		if err := s.add(i, id); err != nil {
			s.t.Fatalf("%s through coordinator %d: %v", id, i, err)
		}
	}
	if got := s.Get(id); got != "+" {
		s.t.Fatalf("%s has the value %q, want one effect", id, got)
	}
}

func (s *site) rejects(i int, id string) {
	s.t.Helper()
	err := s.add(i, id)
	failed, ok := errors.AsType[*coord.WriteError](err)
	if !ok || failed.Outcome != coord.NotApplied || !errors.Is(err, coord.ErrOtherIdempotencyStore) {
		s.t.Fatalf("%s through coordinator %d: %v, want a rejection for another store", id, i, err)
	}
}

func (s *site) change(i int, discard bool) error {
	_, _, err := s.Coordinators[i].Engine().Idempotency.Switch(s.Context(), discard)
	return err
}

func (s *site) status(i int) coord.Status { return s.Coordinators[i].Engine().Status(s.Context()) }

func (s *site) awaitOverlap(i int) {
	s.Until("the previous store is dropped", func() bool { return s.status(i).Idempotency.Previous.ID == "" })
}

// eachChange runs a test for the kinds of changes, from the store at one place to the store at another.
func eachChange(t *testing.T, test func(t *testing.T, from, to string)) {
	for _, places := range [][2]string{{"a", "b"}, {"a", coord.ClusterStore}, {coord.ClusterStore, "b"}} {
		t.Run(places[0]+" to "+places[1], func(t *testing.T) { test(t, places[0], places[1]) })
	}
}

func TestStorename_OnlyTheNamedStoreIsUsed(t *testing.T) {
	withStores(t, []string{"a", "a/2", "b"}, func(s *site) {
		for _, co := range s.Coordinators {
			co.Metadata.Set(cluster.Silent)
		}
		before := s.calls.Load()
		s.once("order", 0)
		if calls := s.calls.Load() - before; calls != 2 {
			s.Errorf("a request has made %d calls, want one reservation and one assignment", calls)
		}
		s.rejects(2, "order")
		s.once("order", 1)
		err := s.status(2).IdempotencyRejection
		if err == nil || !strings.Contains(err.Error(), "uses a, but this coordinator has b") {
			s.Errorf("the status says %v, want both stores", err)
		}
		s.Must(s.status(1).IdempotencyRejection)
	})
}

func TestStorename_EmptiedStoreGetsItsNameBack(t *testing.T) {
	withStores(t, []string{"a", "a/2", "b"}, func(s *site) {
		// Only a coordinator at another address has seen the name, and keeps running.
		s.Coordinators[0].Crash()
		name := coord.IdempotentRequest{Key: "name", IdempotencyKey: s.Engine().Cluster.View().Topology.Cluster}
		record, err := s.stores["a"].Reserve(s.Context(), name, coord.Fingerprint{}, coord.AttemptID{1}, time.Second)
		s.Must(errors.Join(err, s.stores["a"].Release(s.Context(), name, record.Attempt)))
		s.restart(0, "a/3")
		s.Eventually("the name is back", func() error { return s.add(0, "first") })
		s.once("first", 1)

		// All coordinators restart with the store. Only the recorded address shows that the store is the same.
		for _, co := range s.Coordinators {
			co.Crash()
		}
		s.Must(s.stores["a"].Close())
		delete(s.stores, "a")
		s.restart(2, "b")
		s.restart(1, "a/2")
		s.rejects(1, "second")
		s.restart(0, "a")
		s.once("second", 0, 1)
		s.rejects(2, "second")
	})
}

func TestStorename_SwitchKeepsRecordsForOneTTL(t *testing.T) {
	eachChange(t, func(t *testing.T, from, to string) {
		withStores(t, []string{from, from, from}, func(s *site) {
			s.restart(0, to)
			if err := s.change(0, false); !errors.Is(err, coord.ErrMigrationConflict) {
				s.Fatalf("a switch without the previous store: %v", err)
			}
			s.restart(0, to+" "+from)
			s.once("during the restarts", 0, 1)
			s.restart(1, to+" "+from)
			s.once("before", 2)
			s.Must(s.change(0, false))
			switched := time.Now()
			s.Must(s.change(1, false))
			s.once("after", 1, 0)
			s.rejects(2, "after")
			s.restart(2, to)
			s.rejects(2, "before")
			time.Sleep(cluster.IdempotencyTTL - 3*time.Second - time.Since(switched))
			s.restart(1, to+" "+from)
			s.once("before", 0, 1)
			s.once("late", 0)
			s.awaitOverlap(2)
			s.once("late", 2, 1)
		})
	})
}

func TestStorename_SwitchBack(t *testing.T) {
	eachChange(t, func(t *testing.T, from, to string) {
		withStores(t, []string{from, to + " " + from, from + " " + to, "third " + to}, func(s *site) {
			s.once("before", 0)
			s.Must(s.change(1, false))
			s.once("between", 1)
			if err := s.change(3, false); !errors.Is(err, coord.ErrMigrationConflict) {
				s.Fatalf("a switch to a third store during the overlap: %v", err)
			}
			s.Must(s.change(2, false))
			s.once("before", 1, 2)
			s.once("between", 2, 1)
			s.once("after", 1, 2)
		})
	})
}

func TestStorename_DiscardNeedsNoPreviousStore(t *testing.T) {
	eachChange(t, func(t *testing.T, from, to string) {
		withStores(t, []string{from, to}, func(s *site) {
			s.Coordinators[0].Metadata.Set(cluster.Silent)
			s.Must(s.change(1, true))
			s.once("order", 1)
			s.rejects(0, "order") // The coordinator has missed the change, and finds no seal.
			s.once("order", 1)
		})
	})
}

// A write is on its way to the old store when the store is changed, and its retry overtakes it.
func TestStorename_WriteInFlightAcrossSwitch(t *testing.T) {
	for name, test := range map[string]struct {
		places string
		want   error
	}{"with both stores": {"b a", nil}, "with the old store": {"a", coord.ErrOtherIdempotencyStore}} {
		t.Run(name, func(t *testing.T) {
			withStores(t, []string{test.places, "b a"}, func(s *site) {
				req := coord.WriteRequest{
					Tenant: cluster.Tenant, Key: "k", Value: []byte("first"), IdempotencyKey: "once",
				}
				s.Coordinators[0].Metadata.Set(cluster.Silent)
				var retry coord.WriteResult
				s.beforeAssign.Store(new(func() {
					err := s.change(1, false)
					if err == nil {
						retry, err = s.Coordinators[1].Engine().KV.Write(s.Context(), coord.Free{}, req)
					}
					if err != nil {
						s.Errorf("switch and retry: %v", err)
					}
				}))
				first, err := s.Coordinators[0].Engine().KV.Write(s.Context(), coord.Free{}, req)
				if !errors.Is(err, test.want) || (err == nil && (first.Change != retry.Change || !first.Duplicate)) {
					s.Errorf("the write returns %+v, %v; its retry returned %+v", first, err, retry)
				}
			})
		})
	}
}

func TestStorename_RetriesUnderLoadAcrossSwitch(t *testing.T) {
	eachChange(t, func(t *testing.T, from, to string) {
		both := to + " " + from
		withStores(t, []string{both, both, from}, func(s *site) {
			s.Coordinators[1].Metadata.Set(cluster.Silent)
			s.Coordinators[2].Metadata.Set(cluster.Silent)
			const requests = 60
			var clients sync.WaitGroup
			for n := range requests * len(s.Coordinators) {
				clients.Go(func() {
					id := n / len(s.Coordinators)
					through := n % len(s.Coordinators)
					time.Sleep(time.Duration(id+s.Rand.IntN(10)) * time.Millisecond)
					if err := s.add(through, fmt.Sprint(id)); err != nil && through != 2 {
						s.Errorf("request %d through coordinator %d: %v", id, through, err)
					}
				})
			}
			time.Sleep(10 * time.Millisecond)
			s.Must(s.change(0, false))
			clients.Wait()
			for id := range requests {
				s.once(fmt.Sprint(id), 0, 1)
			}
		})
	})
}
