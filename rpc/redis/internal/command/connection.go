package command

import (
	"strconv"

	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// connectionCommands returns the connection commands that scripts may call, too.
func connectionCommands() []Command {
	const noReplicas = "The reply is `OK`, and nothing changes: every coordinator reads and writes."
	return []Command{
		New("ping", -1, 0, parsePing).Except("The reply is `LOADING` until the coordinator can serve keys."),
		New("echo", 2, 0, parsePing),
		New("readonly", 1, 0, parseNoOp).Except(noReplicas),
		New("readwrite", 1, 0, parseNoOp).Except(noReplicas),
		New("select", 2, 0, parseSelect).
			Except("After it has failed, commands on keys fail until it succeeds, so that a client which ignores the " +
				"error cannot use the wrong database."),
	}
}

func parseNoOp(Env, [][]byte) Task { return Replied(resp.OK()) }

// parsePing is the parser of PING and ECHO.
func parsePing(env Env, args [][]byte) Task {
	switch len(args) {
	case 1:
		return Replied(resp.Status("PONG"))
	case 2:
		return Replied(resp.Bulk(env.Own(args[1])))
	}
	return BadArguments(ArityError("ping"))
}

func parseSelect(env Env, args [][]byte) Task {
	db, rejection := parseDatabase(args[1])
	if rejection != "" {
		return BadArguments(rejection)
	}
	env.Select(db)
	return Replied(resp.OK())
}

func parseDatabase(text []byte) (db int, rejection string) {
	switch n, valid := entry.ParseNumber(text); {
	case !valid:
		return 0, NotIntegerError
	case n != int64(int32(n)):
		return 0, "ERR value is out of range, value must between -2147483648 and 2147483647"
	case n < 0 || n >= keyname.Databases:
		return 0, "ERR DB index is out of range"
	default:
		return int(n), ""
	}
}

func parseTime(env Env, _ [][]byte) Task {
	now := env.Now()
	return Replied(resp.Array(resp.String(strconv.FormatInt(now.Unix(), 10)),
		resp.String(strconv.Itoa(now.Nanosecond()/1000))))
}
