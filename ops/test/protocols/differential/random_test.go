//go:build ci || soak

package differential

import (
	"flag"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

var (
	commandCount = flag.Int("redis.commands", 20_000,
		"how many random commands TestLikeRedis sends, half of them in each protocol")
	seed         = flag.Uint64("redis.seed", 1, "the seed of the random commands")
	onlyFamilies = flag.String("redis.families", "",
		"the families of TestLikeRedis, separated by commas; the default is all")
)

// families returns the generators by name.
func families() map[string]generator {
	return map[string]generator{
		"hashes":     hashCommand,
		"keys":       keyCommand,
		"lists":      listCommand,
		"sets":       setCommand,
		"sortedsets": sortedSetCommand,
		"strings":    stringCommand,
	}
}

const (
	pipelineLength = 500
	maxDifferences = 8
)

// TestLikeRedis compares the replies to random commands, also within transactions and in several databases.
func TestLikeRedis(t *testing.T) {
	names := slices.Sorted(maps.Keys(families()))
	if *onlyFamilies != "" {
		names = strings.Split(*onlyFamilies, ",")
	}
	var generators []generator
	for _, name := range names {
		if families()[name] == nil {
			t.Fatalf("there is no family %q", name)
		}
		generators = append(generators, families()[name])
	}
	inBothProtocols(t, func(t *testing.T, p *pair) {
		r := p.random()
		for sent, differences := 0, 0; sent < *commandCount/2 && differences < maxDifferences; {
			commands := pipeline(r, generators)
			sent += len(commands)
			if !p.compare(t, commands) {
				differences++
			}
		}
	})
}

// random returns the source of arguments for the seed and the protocol.
func (p *pair) random() *random { return &random{rand.New(rand.NewPCG(*seed, uint64(p.protocol[0])))} }

// pipeline returns commands that are sent together.
func pipeline(r *random, generators []generator) (commands []command) {
	add := func(n int) {
		for range n {
			c := generators[r.IntN(len(generators))](r)
			commands = append(append(commands, c), c.next...)
		}
	}
	maybeSelect := func() {
		if r.oneIn(6) {
			commands = append(commands, cmd("SELECT", r.pick("0", "0", "1", "15")))
		}
	}
	for len(commands) < pipelineLength {
		add(r.IntN(40))
		if r.oneIn(2) {
			commands = append(commands, keyspaceCommand(r))
		}
		maybeSelect()
		if r.oneIn(3) {
			// The change certainly changes its key, or certainly does not.
			key := r.key()
			commands = append(commands, cmd("WATCH", key, r.key(), r.key()),
				cmd(r.pick("GET", "DEL", "INCR"), r.pick(key, r.key())))
		}
		commands = append(commands, cmd("MULTI"))
		add(r.IntN(4))
		maybeSelect()
		add(r.IntN(4))
		if r.oneIn(20) {
			commands = append(commands, cmd("MULTI"))
		}
		commands = append(commands, cmd(r.pick("EXEC", "EXEC", "EXEC", "DISCARD")))
	}
	return commands
}
