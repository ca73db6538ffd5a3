package scripts

import (
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
	"github.com/pairdb/coordinator/rpc/redis/internal/script"
	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// call is one invocation of a script: the input, and the settings inherited from the connection.
type call struct {
	script     *script.Script
	input      script.Input
	bytes      int // bytes is the size of the keys and arguments that the client has passed to the script.
	readOnly   bool
	commands   *command.Table
	db         int
	maxMembers int
	// listings holds the results of the script's KEYS and SCAN commands, and is nil within MULTI.
	listings *listings
	// outcome is the Outcome of the script's last run, which may end after the request has failed.
	outcome atomic.Uint32
}

// newCall copies args. keys says how many leading arguments become KEYS; the rest become ARGV.
func newCall(client Client, s *script.Script, args [][]byte, keys int, readOnly bool) *call {
	c := &call{
		script: s, readOnly: readOnly, commands: client.Commands(),
		db: client.Database(), maxMembers: client.MaxMembers(),
	}
	all := make([]string, len(args))
	for i, argument := range args {
		all[i] = string(argument)
		c.bytes = c.bytes + len(argument)
	}
	c.input = script.Input{Keys: all[:keys], Args: all[keys:], Seed: client.Seed()}
	return c
}

func (c *call) hasSameScript(other *call) bool { return c.script == other.script }

// errFirstKey ends a script's trial run, which has no access to data, at the first command with a key.
var errFirstKey = errors.New("the script has reached a key")

// host executes the Redis commands that one execution of a script calls, and implements script.Host and command.Env.
type host struct {
	*call
	// keys is the script's working copy of the data, or nil in a run that only finds the first key.
	keys    *command.Draft
	touched command.MultiKey // touched lists the keys of the Redis command that the script is calling.
	now     time.Time
	db      int
	random  rand.PCG
	listed  bool // listed is set if the script has called the command KEYS or SCAN.
}

func (c *call) newHost(now time.Time) *host {
	h := &host{call: c, now: now, db: c.db}
	h.random.Seed(c.input.Seed, 1)
	return h
}

func (h *host) Own(argument []byte) []byte { return argument }
func (h *host) Database() int              { return h.db }
func (h *host) Select(db int)              { h.db = db }
func (h *host) MaxMembers() int            { return h.maxMembers }
func (h *host) Now() time.Time             { return h.now }
func (h *host) Seed() uint64               { return h.random.Uint64() }
func (h *host) Knows(name []byte) bool     { return h.commands.Lookup(name) != nil }

const notAllowed = "This Redis command is not allowed from script"

func (h *host) Call(meter script.Meter, args [][]byte) (resp.Reply, error) {
	cmd := h.commands.Lookup(args[0])
	switch {
	case cmd == nil:
		return unknownCommand(args[0]), nil
	case !cmd.Accepts(len(args)):
		return resp.Error("ERR Wrong number of args calling Redis command from script"), nil
	case cmd.Is(command.NoScript):
		return resp.Error("ERR " + notAllowed), nil
	case cmd.Is(command.NotInScripts):
		return resp.Refusal(resp.Unsupported, notAllowed+": '"+cmd.Name+"'"), nil
	case cmd.Is(command.Write) && h.readOnly:
		return resp.Error("ERR Write commands are not allowed from read-only scripts."), nil
	}
	task := cmd.Parse(h, args)
	switch {
	case task.Serial != nil:
		return h.list(meter, args)
	case len(task.Steps) == 0:
		return task.Reply, nil
	}
	h.touched = command.MultiKey{Reads: h.touched.Reads[:0], Writes: h.touched.Writes[:0]}
	h.touched.Declare(&task)
	if h.keys == nil {
		return resp.Reply{}, errFirstKey
	}
	h.keys.Meter = meter
	meter.Allocate(task.Memory)
	before := h.payForValues(meter)
	reply := task.RunOn(h.keys)
	// The script's memory budget is charged only for how much the command has enlarged the keys' values.
	meter.Allocate(max(h.payForValues(meter)-before, 0))
	return reply, nil
}

// keySteps is what each key of a command costs in a script's work budget, before the command runs and again afterwards.
const keySteps = 20

// payForValues charges the script's budget for the string values of the current command's keys, and returns their
// total size. command.Draft charges for collections.
func (h *host) payForValues(meter script.Meter) (bytes int) {
	for _, keys := range [][]string{h.touched.Reads, h.touched.Writes} {
		for _, key := range keys {
			size := 0
			if found := h.keys.Draft.Get(key); found.Type == coord.TypeString {
				size = len(found.Value)
			}
			meter.Spend(keySteps + size/lua.BytesPerStep)
			bytes += size
		}
	}
	return bytes
}
