package command

import (
	"math/rand/v2"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// Keyspace lists and deletes a tenant's keys. Listed keys are encoded as they are stored (see package keyname), and
// ClientKey decodes them. prefix is not encoded: a listing includes every key that begins with prefix as
// the Redis client wrote the key, and may include more. The result failed is an error reply, or nil.
type Keyspace interface {
	// Page returns about limit keys of a database, and the cursor of the next page.
	// Cursor 0 is both the start and the end.
	// A page that continues an iteration waits for the tenant's rate, instead of being rejected.
	Page(
		db int, prefix string, cursor uint64, limit int, continues bool,
	) (page coord.KeysPage, next uint64, failed *resp.Reply)
	// Walk passes each key of a database to visit, which returns how many bytes it has kept for the reply.
	// Walk fails after a timeout, or if these bytes exceed a limit.
	Walk(db int, prefix string, visit func(key string) (kept int, more bool)) (failed *resp.Reply)
	// AwaitRate waits until the tenant's rate has paid for the names that were listed so far. A command that goes on
	// after Page or Walk must call AwaitRate, or its own listing could have it rejected in every retry.
	AwaitRate()
	// Compute calls work, which is costly, once the tenant gets its share of the CPU (see coord.Compute).
	Compute(work func()) (failed *resp.Reply)
	// Flush deletes the keys of a database, or of coord.AllDatabases.
	Flush(db int) resp.Reply
}

func keyspaceCommands() []Command {
	const (
		last     = "In a `MULTI` block it runs after the other commands, so no "
		listing  = "It is no snapshot. " + last + "write may follow it."
		walking  = listing + " It reads all keys, and fails after 2 minutes."
		scripted = " A script that calls it cannot create keys or be part of a block."
		flushing = "It deletes the tenant's keys one by one, also with `ASYNC`, and fails after 2 minutes; " +
			"repeat it then. " + last + "command on keys may follow it."
	)
	return []Command{
		New("scan", -2, ReadOnly, parseScan).
			Except(listing + " Order and cursors differ, and `COUNT` is at most 1,000." + scripted),
		New("keys", 2, ReadOnly, parseKeys).
			Except(walking + " A pattern that begins with plain text reads only the keys with that prefix. " +
				"The order differs. The reply may take 64 MiB, which is about 500,000 keys." + scripted),
		New("dbsize", 1, ReadOnly|NotInScripts, parseDBSize).Except(walking),
		New("randomkey", 1, ReadOnly|NotInScripts, parseRandomKey).Except(listing),
		New("flushdb", -1, Write|NotInScripts, parseFlush).Except(flushing),
		New("flushall", -1, Write|NotInScripts, parseFlush).Except(flushing),
	}
}

// SCAN examines scanPage keys by default, and at most maxScanPage keys.
const (
	scanPage    = 10
	maxScanPage = 1000
)

// CursorBits is the number of bits in a cursor of SCAN.
const CursorBits = 53

func parseScan(env Env, args [][]byte) Task {
	cursor, err := strconv.ParseUint(string(args[1]), 10, CursorBits)
	if err != nil {
		return BadArguments("ERR invalid cursor")
	}
	db := env.Database()
	pattern := []byte("*")
	count := int64(scanPage)
	hasType := func(coord.ValueType) bool { return true }
	for i := 2; i < len(args); i += 2 {
		if i+1 == len(args) {
			return BadArguments(SyntaxError)
		}
		switch argument := args[i+1]; strings.ToUpper(string(args[i])) {
		case "MATCH":
			pattern = argument
		case "COUNT":
			var valid bool
			count, valid = entry.ParseNumber(argument)
			if !valid {
				return BadArguments(NotIntegerError)
			}
			if count < 1 {
				return BadArguments(SyntaxError)
			}
		case "TYPE":
			name := strings.ToLower(string(argument))
			hasType = func(t coord.ValueType) bool { return t.String() == name }
		default:
			return BadArguments(SyntaxError)
		}
	}
	match, prefix, possible := CompileGlob(pattern)
	if !possible {
		return Replied(resp.Array(resp.String("0"), resp.Array()))
	}
	return Task{Serial: func(space Keyspace) resp.Reply {
		// Ask for one extra key, because the last key of a page is also the first key of the next page.
		page, next, failed := space.Page(db, string(prefix), cursor, int(min(count, maxScanPage-1))+1, cursor != 0)
		if failed != nil {
			return *failed
		}
		var found []resp.Reply
		if failed := space.Compute(func() {
			for i, stored := range page.Keys {
				if key := ClientKey(stored); hasType(page.Types[i]) && match.Matches(key) {
					found = append(found, resp.String(key))
				}
			}
		}); failed != nil {
			return *failed
		}
		return resp.Array(resp.String(strconv.FormatUint(next, 10)), resp.Array(found...))
	}}
}

func parseKeys(env Env, args [][]byte) Task {
	db := env.Database()
	match, prefix, possible := CompileGlob(args[1])
	if !possible {
		return Replied(resp.Array())
	}
	return Task{Serial: func(space Keyspace) resp.Reply {
		var found []resp.Reply
		if failed := space.Walk(db, string(prefix), func(stored string) (kept int, more bool) {
			if key := ClientKey(stored); match.Matches(key) {
				found = append(found, resp.String(key))
				kept = new(resp.Array(found[len(found)-1:]...)).Size()
			}
			return kept, true
		}); failed != nil {
			return *failed
		}
		return resp.Array(found...)
	}}
}

func parseDBSize(env Env, _ [][]byte) Task {
	db := env.Database()
	return Task{Serial: func(space Keyspace) resp.Reply {
		total := int64(0)
		if failed := space.Walk(db, "", func(string) (int, bool) { total++; return 0, true }); failed != nil {
			return *failed
		}
		return resp.Integer(total)
	}}
}

// parseRandomKey is the parser of RANDOMKEY, which picks a key after a random cursor, or else the first key.
func parseRandomKey(env Env, _ [][]byte) Task {
	db := env.Database()
	return Task{Serial: func(space Keyspace) (reply resp.Reply) {
		take := func(stored string) (int, bool) { reply = resp.String(ClientKey(stored)); return 0, false }
		page, failed := randomPage(space, db)
		if len(page.Keys) > 0 {
			take(page.Keys[rand.IntN(len(page.Keys))])
		} else if failed == nil {
			space.AwaitRate()
			failed = space.Walk(db, "", take)
		}
		if failed != nil {
			return *failed
		}
		return reply
	}}
}

// randomPage returns the keys after a random cursor, which may be none.
func randomPage(space Keyspace, db int) (coord.KeysPage, *resp.Reply) {
	page, next, failed := space.Page(db, "", rand.Uint64N(1<<CursorBits), scanPage, false)
	if failed != nil || page.PartitionBy == ring.ByKey {
		return page, failed
	}

	// A random cursor hardly ever lies inside a partition, so only the first keys of each would be picked.
	if len(page.Keys) == 0 {
		page, next, failed = space.Page(db, "", 0, scanPage, true)
	}
	if failed != nil || next == 0 {
		return page, failed
	}
	inside, _, failed := space.Page(db, "", next^rand.Uint64N(1<<(CursorBits-ring.PartitionBits)), scanPage, true)
	if len(inside.Keys) == 0 {
		return page, failed
	}
	return inside, failed
}

// parseFlush is the parser of FLUSHDB and FLUSHALL.
func parseFlush(env Env, args [][]byte) Task {
	if repeated, valid := parseChoices(args[1:], make([]choice, 1), []string{"SYNC", "ASYNC"}); repeated || !valid {
		return BadArguments(SyntaxError)
	}
	db := env.Database()
	if len(args[0]) == len("flushall") {
		db = coord.AllDatabases
	}
	return Task{Serial: func(space Keyspace) resp.Reply { return space.Flush(db) }}
}
