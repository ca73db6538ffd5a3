package command

import (
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// Keyspace is all keys of a tenant.
type Keyspace interface {
	// ListKeys returns a page of keys and the cursor of the next page, or an error reply.
	// Cursor 0 is both the start and the end.
	ListKeys(prefix string, cursor uint64, limit int) (keys []string, next uint64, failed *resp.Reply)
}

func keyspaceCommands() []Command {
	return []Command{
		{Name: "scan", Arity: -2, Flags: ReadOnly | NoScript, Parser: parseScan},
		{Name: "dbsize", Arity: 1, Flags: ReadOnly | NoScript, Parser: parseDBSize},
	}
}

// scanPage is how many keys SCAN examines if the client does not say, and maxScanPage how many
// at most.
const (
	scanPage    = 10
	maxScanPage = 1000
)

// CursorBits is the size of a cursor of SCAN.
const CursorBits = 53

func parseScan(_ Env, args [][]byte) Task {
	cursor, err := strconv.ParseUint(string(args[1]), 10, CursorBits)
	if err != nil {
		return Rejected("ERR invalid cursor")
	}
	pattern, count, hasType := []byte("*"), int64(scanPage), true
	for i := 2; i < len(args); i += 2 {
		if i+1 == len(args) {
			return Rejected(SyntaxError)
		}
		switch argument := args[i+1]; strings.ToUpper(string(args[i])) {
		case "MATCH":
			pattern = argument
		case "COUNT":
			var valid bool
			if count, valid = entry.ParseNumber(argument); !valid {
				return Rejected(NotIntegerError)
			}
			if count < 1 {
				return Rejected(SyntaxError)
			}
		case "TYPE":
			hasType = strings.EqualFold(string(argument), "string")
		default:
			return Rejected(SyntaxError)
		}
	}
	match, prefix, possible := CompileGlob(pattern)
	if !hasType || !possible {
		return Replied(resp.Array(resp.String("0"), resp.Array()))
	}
	return Task{Serial: func(space Keyspace) resp.Reply {
		// One key more makes progress, because the last one is also the first of the next page.
		keys, next, err := space.ListKeys(string(prefix), cursor, int(min(count, maxScanPage-1))+1)
		if err != nil {
			return *err
		}
		found := []resp.Reply{}
		for _, key := range keys {
			if match.Matches(key) {
				found = append(found, resp.String(key))
			}
		}
		return resp.Array(resp.String(strconv.FormatUint(next, 10)), resp.Array(found...))
	}}
}

func parseDBSize(_ Env, _ [][]byte) Task {
	return Task{Serial: func(space Keyspace) resp.Reply {
		total := int64(0)
		for cursor := uint64(0); ; {
			keys, next, err := space.ListKeys("", cursor, maxScanPage)
			if err != nil {
				return *err
			}
			total += int64(len(keys))
			if cursor = next; cursor == 0 {
				return resp.Integer(total)
			}
		}
	}}
}
