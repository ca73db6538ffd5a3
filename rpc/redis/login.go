package redis

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// defaultTenant is the tenant of clients that name none.
const defaultTenant = "default"

// maxClientName is the size limit of the name of a connection in bytes.
const maxClientName = 1 << 10

func parseQuit(c *connection, _ [][]byte) command.Task {
	c.ending = true
	return command.Replied(resp.OK())
}

func parseReset(c *connection, _ [][]byte) command.Task {
	c.discard()
	c.resp3 = false
	c.name = ""
	c.session.tenant = defaultTenant
	c.session.noTenant = false
	c.Select(0)
	caller, err := c.session.gate.Authenticate(noToken)
	c.session.caller = caller
	c.deny(err)
	return command.Replied(resp.Status("RESET"))
}

func parseAuth(c *connection, args [][]byte) command.Task {
	user := []byte(nil)
	password := args[1]
	switch len(args) {
	case 2:
	case 3:
		user = args[1]
		password = args[2]
	default:
		return command.BadArguments(command.SyntaxError)
	}
	return command.Replied(c.authenticate(string(user), string(password)))
}

// namesOtherTenant reports whether an AUTH or HELLO command, even if malformed, asks for another tenant.
func (c *connection) namesOtherTenant(cmd *command.Command, args [][]byte) bool {
	at := slices.IndexFunc(args, func(argument []byte) bool { return bytes.EqualFold(argument, []byte("auth")) })
	if at < 0 || cmd.Name == "reset" || len(args) < at+3 {
		return false
	}
	user := string(args[at+1])
	return user != "" && user != defaultTenant && user != c.session.tenant
}

// authenticate selects the tenant that the user name stands for. The password is a token.
func (c *connection) authenticate(user, password string) resp.Reply {
	tenant := user
	caller, err := c.session.gate.Authenticate(entry.Token{Text: password, Want: noToken.Want})
	if errors.Is(err, auth.ErrNoKeySet) {
		return c.postponeLogin(err)
	}
	if err == nil {
		if user == "" || user == defaultTenant {
			tenant = cmp.Or(caller.OnlyTenant(), defaultTenant)
		}
		err = c.session.gate.SignIn(c.session.ctx, caller, tenant)
	}
	if err != nil {
		c.session.fail(err, true)
		return resp.Error("WRONGPASS " + err.Error())
	}
	if !c.acquire(caller, tenant) {
		return resp.Error(tooManyClients)
	}
	c.session.tenant = tenant
	c.session.caller = caller
	if caller != nil { // Without authentication, the password means nothing.
		c.expires = expiryOf(password)
	}
	c.denied = nil
	c.session.noTenant = false
	return resp.OK()
}

// postponeLogin answers a token that cannot be verified yet. After WRONGPASS, a client would give up.
func (c *connection) postponeLogin(err error) resp.Reply {
	failed := c.session.fail(err, true)
	if c.session.caller != nil {
		// The pipeline's other commands may run with the earlier token, so the client must not repeat them.
		return rejection(failed)
	}
	c.denied = err
	return postponement(failed)
}

// loginPostponed reports whether the connection lacks a caller only because its token could not be verified yet.
func (c *connection) loginPostponed() bool {
	return c.session.caller == nil && errors.Is(c.denied, auth.ErrNoKeySet)
}

// noToken is the empty token of a client that has not sent AUTH.
var noToken = entry.Token{Want: "AUTH with a token as the password"}

func parseHello(c *connection, args [][]byte) command.Task {
	version := int64(2)
	name := c.name
	user := ""
	password := ""
	auth := false
	if c.resp3 {
		version = 3
	}
	if len(args) > 1 {
		var valid bool
		version, valid = entry.ParseNumber(args[1])
		if !valid {
			return command.BadArguments("ERR Protocol version is not an integer or out of range")
		}
		if version != 2 && version != 3 {
			return command.BadArguments("NOPROTO unsupported protocol version")
		}
	}
	for i := 2; i < len(args); i++ {
		switch option := strings.ToUpper(string(args[i])); {
		case option == "AUTH" && i+2 < len(args):
			user = string(args[i+1])
			password = string(args[i+2])
			auth = true
			i += 2
		case option == "SETNAME" && i+1 < len(args):
			name = string(args[i+1])
			if !validName(name) {
				return command.BadArguments(invalidName)
			}
			i++
		default:
			return command.BadArguments("ERR Syntax error in HELLO option '" + resp.Printable(args[i]) + "'")
		}
	}
	if auth {
		if reply := c.authenticate(user, password); reply.IsError() {
			return command.Replied(reply)
		}
	}
	if c.denied != nil {
		c.count(rejections.Unauthenticated)
		return command.Replied(resp.Error("NOAUTH HELLO must be called with the client already authenticated, " +
			"otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select " +
			"the RESP protocol version at the same time"))
	}
	c.resp3 = version == 3
	c.name = name
	return command.Replied(resp.Map(
		resp.String("server"), resp.String("redis"), resp.String("version"), resp.String(redisVersion),
		resp.String("proto"), resp.Integer(version), resp.String("id"), resp.Integer(c.id),
		resp.String("mode"), resp.String("standalone"), resp.String("role"),
		resp.String("master"), resp.String("modules"), resp.Array(),
	))
}

const invalidName = "ERR Client names cannot contain spaces, newlines or special characters, or more than 1024 bytes."

func validName(name string) bool {
	return len(name) <= maxClientName && !strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r > '~' })
}

func parseClient(c *connection, args [][]byte) command.Task {
	switch sub := strings.ToUpper(string(args[1])); {
	case sub == "SETINFO" && len(args) == 4, (sub == "NO-EVICT" || sub == "NO-TOUCH") && len(args) == 3:
		return command.Replied(resp.OK())
	case sub == "SETNAME" && len(args) == 3:
		if !validName(string(args[2])) {
			return command.BadArguments(invalidName)
		}
		c.name = string(args[2])
		return command.Replied(resp.OK())
	case sub == "GETNAME" && len(args) == 2:
		if c.name == "" {
			return command.Replied(resp.Null())
		}
		return command.Replied(resp.String(c.name))
	case sub == "ID" && len(args) == 2:
		return command.Replied(resp.Integer(c.id))
	case (sub == "INFO" || sub == "LIST") && len(args) == 2:
		return command.Replied(resp.Verbatim(fmt.Appendf(nil, "id=%d addr=%s laddr=%s name=%s flags=N db=%d\n",
			c.id, c.session.Peer(), c.conn.LocalAddr(), c.name, c.db)))
	case sub == "HELP" && len(args) == 2:
		return command.Help("CLIENT", "GETNAME", "ID", "INFO", "LIST", "NO-EVICT (ON|OFF)",
			"NO-TOUCH (ON|OFF)", "SETINFO <option> <value>", "SETNAME <name>")
	case sub == "MAINT_NOTIFICATIONS":
		// Many clients try this CLIENT subcommand on connecting.
		// Redis rejects it too, so the metrics count no rejection.
		return command.Replied(resp.Error("ERR unknown subcommand '" + resp.Printable(args[1]) + "'. Try CLIENT HELP."))
	case sub == "TRACKING" || sub == "CACHING":
		return command.Refused(resp.Unsupported,
			"client-side caching is not supported; switch it off in the client (rueidis and valkey-go: DisableCache)")
	case slices.Contains([]string{"SETINFO", "SETNAME", "GETNAME", "ID", "INFO", "NO-EVICT", "NO-TOUCH", "HELP"}, sub):
		return command.BadArguments(command.ArityError("client|" + strings.ToLower(sub)))
	}
	return command.Refused(resp.Unsupported, "unknown subcommand '"+resp.Printable(args[1])+"'. Try CLIENT HELP.")
}
