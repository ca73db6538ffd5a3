package redis

import (
	"bytes"
	"context"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/entry"
)

// each makes a step of each key.
func each(keys [][]byte, run function, readOnly bool) []step {
	steps := make([]step, len(keys))
	for i, key := range keys {
		steps[i] = step{key: string(key), run: run, readOnly: readOnly}
	}
	return steps
}

// sum adds up the answers of the steps.
func sum(answers []reply) reply {
	total := int64(0)
	for i := range answers {
		total += answers[i].n
	}
	return integer(total)
}

func remove(found *coord.State, _ time.Time) (coord.Mutation, reply) {
	if !found.Exists {
		return keep(integer(0))
	}
	return drop(integer(1))
}

// parseDelete is the parser of DEL and UNLINK.
func parseDelete(_ *connection, args [][]byte) task {
	t := task{steps: each(args[1:], remove, false), join: sum}
	for i := range t.steps {
		t.steps[i].deletes = true
	}
	return t
}

func parseDeleteIfEqual(c *connection, args [][]byte) task {
	return onKey(step{key: string(args[1]), frees: true, run: deleteIfEqual(c.in.own(args[2]), 0)})
}

// deleteIfEqual deletes the key if it has a value. Absent is the answer if there is none.
func deleteIfEqual(value []byte, absent int64) function {
	return func(found *coord.State, _ time.Time) (coord.Mutation, reply) {
		switch {
		case !found.Exists:
			return keep(integer(absent))
		case !bytes.Equal(found.Value, value):
			return keep(integer(0))
		}
		return drop(integer(1))
	}
}

// parseExists is the parser of EXISTS and TOUCH.
func parseExists(_ *connection, args [][]byte) task {
	return task{join: sum, steps: each(args[1:], func(found *coord.State, _ time.Time) (coord.Mutation, reply) {
		return keep(boolean(found.Exists))
	}, true)}
}

func typeOf(found *coord.State, _ time.Time) (coord.Mutation, reply) {
	if !found.Exists {
		return keep(status("none"))
	}
	return keep(status("string"))
}

// scanPage is how many keys SCAN examines if the client does not say, and maxScanPage how many
// at most.
const (
	scanPage    = 10
	maxScanPage = 1000
)

func parseScan(c *connection, args [][]byte) task {
	cursor, err := strconv.ParseUint(string(args[1]), 10, 64)
	if err != nil {
		return refused("ERR invalid cursor")
	}
	pattern, count, hasType := "*", int64(scanPage), true
	for i := 2; i < len(args); i += 2 {
		if i+1 == len(args) {
			return refused(errSyntax)
		}
		switch argument := args[i+1]; strings.ToUpper(string(args[i])) {
		case "MATCH":
			pattern = string(argument)
		case "COUNT":
			var valid bool
			if count, valid = entry.ParseNumber(argument); !valid {
				return refused(errNotInteger)
			}
			if count < 1 {
				return refused(errSyntax)
			}
		case "TYPE":
			hasType = strings.EqualFold(string(argument), "string")
		default:
			return refused(errSyntax)
		}
	}
	if !hasType {
		return answered(array(text("0"), array()))
	}
	prefix, match := glob(pattern)
	return task{alone: func() reply {
		// One key more makes progress, because the last one is also the first of the next page.
		keys, next, err := c.list(prefix, cursor, int(min(count, maxScanPage-1))+1)
		if err != nil {
			return *err
		}
		found := []reply{}
		for _, key := range keys {
			if match.MatchString(key) {
				found = append(found, text(key))
			}
		}
		return array(text(strconv.FormatUint(next, 10)), array(found...))
	}}
}

func parseDBSize(c *connection, _ [][]byte) task {
	return task{alone: func() reply {
		total := int64(0)
		for cursor := uint64(0); ; {
			keys, next, err := c.list("", cursor, maxScanPage)
			if err != nil {
				return *err
			}
			total += int64(len(keys))
			if cursor = next; cursor == 0 {
				return integer(total)
			}
		}
	}}
}

// list returns keys of the tenant. Clients keep the cursor, and some of them only accept
// decimal numbers below 2^63. So it is the first 63 bits of the ring token at which the
// next page begins. Keys with the same token are always on one page.
func (c *connection) list(prefix string, cursor uint64, limit int) (keys []string, next uint64, failed *reply) {
	gate := c.server.opts.Gate
	var page coord.KeysPage
	call := entry.Call{Method: entry.MethodNamed("ListKeys"), Source: c, Tenant: c.tenant, Caller: c.caller}
	failure := gate.Serve(c.ctx, &call, entry.Token{}, func(ctx context.Context) (err error) {
		if err := call.Allow(); err != nil {
			return err
		}
		page, err = gate.KeysFrom(ctx, c.tenant, prefix, ring.Token(cursor<<1), limit)
		return err
	})
	if failure != nil {
		r := refusal(failure)
		return nil, 0, &r
	}
	if page.Next == nil {
		return page.Keys, 0, nil
	}
	next = uint64(page.Next.Token) >> 1
	if n := len(page.Keys); n > 1 && page.Keys[n-1] == page.Next.Key {
		page.Keys = page.Keys[:n-1]
	} else if next <= cursor {
		next = cursor + 1
	}
	return page.Keys, max(next, 1), nil
}

// glob translates a pattern of Redis. All keys that match begin with the prefix.
func glob(pattern string) (prefix string, match *regexp.Regexp) {
	var b strings.Builder
	b.WriteString(`(?s)\A`)
	literal := true
	add := func(c rune) {
		b.WriteString(regexp.QuoteMeta(string(c)))
		if literal {
			prefix += string(c)
		}
	}
	for runes := []rune(pattern); len(runes) > 0; {
		c := runes[0]
		runes = runes[1:]
		switch {
		case c == '*':
			literal = false
			b.WriteString(`.*`)
		case c == '?':
			literal = false
			b.WriteString(`.`)
		case c == '[':
			literal = false
			var class string
			class, runes = characterClass(runes)
			b.WriteString(class)
		case c == '\\' && len(runes) > 0:
			add(runes[0])
			runes = runes[1:]
		default:
			add(c)
		}
	}
	b.WriteString(`\z`)
	compiled, err := regexp.Compile(b.String())
	if err != nil { // too large
		compiled = regexp.MustCompile(`\A\z.`)
	}
	return prefix, compiled
}

// characterClass translates what follows a '[' in a pattern, and returns the rest.
func characterClass(runes []rune) (class string, rest []rune) {
	var b strings.Builder
	b.WriteString("[")
	if len(runes) > 0 && runes[0] == '^' {
		b.WriteString("^")
		runes = runes[1:]
	}
	empty := true
	for len(runes) > 0 && runes[0] != ']' {
		from := runes[0]
		if runes = runes[1:]; from == '\\' && len(runes) > 0 {
			from, runes = runes[0], runes[1:]
		}
		to := from
		if len(runes) > 1 && runes[0] == '-' {
			to, runes = runes[1], runes[2:]
		}
		b.WriteString(`\x{` + strconv.FormatInt(int64(min(from, to)), 16) + `}-\x{` + strconv.FormatInt(int64(max(from, to)), 16) + `}`)
		empty = false
	}
	if len(runes) > 0 {
		runes = runes[1:]
	}
	if empty {
		return `[^\x{0}-\x{10FFFF}]`, runes
	}
	return b.String() + "]", runes
}
