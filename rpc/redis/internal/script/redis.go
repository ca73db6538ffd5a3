package script

import (
	"math"
	"strings"

	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

// session is the state of the Lua table redis during one execution of a script.
type session struct {
	host  Host
	resp3 bool // resp3 is set if the script wants the replies of commands as in RESP3.
}

// logWarning is the value of redis.LOG_WARNING, and replicateAll the value of redis.REPL_ALL.
const (
	logWarning   = 3
	replicateAll = 3
)

func redisTable() *lua.Table {
	fields := map[string]lua.Value{
		"LOG_DEBUG": 0.0, "LOG_VERBOSE": 1.0, "LOG_NOTICE": 2.0, "LOG_WARNING": float64(logWarning),
		"REPL_NONE": 0.0, "REPL_AOF": 1.0, "REPL_SLAVE": 2.0, "REPL_REPLICA": 2.0, "REPL_ALL": float64(replicateAll),
		"REDIS_VERSION": "7.2.0", "REDIS_VERSION_NUM": float64(0x070200),
	}
	for name, f := range map[string]func(lua.Call) []lua.Value{
		"call": call, "pcall": protectedCall, "error_reply": errorReply, "status_reply": statusReply,
		"sha1hex": sha1Hex, "log": log, "setresp": setProtocol, "set_repl": setReplication, "acl_check_cmd": mayCall,
		"replicate_commands": func(c lua.Call) []lua.Value { return c.Return(true) },
		"breakpoint":         func(c lua.Call) []lua.Value { return c.Return(false) },
		"debug":              func(lua.Call) []lua.Value { return nil },
	} {
		fields[name] = lua.Native(f)
	}
	return lua.Frozen(fields)
}

// require raises the Lua error {err = text}, the form that Redis uses, unless condition holds.
func require(c lua.Call, condition bool, text string) {
	if !condition {
		c.Raise(tagged(c.Machine, "err", text))
	}
}

// A script's budget is charged these amounts for each Redis command and each argument, regardless of size.
const (
	commandSteps  = 150
	argumentSteps = 20
)

// execute runs the Redis command that the call's arguments spell out.
func execute(c lua.Call) resp.Reply {
	if len(c.Args) == 0 {
		return resp.Error("ERR Please specify at least one argument for this redis lib call")
	}
	c.Spend(commandSteps + argumentSteps*len(c.Args))
	args := make([][]byte, len(c.Args))
	for i, v := range c.Args {
		switch v := v.(type) {
		case string:
			c.Allocate(len(v))
			args[i] = []byte(v)
		case float64:
			args[i] = numberArgument(v)
		default:
			return resp.Error("ERR Lua redis lib command arguments must be strings or integers")
		}
	}
	reply, err := lua.Private[session](c.Machine).host.Call(c.Machine, args)
	if reply.IsRefusal() {
		err = &resp.RefusalError{Reply: reply}
	}
	if err != nil {
		lua.Abort(err)
	}
	c.CheckTime()
	return reply
}

func numberArgument(f float64) []byte {
	switch {
	case f == 0: // Both 0 and -0 become "0".
		return []byte("0")
	case math.IsNaN(f):
		return []byte(lua.FormatNumber(f, 1))
	}
	return resp.AppendDouble(nil, f)
}

func call(c lua.Call) []lua.Value {
	reply := execute(c)
	v := toValue(c.Machine, &reply, lua.Private[session](c.Machine).resp3)
	if reply.IsError() {
		c.Raise(v)
	}
	return c.Return(v)
}

func protectedCall(c lua.Call) []lua.Value {
	reply := execute(c)
	return c.Return(toValue(c.Machine, &reply, lua.Private[session](c.Machine).resp3))
}

const wrongArguments = "ERR wrong number or type of arguments"

// errorReply implements redis.error_reply. The first of several words becomes the error code.
func errorReply(c lua.Call) []lua.Value {
	text, ok := c.Arg(1).(string)
	if !ok || len(c.Args) != 1 {
		return c.Return(tagged(c.Machine, "err", wrongArguments))
	}
	c.Allocate(len(text))
	code, message, found := strings.Cut(strings.TrimPrefix(lua.BeforeNUL(text), "-"), " ")
	if !found {
		message = code
		code = "ERR"
	}
	return c.Return(tagged(c.Machine, "err", code+" "+strings.Trim(message, "\r\n")))
}

func statusReply(c lua.Call) []lua.Value {
	if _, ok := c.Arg(1).(string); !ok || len(c.Args) != 1 {
		return c.Return(tagged(c.Machine, "err", wrongArguments))
	}
	return c.Return(tagged(c.Machine, "ok", c.Args[0]))
}

func sha1Hex(c lua.Call) []lua.Value {
	require(c, len(c.Args) == 1, "ERR wrong number of arguments")
	text, _ := c.ToString(c.Args[0])
	c.Allocate(64 + len(text))
	c.Spend(30 + len(text)/4)
	return c.Return(SHA([]byte(text)))
}

// log implements redis.log, but discards the message: a script may run several times, and the log is the operator's.
func log(c lua.Call) []lua.Value {
	require(c, len(c.Args) >= 2, "ERR redis.log() requires two arguments or more.")
	level, valid := c.ToNumber(c.Args[0])
	require(c, valid, "ERR First argument must be a number (log level).")
	require(c, level > -1 && level < logWarning+1, "ERR Invalid log level.")
	return nil
}

func setProtocol(c lua.Call) []lua.Value {
	require(c, len(c.Args) == 1, "ERR redis.setresp() requires one argument.")
	version, _ := c.ToNumber(c.Args[0])
	require(c, version >= 2 && version < 4, "ERR RESP version must be 2 or 3.")
	lua.Private[session](c.Machine).resp3 = version >= 3
	return nil
}

// setReplication implements redis.set_repl, which has no effect because every change is replicated.
func setReplication(c lua.Call) []lua.Value {
	require(c, len(c.Args) == 1, "ERR redis.set_repl() requires one argument.")
	targets, _ := c.ToNumber(c.Args[0])
	require(c, targets > -1 && targets < replicateAll+1,
		"ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
	return nil
}

// mayCall implements redis.acl_check_cmd. Every known command is allowed. Grants restrict only keys, and are checked
// when a key is used.
func mayCall(c lua.Call) []lua.Value {
	require(c, len(c.Args) > 0, "ERR Please specify at least one argument for this redis lib call")
	name, _ := c.ToString(c.Args[0])
	c.Allocate(len(name))
	require(c, lua.Private[session](c.Machine).host.Knows([]byte(name)),
		"ERR Invalid command passed to redis.acl_check_cmd()")
	return c.Return(true)
}
