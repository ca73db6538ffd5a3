package parity

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/admin"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/redis"
)

func newRedisServer(gate *entry.Gate, _ *admin.Service, maxConnections int) (server, error) {
	return redis.New(redis.Options{Gate: gate, MaxConnections: maxConnections})
}

// redisClient sends a whole pipeline before it reads, and never repeats a command.
type redisClient struct {
	site *site
	conn net.Conn
	in   *bufio.Reader
}

func connectRedis(s *site, token string) client {
	c := dialRedis(s)
	if token != "" || s.verifier == nil {
		c.do("AUTH", cluster.Tenant, token)
	}
	return c
}

func dialRedis(s *site) *redisClient {
	conn := s.dial(rejections.Redis)
	return &redisClient{s, conn, bufio.NewReader(conn)}
}

// pipeline returns the replies: strings, slices, errors and nil.
func (c *redisClient) pipeline(commands ...[]string) (replies []any) {
	var b []byte
	for _, command := range commands {
		b = fmt.Appendf(b, "*%d\r\n", len(command))
		for _, argument := range command {
			b = fmt.Appendf(b, "$%d\r\n%s\r\n", len(argument), argument)
		}
	}
	_, _ = c.conn.Write(b) // reading fails, too
	for range commands {
		replies = append(replies, c.reply())
	}
	return replies
}

func (c *redisClient) do(command ...string) any { return c.pipeline(command)[0] }

func (c *redisClient) reply() any {
	line, err := c.in.ReadString('\n')
	if err != nil {
		return fmt.Errorf("ERR BROKEN: %w", err)
	}
	text := strings.TrimSpace(line[1:])
	switch n, _ := strconv.Atoi(text); {
	case line[0] == '-':
		return errors.New(text)
	case line[0] == '+' || line[0] == ':':
		return text
	case n < 0:
		return nil
	case line[0] == '$':
		data := make([]byte, n+2)
		_, _ = io.ReadFull(c.in, data)
		return string(data[:n])
	default:
		items := make([]any, n)
		for i := range items {
			items[i] = c.reply()
		}
		return items
	}
}

var (
	redisReason  = regexp.MustCompile(`^\w+ ([A-Z_]+):`)
	redisOutcome = regexp.MustCompile(`\((\w+)\)$`)
)

// redisResult returns the first error in a reply, as clients do.
func redisResult(reply any) (r result) {
	switch reply := reply.(type) {
	case []any:
		for _, item := range reply {
			r = cmp.Or(r, redisResult(item))
		}
	case error:
		r = result{reason: "INVALID_REQUEST", message: reply.Error()}
		if match := redisReason.FindStringSubmatch(r.message); match != nil {
			r.reason = match[1]
		}
		if match := redisOutcome.FindStringSubmatch(r.message); match != nil {
			r.outcome = match[1]
		}
		if strings.HasPrefix(r.message, "NOAUTH") {
			r.reason = "UNAUTHENTICATED"
		}
		if strings.HasPrefix(r.message, "EXECABORT") {
			r.outcome = "not_applied"
		}
	}
	return r
}

// redisExamples are arguments, and the commands that take them. What follows "..." is repeated for each key.
// Commands that only concern the connection, and work without a token, have none.
var redisExamples = map[string]string{
	"KEY": "get getdel delex strlen incr decr increx type persist ttl pttl expiretime pexpiretime keys hlen hkeys " +
		"hvals hgetall hrandfield " +
		"spop scard smembers srandmember sunion sinter sdiff zpopmin zpopmax zcard zrandmember lpop rpop llen",
	"KEY 1": "incrby decrby incrbyfloat delifeq expire pexpire expireat pexpireat move hdel hget hmget hexists " +
		"hstrlen hscan " +
		"srem sismember smismember sscan zrem zscore zmscore zrank zrevrank zscan lindex lpos lpushx rpushx",
	"KEY 0 1": "getrange substr hincrby hincrbyfloat zincrby zremrangebyrank zremrangebyscore zcount zrange " +
		"zrevrange zrangebyscore zrevrangebyscore " +
		"lset lrem ltrim lrange",
	"KEY - +": "zremrangebylex zlexcount zrangebylex zrevrangebylex", "KEY EX 100": "getex",
	"KEY BEFORE a b": "linsert", "KEY FIELDS 1 a": "hgetdel",
	"1 KEY": "sintercard zunion zinter zdiff zintercard", "1 KEY MIN": "zmpop", "1 KEY LEFT": "lmpop",
	"KEY KEY-new": "rename renamenx copy lcs sunionstore sinterstore sdiffstore rpoplpush", "KEY KEY-new a": "smove",
	"KEY KEY-new LEFT LEFT": "lmove",
	"KEY-new 1 KEY":         "zunionstore zinterstore zdiffstore", "KEY-new KEY 0 1": "zrangestore",

	"KEY VALUE": "getset append", "KEY VALUE XX": "set", "KEY 100000 VALUE": "setex psetex", "KEY 0 VALUE": "setrange",
	"2 KEY VALUE KEY-new VALUE": "msetex",
	"KEY-new VALUE":             "setnx msetnx sadd lpush rpush", "KEY-new 1 VALUE": "hset hmset hsetnx zadd",
	"... KEY": "mget del unlink exists touch watch", "... KEY VALUE": "mset",
	"redis.call('set',ARGV[1],ARGV[2]) 0 KEY VALUE": "eval", "redis.call('get',ARGV[1]) 0 KEY": "eval_ro",
	"unknown 0": "evalsha evalsha_ro",

	"":  "dbsize randomkey flushdb flushall multi exec discard unwatch ping info role time readonly readwrite",
	"0": "scan select echo", "ID": "client", "COUNT": "command", "GET save": "config", "EXISTS unknown": "script",
	"none": "auth hello quit reset",
}

func (c *redisClient) example(name string) string {
	for example, names := range redisExamples {
		if slices.Contains(strings.Fields(names), name) {
			return example
		}
	}
	c.site.t.Fatalf("redisExamples lacks %s", name)
	return ""
}

func expand(name, example string, keys []string, value string) []string {
	head, repeated, several := strings.Cut(example, "...")
	fill := func(text, key string) []string {
		return strings.Fields(strings.NewReplacer("KEY", key, "VALUE", value).Replace(text))
	}
	command := append([]string{name}, fill(head, keys[0])...)
	for i := 0; several && i < len(keys); i++ {
		command = append(command, fill(repeated, keys[i])...)
	}
	return command
}

func (c *redisClient) requests() (all []request) {
	for _, item := range c.do("COMMAND").([]any) {
		description := item.([]any)
		name := description[0].(string)
		flags := description[2].([]any)
		example := c.example(name)
		writes := slices.Contains(flags, "write")
		r := request{
			name:    name,
			scope:   ofSession,
			stores:  strings.Contains(example, "VALUE"),
			several: strings.Contains(example, "..."),
			atomic:  true,
		}
		if strings.Contains(example, "KEY") ||
			(!strings.HasPrefix(name, "eval") && (writes || slices.Contains(flags, "readonly"))) {
			r.scope = ofKeys
			r.writes = writes || r.stores
		}
		r.send = func(keys []string, value string) []result {
			return []result{
				redisResult(c.pipeline(expand(name, example, keys, value), []string{"DISCARD"},
					[]string{"UNWATCH"})[0]),
			}
		}
		if example != "none" {
			all = append(all, r)
		}
	}
	slices.SortFunc(all, func(a, b request) int { return cmp.Compare(a.name, b.name) })
	transaction := func(keys []string, value string) []result {
		commands := [][]string{{"MULTI"}}
		for _, key := range keys {
			commands = append(commands, []string{"SET", key, value})
		}
		return []result{redisResult(c.pipeline(append(commands, []string{"EXEC"})...))}
	}
	return append(all,
		request{name: "transaction", writes: true, stores: true, send: transaction},
		request{
			name:   "transaction of one key",
			writes: true,
			stores: true,
			send:   func(keys []string, value string) []result { return transaction(keys[:1], value) },
		},
	)
}

func (c *redisClient) emptySafeguards(key string) map[string]result {
	results := map[string]result{}
	for _, command := range [][]string{
		{"SET", key, "new", "IFEQ", ""}, {"DELIFEQ", key, ""}, {"SET", key, "new", "EX", ""}, {"SET", key, "new", ""},
	} {
		reply := c.do(command...)
		r := redisResult(reply)
		if reply == nil || reply == "0" { // it was compared with the empty value
			r.reason = "CONDITION_NOT_MET"
		}
		results[fmt.Sprintf("%q", command)] = r
	}
	results["WATCH"] = redisResult(
		c.pipeline([]string{"WATCH"}, []string{"MULTI"}, []string{"DEL", key}, []string{"EXEC"})[3])
	return results
}

func (c *redisClient) watch() bool { return false }

func (c *redisClient) Get(key string) (string, error) {
	reply := c.do("GET", key)
	value, _ := reply.(string)
	return value, redisResult(reply).err()
}

// Put uses MSET, a transaction or a pipeline.
func (c *redisClient) Put(keys, values []string) (errs []error) {
	mset := []string{"MSET"}
	commands := [][]string{}
	for i, key := range keys {
		mset = append(mset, key, values[i])
		commands = append(commands, []string{"SET", key, values[i]})
		if values[i] == "" {
			commands[i] = []string{"DEL", key}
		}
	}
	switch form := c.site.Rand.IntN(3); {
	case form == 0 && !slices.Contains(values, ""):
		return slices.Repeat([]error{redisResult(c.do(mset...)).err()}, len(keys))
	case form == 1:
		replies := c.pipeline(slices.Concat([][]string{{"MULTI"}}, commands, [][]string{{"EXEC"}})...)
		return slices.Repeat([]error{redisResult(replies[len(replies)-1]).err()}, len(keys))
	}
	for _, reply := range c.pipeline(commands...) {
		errs = append(errs, redisResult(reply).err())
	}
	return errs
}

// Swap ignores the reply to WATCH, as many clients do.
func (c *redisClient) Swap(key, value string) (expected string, err error) {
	c.do("WATCH", key)
	if expected, err = c.Get(key); err != nil {
		c.do("UNWATCH")
		return "", unsent(err)
	}
	reply := c.pipeline([]string{"MULTI"}, []string{"SET", key, value}, []string{"EXEC"})[2]
	if reply == nil {
		return expected, unsent(errors.New("the key has changed"))
	}
	return expected, redisResult(reply).err()
}
