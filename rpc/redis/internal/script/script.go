// Package script runs Lua scripts as Redis does. The package adds the table redis to the language in package lua
// and the libraries in package library, and converts between Lua values and replies. The package knows nothing
// about keys: the commands of a script go to a Host.
package script

import (
	"crypto/sha1"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
	"github.com/pairdb/coordinator/rpc/redis/internal/script/library"
	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// These limits apply to every script, whatever its budget of work and memory.
const (
	MaxSourceBytes = 1 << 20
	MaxReplyBytes  = 32 << 20
	MaxReplyDepth  = 200
)

// Script is a compiled script. Concurrent runs may share a Script.
type Script struct {
	SHA      string
	HasFlags bool // HasFlags is set if the source begins with #!lua.
	NoWrites bool // NoWrites is set if the script has the flag no-writes.
	Size     int  // Size is about how many bytes the compiled script occupies.
	// Costly is the caller's note that a run has needed much work.
	Costly atomic.Bool

	main *lua.Function
}

// environment returns the libraries, which are immutable and shared by all runs.
var environment = sync.OnceValue(func() *lua.Environment {
	api := redisTable()
	return library.Environment(map[string]lua.Value{"redis": api, "server": api})
})

// SHA returns the name of a script: the SHA-1 hash of the source, in lower-case hexadecimal.
func SHA(source []byte) string {
	sum := sha1.Sum(source)
	return hex.EncodeToString(sum[:])
}

// Compile compiles a script within a budget. The error is a *lua.BoundError, or a CompileError.
func Compile(source []byte, budget lua.Budget) (*Script, error) {
	if len(source) > MaxSourceBytes {
		return nil, &lua.BoundError{Limit: MaxSourceBytes, Unit: "bytes of source"}
	}
	s := &Script{SHA: SHA(source)}
	body, err := s.readFlags(string(source))
	if err != nil {
		return nil, err
	}
	account := lua.Account{Limit: budget}
	err = lua.Run(environment(), &account, func(m *lua.Machine) { s.main = m.Compile("user_script", body) })
	if _, invalid := errors.AsType[*lua.Error](err); invalid {
		return nil, CompileError("Error compiling script (new function): " + err.Error())
	} else if err != nil {
		return nil, err
	}
	// The compiled code is about a sixth of what compiling allocates. The rest is garbage.
	s.Size = account.Used.Bytes / 6
	return s, nil
}

// CompileError is an error with the same text as in Redis.
type CompileError string

func (r CompileError) Error() string { return string(r) }

// readFlags parses a first line such as "#!lua flags=no-writes". The line numbers in rest are unchanged.
func (s *Script) readFlags(source string) (rest string, err error) {
	s.HasFlags = strings.HasPrefix(source, "#!")
	if !s.HasFlags {
		return source, nil
	}
	line, _, found := strings.Cut(source, "\n")
	if !found {
		return "", CompileError("Invalid script shebang")
	}
	words := strings.Fields(line)
	if words[0] != "#!lua" {
		return "", CompileError("Unexpected engine in script shebang: " + resp.Printable([]byte(words[0])))
	}
	for _, option := range words[1:] {
		flags, found := strings.CutPrefix(option, "flags=")
		if !found {
			return "", CompileError("Unknown lua shebang option: " + resp.Printable([]byte(option)))
		}
		for flag := range strings.FieldsFuncSeq(flags, func(r rune) bool { return r == ',' }) {
			switch flag {
			case "no-writes":
				s.NoWrites = true
			case "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys", "allow-key-locking":
			default:
				return "", CompileError("Unexpected flag in script shebang: " + resp.Printable([]byte(flag)))
			}
		}
	}
	return source[len(line):], nil
}

// Meter counts a script's work and memory against its budget. The methods abort the script if the budget is used up.
type Meter interface {
	Spend(steps int)
	Allocate(bytes int)
}

// Host executes the commands of a script.
type Host interface {
	// Call executes a command, and charges meter. Call may keep and change args. The script is aborted after a Go
	// error, or after an error reply that Redis would not give (resp.Refusal).
	Call(meter Meter, args [][]byte) (resp.Reply, error)
	// Knows reports whether a command exists.
	Knows(name []byte) bool
}

// Input is what a script is called with. A run is deterministic, given the input and the replies of the commands.
type Input struct {
	Keys, Args []string
	Seed       uint64 // Seed seeds math.random.
}

// Run runs the script, and returns the reply. A Lua error becomes an error reply.
// If the run was cut short, err is a *lua.BoundError, an error of the host, or wraps lua.ErrDefect.
func (s *Script) Run(in *Input, host Host, account *lua.Account) (reply resp.Reply, err error) {
	err = lua.Run(environment(), account, func(m *lua.Machine) {
		lua.Private[session](m).host = host
		library.Seed(m, in.Seed)
		m.Globals.Define("KEYS", list(m, in.Keys))
		m.Globals.Define("ARGV", list(m, in.Args))
		var result lua.Value
		if raised := m.Protect(func() { result = m.CallOne(s.main) }); raised != nil {
			reply = s.failure(m, raised)
		} else {
			reply = (&replier{Machine: m}).reply(result, 1)
		}
	})
	return reply, err
}

func list(m *lua.Machine, items []string) *lua.Table {
	t := m.NewTable()
	for i, item := range items {
		m.SetAt(t, i+1, item)
	}
	return t
}

// failure is the reply to an error that the script has not caught.
func (s *Script) failure(m *lua.Machine, raised *lua.Error) resp.Reply {
	code := "ERR "
	v := raised.Value
	if t, ok := v.(*lua.Table); ok {
		code = ""
		v = m.Get(t, "err")
	}
	text, isText := m.ToString(v)
	switch _, isBool := v.(bool); {
	case isText:
	case code == "":
		text = "ERR unknown error"
	case isBool:
		text = fmt.Sprint(v)
	default:
		text = lua.TypeName(v)
	}
	(&replier{Machine: m}).count(len(text))
	return resp.Error(fmt.Sprintf("%s%s script: %s, on @%s:%d.",
		code, lua.BeforeNUL(text), s.SHA, raised.Source, raised.Line))
}
