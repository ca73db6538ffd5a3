package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/patch"
)

const (
	// UserPrefix begins the keys that UniqueNames covers.
	UserPrefix = "user/"

	userKeys  = 12
	userNames = 10
)

// UniqueNames returns the index that Declare makes unique.
func UniqueNames() coord.Index {
	return coord.Index{Tenants: coord.AllTenants, Prefix: UserPrefix, Fields: []string{"name"}}
}

// Declare makes UniqueNames unique, and reports whether the check has passed.
func Declare(ctx context.Context, e *engine.Coordinator) (passed bool, _ error) {
	req := coord.UniqueRequest{Index: UniqueNames()}
	for {
		part, err := e.Unique.Enforce(ctx, req)
		if err != nil || part.Next == nil {
			return part.Passed, err
		}
		req.After = part.Next
	}
}

// UniqueValues has rivals that take, change, swap, patch, delete and let expire ten names under a unique index, through
// random coordinators and with retries. After each contest, a transaction reads all keys, of which no two may share a
// name. In the end, exactly the free names can be taken.
//
// The workload needs a cluster without faults to start, and should come first, because its declaration takes a while.
// Before an upgrade, the declaration runs later, among the faults.
func UniqueValues() Workload {
	return func(c *Cluster) func() {
		w := &uniqueWorkload{
			cluster: c, rand: rand.New(&lockedSource{source: rand.NewPCG(c.config.Seed, 21)}),
			keys: numbered(UserPrefix, userKeys), seen: map[string]bool{}, unapplied: map[string]attempt{},
		}
		if c.config.BeforeUpgrade {
			c.Client(time.Second, w.tryToDeclare)
		} else {
			c.Eventually("the names are unique", func() error { return w.declare(c.ctx, c.Engine()) })
		}
		c.Client(600*time.Millisecond, w.contest)
		return w.check
	}
}

// uniqueWorkload is the state of UniqueValues.
type uniqueWorkload struct {
	cluster  *Cluster
	rand     *rand.Rand
	keys     []string
	declared atomic.Bool

	mu        sync.Mutex
	latest    int64              // latest is the highest time that a coordinator's clock has shown.
	users     []user             // users is the result of the last audit.
	seen      map[string]bool    // seen has the writes that an audit has found.
	unapplied map[string]attempt // unapplied has the writes whose clients were told that they have no effect.
}

// user is a key under the unique index. Names begin at 1.
type user struct {
	Name  int    `json:"name,omitempty"`
	Write string `json:"write"`

	key     string
	expires int64
}

func userIn(key string, state coord.State) (user, error) {
	u := user{key: key, expires: state.Expires}
	if !state.Exists {
		return u, nil
	}
	err := json.Unmarshal(state.Value, &u)
	return u, err
}

func (u user) mutation() coord.Mutation {
	value, _ := json.Marshal(u) // It has only a number and a string.
	return coord.Mutation{Kind: coord.MutationSet, Value: value, Expires: u.expires}
}

func (w *uniqueWorkload) declare(ctx context.Context, e *engine.Coordinator) error {
	passed, err := Declare(ctx, e)
	if err == nil && !passed {
		w.cluster.Errorf("the declaration has found duplicates, although no key was written")
	}
	w.declared.Store(err == nil)
	return err
}

func (w *uniqueWorkload) tryToDeclare() {
	if w.declared.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(w.cluster.ctx, time.Minute)
	defer cancel()
	_ = pick(w.rand, w.cluster.Coordinators).Call(ctx, w.declare) // The client tries again.
}

// contest lets some rivals want the same name at nearly the same time, and then looks at the result.
func (w *uniqueWorkload) contest() {
	defer w.send(false, w.audit)
	if !w.declared.Load() {
		return
	}

	name := 1 + w.rand.IntN(userNames)
	holder := w.lastHolder(name)
	var rivals sync.WaitGroup
	for i := range 2 + w.rand.IntN(2) {
		key := pick(w.rand, w.keys)
		if i == 0 && holder != "" {
			key = holder // The name may become free while the others want it.
		}
		rivals.Go(func() {
			time.Sleep(upTo(w.rand, time.Millisecond<<w.rand.IntN(7)))
			w.change(key, name)
		})
	}
	rivals.Wait()
}

// lastHolder returns the key that had a name at the last audit, or "".
func (w *uniqueWorkload) lastHolder(name int) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if at := slices.IndexFunc(w.users, func(u user) bool { return u.Name == name }); at >= 0 {
		return w.users[at].key
	}
	return ""
}

// change sends a random write, mostly with retries.
func (w *uniqueWorkload) change(key string, name int) {
	id := w.cluster.uniqueID()
	once := id
	if w.rand.IntN(4) == 0 {
		once = ""
	}
	write := w.randomWrite(user{Name: name, Write: id, key: key}, once)

	applied := false
	a := w.send(once != "", func(ctx context.Context, e *engine.Coordinator) error {
		err := write(ctx, e)
		applied = applied || err == nil
		if !errors.Is(err, coord.ErrNotUnique) {
			return err
		}
		if applied {
			w.cluster.Errorf("the write %s has succeeded, and its retry is refused: %v", id, err)
		}
		return errors.Join(err, errFinal)
	})

	if a.outcome == notApplied {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.unapplied[id] = a
	}
}

// randomWrite returns a request that changes the key of next. once is its idempotency key, or empty.
func (w *uniqueWorkload) randomWrite(next user, once string) sender {
	put := coord.WriteRequest{Tenant: Tenant, Key: next.key, Value: next.mutation().Value, IdempotencyKey: once}
	life := time.Millisecond + upTo(w.rand, 2*time.Second)
	switch w.rand.IntN(10) {
	case 0, 1:
		put.Value = nil
		put.Delete = true
	case 2, 3:
		put.TTL = life
	case 4:
		return transacting(next.key, once, swapNames(next.key, pick(w.rand, w.keys), next.Write))
	case 5:
		return transacting(next.key, once, patchName(next))
	case 6:
		return transacting(next.key, once, changeLife(next.key, life))
	}
	return writing(put)
}

func writing(req coord.WriteRequest) sender {
	return func(ctx context.Context, e *engine.Coordinator) error { return WriteAsClient(ctx, e, req) }
}

// userChange changes keys in a transaction.
type userChange func(keys *coord.Draft, now time.Time) error

// transacting returns a transaction that declares one key.
func transacting(key, once string, change userChange) sender {
	req := coord.TransactionRequest{
		Tenant: Tenant, Writes: []string{key}, IdempotencyKey: once,
		Run: func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
			keys := coord.NewDraft(view, nil)
			err := change(keys, view.Now)
			return keys.Changes(), nil, err
		},
		Encode: func(any) []byte { return []byte{} },
		Decode: func([]byte) (any, error) { return nil, nil },
	}
	return func(ctx context.Context, e *engine.Coordinator) error {
		_, err := e.Transactions.Transact(ctx, coord.Free{}, req)
		return err
	}
}

func swapNames(a, b, write string) userChange {
	return func(keys *coord.Draft, _ time.Time) error {
		first, errFirst := userIn(a, keys.Get(a))
		second, errSecond := userIn(b, keys.Get(b))
		keys.Apply(a, user{Name: second.Name, Write: write}.mutation())
		keys.Apply(b, user{Name: first.Name, Write: write}.mutation())
		return errors.Join(errFirst, errSecond)
	}
}

func patchName(next user) userChange {
	return func(keys *coord.Draft, now time.Time) error {
		text := fmt.Sprintf(`{"set": %s}`, next.mutation().Value)
		step, err := entry.PatchStep(next.key, text, coord.NewestTermFormat, nil)
		if err != nil {
			return err
		}
		change, response := step(keys.Get(next.key), now)
		if _, applied := response.(patch.Sums); applied {
			keys.Apply(next.key, change)
		}
		return nil
	}
}

// changeLife lets a key expire, or makes one permanent that would.
func changeLife(key string, life time.Duration) userChange {
	return func(keys *coord.Draft, now time.Time) error {
		found := keys.Get(key)
		change := coord.Mutation{Kind: coord.MutationSet, Value: found.Value}
		if found.Expires == 0 {
			change.Expires = now.Add(life).UnixNano()
		}
		if found.Exists {
			keys.Apply(key, change)
		}
		return nil
	}
}

// send sends a request to a random coordinator, and notes its clock.
func (w *uniqueWorkload) send(idempotent bool, request sender) attempt {
	c := w.cluster
	timed := func(ctx context.Context, e *engine.Coordinator) error {
		w.noteClock(e)
		defer w.noteClock(e)
		return request(ctx, e)
	}
	return c.sendFrom(w.rand.IntN(len(c.Coordinators)), transactionTimeout, idempotent, timed)
}

func (w *uniqueWorkload) noteClock(e *engine.Coordinator) {
	now := e.Cluster.Clock.Wall().UnixNano()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.latest = max(w.latest, now)
}

// audit reads all keys at one moment, and fails the run if two share a name.
func (w *uniqueWorkload) audit(ctx context.Context, e *engine.Coordinator) error {
	read := func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
		var users []user
		for _, key := range w.keys {
			state, _ := view.Get(key) // The key is declared.
			u, err := userIn(key, state)
			if err != nil {
				return nil, nil, err
			}
			users = append(users, u)
		}
		return nil, users, nil
	}
	result, err := e.Transactions.Transact(ctx, coord.Free{},
		coord.TransactionRequest{Tenant: Tenant, Reads: w.keys, Run: read})
	if err != nil {
		return err
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.users = result.Response.([]user)
	holders := map[int]user{}
	for _, u := range w.users {
		w.seen[u.Write] = true
		if u.Name == 0 || (u.expires != 0 && u.expires <= w.latest) {
			continue // A coordinator whose clock was ahead may have given the name to another key.
		}
		if other, shared := holders[u.Name]; shared {
			w.cluster.Errorf("two keys share a name: %+v and %+v", other, u)
		}
		holders[u.Name] = u
	}
	return nil
}

func (w *uniqueWorkload) check() {
	c := w.cluster
	c.Eventually("the names are unique", func() error { return w.declare(c.ctx, c.Engine()) })
	c.Eventually("no name is about to expire", func() error {
		if err := w.audit(c.ctx, c.Engine()); err != nil {
			return err
		}
		if slices.ContainsFunc(w.users, func(u user) bool { return u.expires != 0 }) {
			return fmt.Errorf("the keys are %+v", w.users)
		}
		return nil
	})
	for id, a := range w.unapplied {
		if w.seen[id] {
			c.Errorf("the write %s has taken effect: %v", id, a)
		}
	}
	for name := 1; name <= userNames; name++ {
		w.checkTaking(name)
	}
}

// checkTaking expects that a new key gets a name exactly if no key has it.
func (w *uniqueWorkload) checkTaking(name int) {
	c := w.cluster
	key := fmt.Sprint(UserPrefix, "late", name)
	take := writing(coord.WriteRequest{Tenant: Tenant, Key: key, Value: user{Name: name}.mutation().Value})
	refused := false
	c.Eventually("a taking at rest gets a response", func() error {
		err := take(c.ctx, c.Engine())
		refused = errors.Is(err, coord.ErrNotUnique)
		if refused {
			return nil
		}
		return err
	})
	if refused != (w.lastHolder(name) != "") {
		c.Errorf("at rest, the name %d is refused: %t, but the keys are %+v", name, refused, w.users)
	}
}
