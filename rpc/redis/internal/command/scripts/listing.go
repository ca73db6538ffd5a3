package scripts

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/rpc/limit"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
	"github.com/pairdb/coordinator/rpc/redis/internal/script"
	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// These bounds apply to all KEYS and SCAN commands of a script together.
const (
	maxListings    = 32
	maxListedBytes = 64 << 20
	maxListingTime = 2 * time.Minute
)

// scanMatches is how many matching keys a SCAN inside a script collects, if there are enough. The number is large
// because each SCAN restarts the script, but small enough for the keys to fit into the script's transaction.
const scanMatches = coord.MaxTransactionKeys / 10

var (
	// errUnlisted stops a script at a KEYS or SCAN command whose result has not been fetched yet.
	errUnlisted = errors.New("the script has reached a listing")
	// errListAndCreate rejects a script that calls KEYS or SCAN and creates a key. Listing is not atomic, so two
	// concurrent scripts that count keys and then add one would miss each other's key.
	errListAndCreate = errors.New(
		"a script that calls KEYS or SCAN cannot create keys, because listings are not atomic")
)

// listings are the replies to the KEYS and SCAN commands of a script. A transaction cannot list keys, so the script
// stops without effect at such a command if the reply has not been fetched. The connection then fetches the reply,
// and runs the script again in another transaction.
type listings struct {
	space    command.Keyspace
	deadline time.Time // deadline applies to all KEYS and SCAN commands of the script together.
	fetched  []listing
	wanted   listing // wanted is the KEYS or SCAN command whose result must be fetched before the script runs again.
	err      error   // err is the error of the last KEYS or SCAN command, and ends the script.
}

type listing struct {
	db     int
	args   [][]byte
	keys   []resp.Reply
	cursor string // cursor leads to the next page of SCAN, and is empty for KEYS.
}

// list replies to a script's KEYS or SCAN command. The reply omits the keys that the script has deleted.
func (h *host) list(meter script.Meter, args [][]byte) (resp.Reply, error) {
	l := h.listings
	wanted := listing{db: h.db, args: args}
	if l == nil {
		return resp.Refusal(resp.Unsupported, notAllowed+" within MULTI"), nil
	}
	at := slices.IndexFunc(l.fetched, func(f listing) bool {
		return f.db == wanted.db && slices.EqualFunc(f.args, args, bytes.Equal)
	})
	switch {
	case l.err != nil:
		return resp.Reply{}, l.err
	case at < 0:
		l.wanted = wanted
		return resp.Reply{}, errUnlisted
	}
	found := &l.fetched[at]
	changes := h.keys.Changes()
	meter.Spend(keySteps * (len(found.keys) + len(changes)))
	h.listed = true
	keys := resp.Array(slices.DeleteFunc(slices.Clone(found.keys), func(key resp.Reply) bool {
		return changes[keyname.Stored(h.db, key.Text())].Kind == coord.MutationDelete
	})...)
	if found.cursor == "" {
		return keys, nil
	}
	return resp.Array(resp.String(found.cursor), keys), nil
}

// creates reports whether changes add a key.
func creates(changes map[string]coord.Mutation, before func(string) (coord.State, bool)) bool {
	for key, change := range changes {
		if found, _ := before(key); change.Kind == coord.MutationSet && !found.Exists {
			return true
		}
	}
	return false
}

// fetchListing runs the KEYS or SCAN command at which the script has stopped. The listed keys are then treated as if
// the client had passed them in the script's KEYS array.
func (r *Request) fetchListing() error {
	c := r.calls[0]
	l := c.listings
	next := c.listings.wanted
	switch len(l.fetched) {
	case 0:
		l.deadline = time.Now().Add(maxListingTime)
	case maxListings:
		return &lua.BoundError{Limit: maxListings, Unit: "calls of KEYS and SCAN"}
	}
	if err := next.fetch(c, l.deadline); err != nil {
		return err
	}
	bytes := new(resp.Array(next.keys...)).Size()
	for _, argument := range next.args {
		bytes += len(argument)
	}
	switch {
	case r.listed+bytes > maxListedBytes:
		return &lua.BoundError{Limit: maxListedBytes, Unit: "bytes of listed keys"}
	case r.listed+bytes > limit.Large && !r.memory.HasRoom(bytes):
		return limit.ErrNoMemory
	}
	r.memory.Hold(bytes)
	l.fetched = append(l.fetched, next)
	r.listed = r.listed + bytes
	for _, key := range next.keys[:min(len(next.keys), coord.MaxTransactionKeys)] {
		r.names.add(next.db, []string{key.Text()})
	}
	return nil
}

// fetch runs the listing's KEYS or SCAN command, whose arguments have already been validated.
func (l *listing) fetch(c *call, deadline time.Time) error {
	h := c.newHost(time.Now())
	scans := strings.EqualFold(string(l.args[0]), "scan")
	h.db = l.db
	args := slices.Clone(l.args)
	if scans {
		args = append(args, []byte("COUNT"), fmt.Append(nil, scanMatches))
	}
	for time.Now().Before(deadline) {
		reply := c.commands.Lookup(args[0]).Parse(h, args).Serial(c.listings.space)
		if reply.IsError() {
			return errors.New(strings.TrimPrefix(reply.Text(), "ERR "))
		}
		c.listings.space.AwaitRate()
		if !scans {
			l.keys = reply.Elements()
			return nil
		}
		l.cursor = reply.Elements()[0].Text()
		l.keys = append(l.keys, reply.Elements()[1].Elements()...)
		if l.cursor == "0" || len(l.keys) >= scanMatches {
			return nil
		}
		args[1] = []byte(l.cursor)
	}
	return &lua.BoundError{Limit: int(maxListingTime.Seconds()), Unit: "seconds for listing keys"}
}
