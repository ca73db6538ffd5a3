//go:build ci || soak

package differential

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// command is a command, and how its replies are compared.
type command struct {
	args []string
	same comparison // nil: equal
	next []command  // are sent right after it
}

func cmd(args ...string) command { return command{args: args} }

func (c command) String() string {
	return strings.ReplaceAll(fmt.Sprintf("%q", c.args), strings.Repeat(`\x00`, 1024), "...")
}

// with appends arguments.
func (c command) with(args ...string) command {
	c.args = slices.Concat(c.args, args)
	return c
}

// comparedBy tolerates a difference. It does not apply if one of the replies is an error.
func (c command) comparedBy(same comparison) command {
	c.same = same
	return c
}

// followedBy adds commands that give both servers the same state again after a random change.
func (c command) followedBy(next ...command) command {
	c.next = next
	return c
}

func (c command) agrees(got, want reply) bool {
	return equal(got, want) || (c.same != nil && got.kind != '-' && want.kind != '-' && c.same(got, want))
}

// comparison reports whether our reply agrees with that of Redis.
type comparison func(got, want reply) bool

func equal(got, want reply) bool {
	return got.kind == want.kind && got.text == want.text && slices.EqualFunc(got.items, want.items, equal)
}

// unordered compares aggregates whose groups of n items may have any order.
func unordered(n int) comparison {
	groups := func(r reply) (all []string) {
		for group := range slices.Chunk(r.items, n) {
			all = append(all, fmt.Sprint(group))
		}
		slices.Sort(all)
		return all
	}
	return func(got, want reply) bool {
		return got.kind == want.kind && got.text == want.text && slices.Equal(groups(got), groups(want))
	}
}

// sameShape compares random replies: only their kinds and numbers of items.
func sameShape(got, want reply) bool {
	return got.kind == want.kind && slices.EqualFunc(got.items, want.items, sameShape)
}

// generator returns a random command of a family.
type generator func(r *random) command

// random makes arguments.
type random struct{ *rand.Rand }

func (r *random) pick(texts ...string) string { return texts[r.IntN(len(texts))] }

// oneIn reports true once in n calls.
func (r *random) oneIn(n int) bool { return r.IntN(n) == 0 }

// key returns any key of the test.
func (r *random) key() string {
	if r.oneIn(4) {
		return r.pick("", "a\x00b", "\xff\xfe", "\x01db\x021string0", "\x01%\x02", "\x01lease\x02a", "ü %00\r\n",
			strings.Repeat("\x00", 1024))
	}
	return r.pick("string", "string", "hash", "set", "zset", "list") + r.pick("0", "1", "2")
}

// keyOf returns a key that usually has a type, as TYPE names it, or is absent.
func (r *random) keyOf(valueType string) string {
	if r.oneIn(8) {
		return r.key()
	}
	return valueType + r.pick("0", "1", "2")
}

// value returns a string, which is often a number or almost one.
func (r *random) value() string {
	return r.pick("", "0", "1", "-5", "17", "word", "sword", "9223372036854775807", "-9223372036854775808", "007", " 1",
		"1.5", "\x00\xff\r\n", strings.Repeat("long", 30))
}

// integer returns an argument that is usually a valid integer.
func (r *random) integer() string {
	return r.pick("1", "0", "-1", "2", "-3", "5", "100", "-100", "9223372036854775807",
		"-9223372036854775808", "x", "", "01")
}

// some returns up to n of the options in any order, some in lower case. Spaces separate the words of an option.
func (r *random) some(n int, options ...string) (args []string) {
	for range r.IntN(n + 1) {
		words := strings.Split(r.pick(options...), " ")
		if r.oneIn(4) {
			words[0] = strings.ToLower(words[0])
		}
		args = append(args, words...)
	}
	return args
}
