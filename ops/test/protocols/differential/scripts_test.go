//go:build ci || soak

package differential

import (
	"flag"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/ops/test/support/must"
)

var scriptCount = flag.Int("redis.scripts", 400,
	"how many random scripts TestScriptsLikeRedis sends, half of them in each protocol")

// TestProbesLikeRedis compares the corners of Lua in which an interpreter is most likely to differ.
func TestProbesLikeRedis(t *testing.T) {
	controls := strings.NewReplacer("⏎", "\n", "␍", "\r", "␌", "\f", "␋", "\v")
	probes, err := os.ReadFile("testdata/probes.lua")
	must.Succeed(t, err)
	inBothProtocols(t, func(t *testing.T, p *pair) {
		for line := range strings.Lines(string(probes)) {
			line = strings.TrimSpace(line)
			if line != "" && !strings.HasPrefix(line, "--") {
				p.compare(t, []command{
					cmd("EVAL", controls.Replace(line), "2", "a", "b", "42", "text"), cmd("MGET", "a", "b"),
					cmd("DEL", "a", "b"),
				})
			}
		}
	})
}

func TestScriptCommandsLikeRedis(t *testing.T) {
	const source, sha = "return 1", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"
	const incr, get = "return redis.call('incr', KEYS[1])", "return redis.call('mget', unpack(KEYS))"
	inBothProtocols(t, func(t *testing.T, p *pair) {
		p.compare(t, []command{
			cmd("EVALSHA", sha, "0"), cmd("SCRIPT", "LOAD", source), cmd("EVALSHA", strings.ToUpper(sha), "0"),
			cmd("EVALSHA_RO", sha, "0"),
			cmd("SCRIPT", "EXISTS", sha, "x"), cmd("SCRIPT", "FLUSH", "ASYNC"), cmd("SCRIPT", "EXISTS", sha),
			cmd("EVAL", source, "0"), cmd("EVALSHA", sha, "0"),
			cmd("SCRIPT", "FLUSH"), cmd("MULTI"), cmd("EVALSHA", sha, "0"), cmd("SCRIPT", "LOAD", source),
			cmd("EVALSHA", sha, "0"), cmd("EXEC"),
			cmd("SCRIPT", "FLUSH", "x"), cmd("SCRIPT", "KILL"), cmd("SCRIPT", "LOAD"), cmd("SCRIPT", "EXISTS"),
			cmd("SCRIPT", "x"),
			cmd("EVAL", source, "x"), cmd("EVAL", source, "-1"), cmd("EVAL", source, "1"), cmd("EVALSHA", "short", "x"),
			cmd("EVAL_RO", incr, "1", "a"), cmd("EVAL_RO", "#!lua\n"+source, "0"), cmd("EVAL", incr, "1", "a"),
			cmd("EVAL_RO", get, "1", "a"), cmd("EVAL_RO", get, "2", "a", "b"),
			cmd("SELECT", "2"), cmd("EVAL", incr, "1", "\x00"),
			cmd("EVAL", "return KEYS", "2", "\x00", strings.Repeat("long", 1000)), cmd("GET", "\x00"),
			cmd("MULTI"), cmd("SET", "a", "5"),
			cmd("EVAL", "return redis.call('get', 'a') and redis.call('incr', 'b')", "0"), cmd("GET", "a"), cmd("EXEC"),
			cmd("GET", "b"),
		})
	})
}

// TestMissingCommandsAbortScripts checks that a script cannot catch the absence of a command that Redis would run.
func TestMissingCommandsAbortScripts(t *testing.T) {
	inBothProtocols(t, func(t *testing.T, p *pair) {
		for _, about := range p.redis.do(t, "COMMAND").items {
			name := about.items[0].text
			flags := about.items[2].String()
			if strings.Contains(flags, `"noscript"`) || !p.ours.do(t, "COMMAND", "INFO", name).items[0].isNull() {
				continue
			}
			// The flags of a command with subcommands are those of the subcommands. HELP does not count.
			subcommands := about.items[9].items
			if len(subcommands) > 0 && !slices.ContainsFunc(subcommands, func(sub reply) bool {
				return !strings.HasSuffix(sub.items[0].text, "|help") &&
					!strings.Contains(sub.items[2].String(), `"noscript"`)
			}) {
				continue
			}
			if got := p.ours.do(t, "EVAL", "redis.pcall(ARGV[1]) return 'caught'", "0", name); got.text == "caught" {
				t.Errorf("a script can ignore that %s is missing", name)
			}
		}
	})
}

// TestRunsOfCommandsLikeRedis sends long blocks, whose commands share their decoded collections.
func TestRunsOfCommandsLikeRedis(t *testing.T) {
	inBothProtocols(t, func(t *testing.T, p *pair) {
		r := p.random()
		for range 10 {
			commands := []command{cmd("MULTI")}
			for len(commands) < 600 {
				c := plainCommand(r)
				commands = append(commands, cmd("EVAL", "return redis.pcall(unpack(ARGV))", "0").with(c.args...))
			}
			p.compare(t, append(commands, cmd("EXEC")))
		}
	})
}

// TestScriptsLikeRedis compares the replies of random scripts. They share their keys, so a wrong change
// shows in a later reply.
func TestScriptsLikeRedis(t *testing.T) {
	inBothProtocols(t, func(t *testing.T, p *pair) {
		r := newWriter(p.random())
		for sent, differences := 0, 0; sent < *scriptCount/2 && differences < maxDifferences; sent++ {
			script := r.script()
			commands := []command{script}
			if r.oneIn(5) {
				commands = []command{cmd("MULTI"), plainCommand(r.random), script, plainCommand(r.random), cmd("EXEC")}
			}
			if !p.compare(t, commands) {
				differences++
				t.Log(script.args[1])
			}
		}
	})
}

// TestCommandsInScriptsLikeRedis compares how a script sees the replies of commands, in both protocols.
func TestCommandsInScriptsLikeRedis(t *testing.T) {
	inBothProtocols(t, func(t *testing.T, p *pair) {
		r := p.random()
		wrapper := "redis.setresp(" + p.protocol + ") return redis.pcall(unpack(ARGV))"
		for sent, differences := 0, 0; sent < *commandCount/10 && differences < maxDifferences; sent += pipelineLength {
			var commands []command
			for len(commands) < pipelineLength {
				// A map or a set becomes a table, whose order Redis does not keep.
				commands = append(commands, cmd("EVAL", wrapper, "0").with(plainCommand(r).args...).
					comparedBy(func(got, want reply) bool {
						return (got.kind == '%' && unordered(2)(got, want)) ||
							(got.kind == '~' && unordered(1)(got, want))
					}))
			}
			if !p.compare(t, commands) {
				differences++
			}
		}
	})
}
