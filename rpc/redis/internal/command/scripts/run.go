package scripts

import (
	"errors"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// names is the set of names in the KEYS arrays of a request's scripts, encoded like keys (see package keyname).
type names struct {
	stored []string
	set    map[string]struct{} // set holds the same names for fast lookup, and is nil while there are few names.
}

func (n *names) add(db int, keys []string) {
	const few = 8
	for _, key := range keys {
		if len(key) > coord.MaxKeyBytes {
			continue
		}
		key = keyname.Stored(db, key)
		if !n.lacks(key) {
			continue
		}
		n.stored = append(n.stored, key)
		if n.set == nil && len(n.stored) > few {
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

// run is one attempt to execute a script or a whole MULTI block.
type run struct {
	names   *names
	get     func(string) (coord.State, bool)
	account lua.Account
	small   bool // small is set if this run of the script is limited by cheapBudget or smallBudget.

	asked int // asked counts the keys that this run of the script or MULTI block has tried to read.
	// missing lists keys that the script needed before they were fetched. If any, the script runs again.
	missing  []string
	cutShort bool // cutShort is set if a script or the MULTI block did not run to the end.
	changes  map[string]coord.Mutation
}

// maxGuessedKeys limits speculative reads, so that keys which a script may never touch do not fill the transaction.
const maxGuessedKeys = coord.MaxTransactionKeys - 2*coord.MaxUndeclaredKeys

// fetch returns a key's state. If the key has not been read from the replicas yet, the attempt is void, but goes on as
// if the key were absent, so that one attempt discovers all keys of a loop over the script's KEYS array. Later keys
// outside that array may stem from wrong values, and are ignored.
func (r *run) fetch(key string) (coord.State, bool) {
	if len(r.missing) > 0 &&
		(r.names.lacks(key) || (r.asked >= maxGuessedKeys && len(r.missing) >= coord.MaxUndeclaredKeys/2)) {
		return coord.State{}, false
	}
	r.asked++
	found, ok := r.get(key)
	if !ok {
		r.missing = append(r.missing, key)
	}
	return found, ok
}

// guess prefetches further names in the script's KEYS array if the script seems to have failed in a loop over the
// array. For example, a loop that adds up values fails at the first key that is not fetched yet, and so seems absent.
// The number of keys grows fourfold with each attempt.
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

// script runs the script c on the working copy of the keys. If c is aborted, its whole MULTI block has no effect.
func (r *run) script(c *call, keys *command.Draft) resp.Reply {
	h := c.newHost(keys.Now)
	h.keys = keys
	reply, err := c.script.Run(&c.input, h, &r.account)
	keys.Meter = nil
	outcome := Succeeded
	switch {
	case errors.Is(err, errUnlisted):
		keys.Discard()
		r.cutShort = true
		return resp.Status(unfinished)
	case err == nil && h.listed && len(r.missing) == 0 && creates(keys.Changes(), r.get):
		outcome = Failed
		reply = failure(errListAndCreate)
	case err != nil:
		r.cutShort = true
		outcome = outcomeOf(err)
		reply = failure(err)
	case reply.IsError():
		outcome = Failed
	}
	c.outcome.Store(uint32(outcome))
	return reply
}
