package engine_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// watcher collects what a watch sends.
type watcher struct {
	t       testing.TB
	updates chan coord.WatchUpdate
	ended   chan error
	stop    context.CancelFunc
	token   []byte
	values  map[string]string
	resyncs int
	late    <-chan time.Time // heartbeats must not let a test wait forever
}

func watch(t testing.TB, e *engine.Coordinator, req coord.WatchRequest) *watcher {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	w := &watcher{
		t: t, updates: make(chan coord.WatchUpdate), ended: make(chan error, 1), stop: stop,
		values: map[string]string{}, late: time.After(20 * time.Second),
	}
	req.Tenant = cluster.Tenant
	go func() {
		w.ended <- e.Watches.Watch(ctx, coord.Free{}, req, func(u coord.WatchUpdate) error {
			select {
			case w.updates <- u:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	}()
	return w
}

// next receives an update.
func (w *watcher) next() coord.WatchUpdate {
	w.t.Helper()
	select {
	case u := <-w.updates:
		if u.Resync {
			w.resyncs++
		} else {
			w.token = u.Token
		}
		for i := range u.Keys {
			k := &u.Keys[i]
			if k.Version.Live(time.Now()) {
				w.values[k.Key] = string(k.Version.Value)
			} else {
				delete(w.values, k.Key)
			}
		}
		return u
	case err := <-w.ended:
		w.t.Fatalf("the watch has ended: %v", err)
	case <-w.late:
		w.t.Fatalf("the client still knows %.200s, after %d messages of a resync", fmt.Sprint(w.values), w.resyncs)
	}
	panic("unreachable")
}

// sees waits until the client knows these values and no others.
func (w *watcher) sees(want map[string]string) {
	w.t.Helper()
	for fmt.Sprint(w.values) != fmt.Sprint(want) {
		w.next()
	}
}

// end ends the watch as a client that goes away.
func (w *watcher) end() {
	w.stop()
	<-w.ended
}

func TestWatch_SendsChanges(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		first := start(c, nil)
		second := start(c, nil)
		put(t, first, "a", "1", coord.Quorum)
		put(t, first, "b", "1", coord.Quorum)
		w := watch(t, first, coord.WatchRequest{})
		w.sees(map[string]string{"a": "1", "b": "1"})
		for w.token == nil { // the existing keys are complete
			w.next()
		}
		put(t, second, "a", "2", coord.Quorum)
		remove(t, second, "b", coord.Quorum)
		w.sees(map[string]string{"a": "2"})
		w.end()

		// It continues at another coordinator.
		put(t, first, "c", "3", coord.Quorum)
		next := watch(t, second, coord.WatchRequest{Token: w.token})
		next.values = w.values
		next.sees(map[string]string{"a": "2", "c": "3"})
		if next.resyncs > 0 {
			t.Error("all keys were sent again")
		}
		next.end()

		later := watch(t, first, coord.WatchRequest{FromNow: true, Prefix: "d"})
		if u := later.next(); len(u.Keys) != 0 || u.Token == nil || u.Resync {
			t.Errorf("first update %+v", u)
		}
		put(t, second, "c", "4", coord.Quorum)
		put(t, second, "d", "4", coord.Quorum)
		later.sees(map[string]string{"d": "4"})
		later.end()

		err := first.Watches.Watch(t.Context(), coord.Free{},
			coord.WatchRequest{Tenant: cluster.Tenant, Token: []byte("?")}, nil)
		if !errors.Is(err, coord.ErrInvalidRequest) {
			t.Errorf("with a malformed token: %v", err)
		}
		err = first.Watches.Watch(t.Context(), coord.Free{}, coord.WatchRequest{Tenant: "unknown"}, nil)
		if !errors.Is(err, coord.ErrTenantNotFound) {
			t.Errorf("of an unknown tenant: %v", err)
		}
	})
}

// changeLog is a replica whose change log can be truncated.
type changeLog struct {
	coord.Replica
	silent atomic.Bool   // calls of Changes fail
	first  atomic.Uint64 // the lowest position that is left
}

func (l *changeLog) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if req, ok := req.(coord.ChangesRequest); ok {
		page, err := coord.Ask(ctx, l.Replica, h, req)
		switch {
		case l.silent.Load():
			return nil, coord.ErrReplicaUnavailable
		case req.After != 0 && req.After < l.first.Load():
			return nil, coord.ErrChangesForgotten
		}
		return page, err
	}
	return l.Replica.Ask(ctx, h, req)
}

type changeLogs []*changeLog

func interceptChangeLogs(c *cluster.Cluster) (logs changeLogs) {
	for _, n := range c.Nodes() {
		l := &changeLog{Replica: n.Store()}
		n.Intercept(l)
		logs = append(logs, l)
	}
	return logs
}

// writeAndTruncate changes a key so that no watch learns of it from the change logs.
func (logs changeLogs) writeAndTruncate(t testing.TB, e *engine.Coordinator, key, value string) {
	t.Helper()
	for _, l := range logs {
		l.silent.Store(true)
	}
	put(t, e, key, value, coord.All)
	for _, l := range logs {
		poll := coord.ChangesRequest{Keyspace: cluster.Tenant, Limit: 1}
		page, err := coord.Ask(t.Context(), l.Replica, coord.Header{}, poll)
		if err != nil {
			t.Fatal(err)
		}
		l.first.Store(page.Next)
		l.silent.Store(false)
	}
}

// A watch that has missed changes sends all keys again.
func TestWatch_ResyncsAfterLogTruncation(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		logs := interceptChangeLogs(c)
		e := start(c, nil)
		put(t, e, "a", "1", coord.Quorum)
		put(t, e, "b", "1", coord.Quorum)
		w := watch(t, e, coord.WatchRequest{})
		w.sees(map[string]string{"a": "1", "b": "1"})
		for w.token == nil {
			w.next()
		}
		resyncs := w.resyncs
		logs.writeAndTruncate(t, e, "a", "2")
		w.sees(map[string]string{"a": "2", "b": "1"})
		if w.resyncs == resyncs {
			t.Error("the keys were not sent again")
		}
		w.end()
	})
}

// While an existing key cannot be told from one that was deleted meanwhile, nothing may be forgotten.
func TestWatch_FailsIfLogIsTruncatedDuringListing(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		logs := interceptChangeLogs(c)
		e := start(c, nil)
		for i := range 3 * 1000 {
			put(t, e, fmt.Sprint("k", i), "1", coord.Quorum)
		}
		w := watch(t, e, coord.WatchRequest{})
		for len(w.values) == 0 {
			if u := w.next(); !u.Resync {
				t.Fatal("all keys came at once")
			}
		}
		logs.writeAndTruncate(t, e, "k1", "2")
		time.Sleep(5 * time.Second) // the listing waits for its client, while the logs are polled again
		for {
			select {
			case <-w.updates:
				continue
			case err := <-w.ended:
				if !errors.Is(err, coord.ErrReplicaUnavailable) {
					t.Errorf("the watch ends with %v", err)
				}
			case <-w.late:
				t.Error("the watch continues")
			}
			return
		}
	})
}

// With one of three nodes down nothing is missed. Then it comes back, and its own log is read, too.
func TestWatch_WatchWithoutANode(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		c.Node("n2").SetReach(cluster.Rejected)
		w := watch(t, e, coord.WatchRequest{FromNow: true})
		w.next()
		put(t, e, "a", "1", coord.Quorum)
		w.sees(map[string]string{"a": "1"})
		c.Node("n2").SetReach(cluster.Up)
		c.Node("n3").SetReach(cluster.Rejected)
		for i := range 20 {
			put(t, e, fmt.Sprint(i), "2", coord.Quorum)
		}
		for len(w.values) < 21 {
			w.next()
		}
		w.end()
	})
}

// Watches share reads of changed keys. A read that one of them has made must not settle a later
// change for the others.
func TestWatch_WatchesShareReads(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		e := start(c, nil)
		watchers := make([]*watcher, 3)
		for i := range watchers {
			watchers[i] = watch(t, e, coord.WatchRequest{FromNow: true})
			watchers[i].next()
		}
		for i := range 300 {
			put(t, e, "a", fmt.Sprint(i), coord.All)
			for _, w := range watchers {
				w.sees(map[string]string{"a": fmt.Sprint(i)})
			}
		}
		for _, w := range watchers {
			w.end()
		}
	})
}

func TestWatch_WatchesShareTheEncodingOfACollection(t *testing.T) {
	run(t, func(t *testing.T) {
		e := start(newCluster(t, 3), nil)
		watchers := quietWatches(t, e, "", "a")
		for _, value := range []string{"1", "2"} {
			_, err := e.Writes.Update(t.Context(), coord.Free{}, coord.UpdateRequest{
				Tenant: cluster.Tenant,
				Key:    "a",
				Level:  coord.All,
				Update: func(coord.State, time.Time) (coord.Mutation, any) {
					return coord.Mutation{Kind: coord.MutationSet, Type: coord.TypeList, Value: []byte(value)}, nil
				},
			})
			if err != nil {
				t.Fatal(err)
			}
			for i, w := range watchers {
				u := w.next()
				for w.values["a"] != value {
					u = w.next()
				}
				got := u.Encodings["a"].Get(func() []byte { return fmt.Append(nil, value, " by ", i) })
				if string(got) != value+" by 0" {
					t.Errorf("watch %d has the encoding %q of the value %s", i, got, value)
				}
			}
		}
	})
}

// requestCounter counts the requests of watches that have fallen behind the coordinator's copy of a change log.
type requestCounter struct {
	coord.Replica
	behind *atomic.Int64
}

func (r requestCounter) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if req, ok := req.(coord.ChangesRequest); ok && req.After != 0 && req.Wait == 0 {
		r.behind.Add(1)
	}
	return r.Replica.Ask(ctx, h, req)
}

// quietWatches opens a watch for each prefix, and waits until all have nothing to do.
func quietWatches(t *testing.T, e *engine.Coordinator, prefixes ...string) (watchers []*watcher) {
	for _, prefix := range prefixes {
		w := watch(t, e, coord.WatchRequest{FromNow: true, Prefix: prefix})
		t.Cleanup(w.end)
		w.next()
		watchers = append(watchers, w)
	}
	time.Sleep(time.Second)
	return watchers
}

// A watch sleeps while other keys change, and then passes more changes than the coordinator keeps, without the nodes.
func TestWatch_PassesOtherKeys(t *testing.T) {
	run(t, func(t *testing.T) {
		c := newCluster(t, 3)
		var behind atomic.Int64
		for _, n := range c.Nodes() {
			n.Intercept(requestCounter{n.Store(), &behind})
		}
		e := start(c, nil)
		w := quietWatches(t, e, "own")[0]
		// The watch sleeps through the last replica's report.
		c.Node("n3").StallDisk()
		put(t, e, "own", "1", coord.Quorum)
		w.sees(map[string]string{"own": "1"})
		c.Node("n3").ResumeDisk()
		time.Sleep(time.Second)
		steps := e.Watches.Stats().Steps
		token := w.token
		behind.Store(0)
		c.Fill("other", 4500, "v")
		steps = e.Watches.Stats().Steps - steps
		if steps != 0 {
			t.Errorf("the watch took %d steps for other keys", steps)
		}
		if u := w.next(); len(u.Keys) != 0 || len(u.Token) < len(token) || bytes.Equal(u.Token, token) {
			t.Errorf("the heartbeat is %+v, after the token %v", u, token)
		}
		put(t, e, "own", "2", coord.Quorum)
		w.sees(map[string]string{"own": "2"})
		if behind.Load() != 0 || w.resyncs != 0 {
			t.Errorf("the watch sent %d requests to nodes, and %d messages of a resync", behind.Load(), w.resyncs)
		}
	})
}

func TestWatch_ChangeWakesEachOfItsWatchesOnce(t *testing.T) {
	run(t, func(t *testing.T) {
		const changes = 50
		e := start(newCluster(t, 3), nil)
		quietWatches(t, e, "b", "abc")
		watchers := quietWatches(t, e, "", "a", "ab", "ab", "ab")
		steps := e.Watches.Stats().Steps
		for i := range changes {
			put(t, e, "ab", fmt.Sprint(i), coord.Quorum)
			for _, w := range watchers {
				w.sees(map[string]string{"ab": fmt.Sprint(i)})
			}
			time.Sleep(20 * time.Millisecond) // All replicas report the change.
		}
		steps = e.Watches.Stats().Steps - steps
		if steps > uint64(changes*len(watchers)*11/10) {
			t.Errorf("%d watches took %d steps for %d changes", len(watchers), steps, changes)
		}
	})
}

func TestWatch_SuccessiveWatchesBeginAtOnce(t *testing.T) {
	run(t, func(t *testing.T) {
		e := start(newCluster(t, 3), nil)
		put(t, e, "k", "v", coord.All)
		for i := range 12 {
			began := time.Now()
			w := watch(t, e, coord.WatchRequest{})
			defer w.end()
			w.sees(map[string]string{"k": "v"})
			if took := time.Since(began); took > 10*time.Millisecond {
				t.Errorf("watch %d begins after %v of virtual time", i, took)
			}
		}
	})
}
