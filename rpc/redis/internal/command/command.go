package command

import (
	"fmt"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// Command describes one Redis command, such as GET: the name, the arguments and the parser.
type Command struct {
	Name  string // Name is in lower case.
	Arity int    // Arity is the number of arguments, including the name; -n means at least n.
	Keys  Keys
	Flags Flags
	// Parser turns arguments into the operations to run. Callers use Parse instead, which first encodes the keys.
	Parser Parser
	// Differs tells users how the command differs from Redis, in whole sentences of Markdown.
	Differs string
}

// Parser turns a valid number of arguments into the operations to run. The arguments that are keys arrive encoded with
// the database (see package keyname), which ClientKey undoes. All other arguments are valid only during the call.
type Parser func(env Env, args [][]byte) Task

// Flags are the properties of a command.
type Flags uint8

const (
	ReadOnly     Flags = 1 << iota // The command reads keys, and changes none.
	Write                          // The command may change keys.
	NoScript                       // Scripts may not call the command, as in Redis.
	NotInScripts                   // Scripts may not call the command here, although Redis allows the call.
	BeforeAuth                     // The command is permitted before AUTH.
	// The command changes the connection's state, like AUTH, so earlier commands run first.
	Session
	Immediate // The command runs at once within MULTI, instead of being queued.
)

// New returns a command without keys.
func New(name string, arity int, flags Flags, parser Parser) Command {
	return Command{Name: name, Arity: arity, Flags: flags, Parser: parser}
}

// Except returns the command with a note on how it differs from Redis.
func (c Command) Except(differs string) Command {
	c.Differs = differs
	return c
}

// Is reports whether the command has one of the flags.
func (c *Command) Is(flags Flags) bool { return c.Flags&flags != 0 }

// Accepts reports whether n arguments, including the name, are a valid number.
func (c *Command) Accepts(n int) bool { return n == c.Arity || (c.Arity < 0 && n >= -c.Arity) }

// Parse turns the command's name and arguments into the operations to run. Parse replaces each key in args with the
// name under which the key is stored, which includes the database (see package keyname).
func (c *Command) Parse(env Env, args [][]byte) Task {
	if !c.Accepts(len(args)) {
		return AbortsMulti(ArityError(c.Name))
	}
	if refusal := c.Keys.store(env.Database(), args); refusal != "" {
		return Refused(resp.SizeLimit, refusal)
	}
	return c.Parser(env, args)
}

// Env is what a parser needs from the connection or the script that has sent a command.
type Env interface {
	// Own returns argument, or a copy, in memory that stays valid after Command.Parse has returned.
	Own(argument []byte) []byte
	// Database returns the number of the selected Redis database. Select changes the database for later commands.
	Database() int
	Select(db int)
	// MaxMembers returns how many members a collection may have.
	MaxMembers() int
	// Now returns the time that the command TIME reports.
	Now() time.Time
	// Seed returns the seed for the random choices of one command. Each call returns a new seed.
	// A script that runs again for the same request must get the same sequence.
	Seed() uint64
}

// Error replies that many commands share.
const (
	NotIntegerError = "ERR value is not an integer or out of range"
	NotFloatError   = "ERR value is not a valid float"
	SyntaxError     = "ERR syntax error"
	WrongTypeError  = "WRONGTYPE Operation against a key holding the wrong kind of value"
)

// ArityError is the error reply to a command with too many or too few arguments.
func ArityError(name string) string {
	return "ERR wrong number of arguments for '" + name + "' command"
}

// keyOnly returns the parser of a command whose only argument is a key.
func keyOnly(op Op) Parser {
	return func(_ Env, args [][]byte) Task { return OnKey(args[1], op) }
}

// Keep returns the result with which a command's function (Func) leaves the key unchanged.
func Keep(reply resp.Reply) (coord.Mutation, resp.Reply) { return coord.Mutation{}, reply }

// store returns the result with which a command's function (Func) sets the key's value. The caller of the function
// sets the value's type. The expiry is in nanoseconds since 1970, and 0 means never.
func store(value []byte, expires int64, reply resp.Reply) (coord.Mutation, resp.Reply) {
	return coord.Mutation{Kind: coord.MutationSet, Value: value, Expires: expires}, reply
}

// drop returns the result with which a command's function (Func) deletes the key.
func drop(reply resp.Reply) (coord.Mutation, resp.Reply) {
	return coord.Mutation{Kind: coord.MutationDelete}, reply
}

// Keys says which arguments of a command are keys. The name of the command has position 0.
type Keys struct {
	First, Last int  // The arguments at the positions First to Last are keys. 0 means none, and -1 the last argument.
	Count       int  // Count is the position of an argument that says how many keys follow, or 0.
	Paired      bool // Paired is set if keys and values alternate in the arguments, as in MSET.
	Names       bool // Names is set if the arguments need not be keys, as in EVAL, and so get no database prefix.
}

// These functions return the key positions that most commands have.
func oneKey() Keys  { return Keys{First: 1, Last: 1} }
func twoKeys() Keys { return Keys{First: 1, Last: 2} }
func allKeys() Keys { return Keys{First: 1, Last: -1} }

// reads returns a command that has these keys, and changes none of them.
func (k Keys) reads(name string, arity int, parser Parser) Command {
	return Command{Name: name, Arity: arity, Keys: k, Flags: ReadOnly, Parser: parser}
}

// writes returns a command that has these keys, and may change them.
func (k Keys) writes(name string, arity int, parser Parser) Command {
	return Command{Name: name, Arity: arity, Keys: k, Flags: Write, Parser: parser}
}

func (k Keys) step() int {
	if k.Paired {
		return 2
	}
	return 1
}

// each visits the positions of the keys. The result is false for an invalid key count, which the parser must reject.
func (k Keys) each(args [][]byte, visit func(position int)) bool {
	last := k.Last
	if last < 0 {
		last += len(args)
	}
	for i := k.First; i > 0 && i <= last; i += k.step() {
		visit(i)
	}
	if k.Count == 0 {
		return true
	}
	n, valid := entry.ParseNumber(args[k.Count])
	if !valid || n < 0 || n > int64((len(args)-k.Count-1)/k.step()) {
		return false
	}
	for i := range int(n) {
		visit(k.Count + 1 + i*k.step())
	}
	return true
}

// store replaces each key in args with the name under which database db stores the key (see package keyname).
// If a key is too long, the result is the error message.
func (k Keys) store(db int, args [][]byte) (refusal string) {
	if k.Names {
		return ""
	}
	k.each(args, func(i int) {
		switch key := args[i]; {
		case len(key) > coord.MaxKeyBytes:
			refusal = fmt.Sprintf("invalid request: key is %d bytes, want at most %d", len(key), coord.MaxKeyBytes)
		case db != 0 || len(key) == 0 || slices.ContainsFunc(key, func(c byte) bool { return c < ' ' || c > '~' }):
			args[i] = []byte(keyname.Stored(db, string(key)))
		}
	})
	return refusal
}

// ClientKey returns a key as the Redis client wrote it, given the encoded name under which the key is stored.
func ClientKey(stored string) string {
	_, key, _ := keyname.Parse(stored)
	return key
}
