package command

import (
	"bytes"
	"strconv"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// each makes a step of each key.
func each(keys [][]byte, run Func, readOnly bool) []Step {
	steps := make([]Step, len(keys))
	for i, key := range keys {
		steps[i] = Step{Key: string(key), Run: run, ReadOnly: readOnly}
	}
	return steps
}

// sum adds up the replies of the steps.
func sum(replies []resp.Reply) resp.Reply {
	total := int64(0)
	for i := range replies {
		total += replies[i].Int()
	}
	return resp.Integer(total)
}

func remove(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
	if !found.Exists {
		return Keep(resp.Integer(0))
	}
	return drop(resp.Integer(1))
}

// parseDelete is the parser of DEL and UNLINK.
func parseDelete(_ Env, args [][]byte) Task {
	t := Task{Steps: each(args[1:], remove, false), Join: sum}
	for i := range t.Steps {
		t.Steps[i].Deletes = true
	}
	return t
}

func parseDeleteIfEqual(env Env, args [][]byte) Task {
	return OnKey(Step{Key: string(args[1]), Frees: true, Run: deleteIfEqual(env.Own(args[2]), 0)})
}

// deleteIfEqual deletes the key if it has a value. Absent is the reply if there is none.
func deleteIfEqual(value []byte, absent int64) Func {
	return func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
		switch {
		case !found.Exists:
			return Keep(resp.Integer(absent))
		case !bytes.Equal(found.Value, value):
			return Keep(resp.Integer(0))
		}
		return drop(resp.Integer(1))
	}
}

// parseExists is the parser of EXISTS and TOUCH.
func parseExists(_ Env, args [][]byte) Task {
	return Task{Join: sum, Steps: each(args[1:], func(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
		return Keep(resp.Boolean(found.Exists))
	}, true)}
}

func typeOf(found *coord.State, _ time.Time) (coord.Mutation, resp.Reply) {
	if !found.Exists {
		return Keep(resp.Status("none"))
	}
	return Keep(resp.Status("string"))
}

// scanPage is how many keys SCAN examines if the client does not say, and maxScanPage how many
// at most.
const (
	scanPage    = 10
	maxScanPage = 1000
)

// CursorBits is the size of a cursor of SCAN.
const CursorBits = 53

func parseScan(env Env, args [][]byte) Task {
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
	match, prefix, possible := compileGlob(pattern)
	if !hasType || !possible {
		return Replied(resp.Array(resp.String("0"), resp.Array()))
	}
	return Task{Serial: func() resp.Reply {
		// One key more makes progress, because the last one is also the first of the next page.
		keys, next, err := env.ListKeys(string(prefix), cursor, int(min(count, maxScanPage-1))+1)
		if err != nil {
			return *err
		}
		found := []resp.Reply{}
		for _, key := range keys {
			if match.matches(key) {
				found = append(found, resp.String(key))
			}
		}
		return resp.Array(resp.String(strconv.FormatUint(next, 10)), resp.Array(found...))
	}}
}

func parseDBSize(env Env, _ [][]byte) Task {
	return Task{Serial: func() resp.Reply {
		total := int64(0)
		for cursor := uint64(0); ; {
			keys, next, err := env.ListKeys("", cursor, maxScanPage)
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
