package scripts

import (
	"errors"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// names are the names in the KEYS of a request, as stored keys.
type names struct {
	stored []string
	set    map[string]struct{} // nil while they are few
}

func (n *names) add(db int, keys []string) {
	const few = 8
	for _, key := range keys {
		if len(key) > coord.MaxKeyBytes {
			continue
		}
		if key = keyname.Stored(db, key); !n.lacks(key) {
			continue
		}
		if n.stored = append(n.stored, key); n.set == nil && len(n.stored) > few {
			n.set = map[string]struct{}{}
		}
		for n.set != nil && len(n.set) < len(n.stored) {
			n.set[n.stored[len(n.set)]] = struct{}{}
		}
	}
}

func (n *names) lacks(key string) bool {
	if n.set == nil {
		return !slices.Contains(n.stored, key)
	}
	_, found := n.set[key]
	return !found
}

// besides returns the names, or nil if a key is the only one.
func (n *names) besides(key string) []string {
	if len(n.stored) == 1 && n.stored[0] == key {
		return nil
	}
	return n.stored
}

// run is one run of all commands of a request.
type run struct {
	names   *names
	get     func(string) (coord.State, bool)
	account lua.Account
	small   bool // it has the small budget

	asked    int      // for how many keys
	missing  []string // keys that get did not have; if there are any, the run does not count
	cutShort bool     // a script or the block was
	changes  map[string]coord.Mutation
}

// maxGuessedKeys keeps keys that a script may never touch from filling its transaction.
const maxGuessedKeys = coord.MaxTransactionKeys - 2*coord.MaxUndeclaredKeys

// fetch returns a key. If that is missing, the run goes on as if it were absent, so that a loop over KEYS
// finds them all in one run. Other names may be made of values that are wrong by then, and are ignored.
func (r *run) fetch(key string) (coord.State, bool) {
	if len(r.missing) > 0 && (r.names.lacks(key) || r.asked >= maxGuessedKeys && len(r.missing) >= coord.MaxUndeclaredKeys/2) {
		return coord.State{}, false
	}
	r.asked++
	found, ok := r.get(key)
	if !ok {
		r.missing = append(r.missing, key)
	}
	return found, ok
}

// guess asks for further names in KEYS if the run has failed in a loop over them, as one that adds their
// values does at the first that seems absent. The number of keys grows fourfold with each run.
func (r *run) guess() {
	const loop = 4
	if len(r.missing) != 1 || r.asked < loop {
		return
	}
	if at := slices.Index(r.names.stored, r.missing[0]); at >= 0 {
		following := r.names.stored[at+1:]
		for _, key := range following[:max(min(len(following), 3*r.asked, maxGuessedKeys-r.asked), 0)] {
			r.get(key)
		}
	}
}

// script runs a script on keys. They get its changes unless it is cut short.
func (r *run) script(c *call, keys *coord.Draft) resp.Reply {
	h := c.newHost(keys.Now)
	h.keys = coord.NewDraft(func(key string) (coord.State, bool) { return keys.Get(key), true }, keys.Now)
	reply, err := c.script.Run(&c.input, h, &r.account)
	changes := h.keys.Changes()
	switch {
	case errors.Is(err, errUnlisted):
		r.cutShort = true
		return resp.Status(unfinished)
	case err == nil && h.listed && creates(changes, keys):
		c.outcome.Store(uint32(Failed))
		return failure(errListAndCreate)
	case err != nil:
		r.cutShort = true
		c.outcome.Store(uint32(outcomeOf(err)))
		return failure(err)
	case reply.IsError():
		c.outcome.Store(uint32(Failed))
	default:
		c.outcome.Store(uint32(Succeeded))
	}
	for key, change := range changes {
		keys.Apply(key, change)
	}
	return reply
}
