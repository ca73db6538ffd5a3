package parity

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/redis"
)

// eval returns an EVAL whose arguments are all KEYS.
func eval(source string, keys ...string) []string {
	return append([]string{"EVAL", source, strconv.Itoa(len(keys))}, keys...)
}

func numbered(prefix string, n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprint(prefix, i+1))
	}
	return keys
}

// expectReply sends a command, whose reply must contain a text.
func (c *redisClient) expectReply(command []string, want string) {
	c.site.t.Helper()
	if got := fmt.Sprint(c.do(command...)); !strings.Contains(got, want) {
		c.site.t.Errorf("%.120q: got %.200s, want %s", command, got, want)
	}
}

// An error that recommends HELP leads to a list of subcommands.
func TestHelpOfSubcommands(t *testing.T) {
	withRedis(t, settings{}, func(_ *site, c *redisClient) {
		for command, listed := range map[string]string{
			"SCRIPT": "LOAD <script>", "CLIENT": "SETNAME <name>", "COMMAND": "GETKEYS <command>",
		} {
			c.expectReply([]string{command, "unknown"}, "Try "+command+" HELP.")
			c.expectReply([]string{command, "help"}, listed)
			c.expectReply([]string{command, "help", "x"}, "wrong number of arguments")
		}
	})
}

func (s *site) transactions() uint64 {
	all := s.Engine().Counters().Transactions
	return all.Committed + all.Unchanged + all.NotApplied + all.InDoubt
}

// busy is Lua code that needs more than the small budget.
const busy = " for i = 1, 20000 do end "

func TestScriptIsATransactionOnlyIfItMustBe(t *testing.T) {
	const incr = "return redis.call('incr', KEYS[1])"
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		for _, example := range []struct {
			commands     [][]string
			want         string
			transactions uint64
		}{
			// The limits admit a script without keys as an empty transaction.
			{[][]string{eval("return #KEYS", "a", "b")}, "2", 1},
			{[][]string{eval(incr, "a", "1700000000", strings.Repeat("no key", 1000))}, "1", 0},
			{[][]string{eval("redis.call('incr', 'a') return redis.call('expire', 'a', 100)")}, "1", 0},
			{[][]string{{"EVAL_RO", "return redis.call('get', KEYS[2])", "2", "b", "a"}}, "2", 0},
			{[][]string{{"MULTI"}, {"INCR", "a"}, eval(incr, "a", "b"), eval("return 0"), {"EXEC"}}, "[3 4 0]", 0},
			{[][]string{eval("redis.call('incr', KEYS[2]) "+incr, "a", "b")}, "5", 1},
			{[][]string{eval("redis.call('incr', KEYS[1])"+busy+incr, "a")}, "7", 1},
			{[][]string{eval(busy+incr, "a")}, "8", 1},
			{[][]string{eval(busy + "return 0")}, "0", 1},
			{
				[][]string{
					{"MULTI"}, {"INCR", "a"}, eval("redis.call('get', 'a') return redis.call('incr', 'b')"), {"EXEC"},
				}, "[9 2]", 1,
			},
			{[][]string{{"MGET", "a", "b"}}, "[9 2]", 1},
		} {
			before := s.transactions()
			replies := c.pipeline(example.commands...)
			got := fmt.Sprint(replies[len(replies)-1])
			n := s.transactions() - before
			if got != example.want || n != example.transactions {
				s.t.Errorf("%.80q: got %s with %d transactions", example.commands, got, n)
			}
		}
	})
}

// connectWith connects to another Redis server on the gate of the site.
func (s *site) connectWith(options redis.Options) (*redis.Server, *redisClient) {
	options.Gate = s.gate
	server, err := redis.New(options)
	must.Succeed(s.t, err)
	listener := bufconn.Listen(socketBytes)
	s.listeners[rejections.Redis] = listener
	go func() { _ = server.Serve(closable{listener}) }() // it ends when the gate drains
	return server, connectRedis(s, "").(*redisClient)
}

func TestScriptsCanBeTurnedOff(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		_, c := s.connectWith(redis.Options{NoScripts: true})
		const off = " -> ERR scripts are turned off by the setting redis.scripts"
		c.expect("EVAL return 0"+off, "EVALSHA_RO x 0"+off, "MULTI -> OK", "SCRIPT LOAD return"+off,
			"EXEC -> EXECABORT")
	})
}

func TestEachScriptCountsOnce(t *testing.T) {
	withRedis(t, settings{}, func(s *site, _ *redisClient) {
		server, c := s.connectWith(redis.Options{})
		c.pipeline(
			eval("return 1"), eval("redis.call('incr', 'a')"),
			eval("redis.call('incr', 'a') redis.call('incr', 'b')"+busy),
			eval("redis.call('get', 'a') error('x')"), eval("no Lua"), eval("string.rep('a', 2e8)"),
			[]string{"EVALSHA", "unknown", "0"},
		)
		c.block(eval("return 1"), eval("error('x')"))
		if got := fmt.Sprint(server.Scripts()); got != "map[bound_exceeded:1 error:3 noscript:1 ok:4]" {
			s.t.Errorf("got %s", got)
		}
	})
}

func TestFoundKeysCountInTheTenantsRate(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		s.limit(coord.LimitsChange{OperationsPerSecond: new(int64(10))})
		c.expectReply(eval("redis.call('set', 'a', 1)"+busy+"redis.call('del', unpack(KEYS))", numbered("k", 200)...),
			"RATE_LIMIT_EXCEEDED")
		time.Sleep(time.Minute)
		c.expect("EXISTS a -> 0")
		deletion := eval(busy+"return redis.call('del', unpack(KEYS))", numbered("k", 40)...)
		c.expectReply(deletion, "0")
		c.expectReply(deletion, "RATE_LIMIT_EXCEEDED")
	})
}

func TestArgumentsOfScriptsCountInTheTenantsRate(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		s.limit(coord.LimitsChange{BytesPerSecond: new(int64(1000))})
		set := append(eval("return redis.call('set', KEYS[1], ARGV[1])", "a"), strings.Repeat("v", 5000))
		c.expectReply(set, "OK")
		c.expectReply(set, "RATE_LIMIT_EXCEEDED")
	})
}

func TestScriptsInAPipeline(t *testing.T) {
	withRedis(t, settings{}, func(s *site, c *redisClient) {
		const add = "redis.call('append',KEYS[1],'s')return(redis.call('append',KEYS[2],'s'))"
		c.expect("SET b x -> OK", "EVAL "+add+" 2 a b -> 2", "APPEND b y -> 3",
			"EVAL return(redis.call('get','b')) 0 -> xsy", "SET b z -> OK", "MGET a b -> [s z]")

		var scripts [][]string
		for _, key := range numbered("k", 20) {
			scripts = append(scripts, eval("return redis.call('incr', KEYS[1])", key))
		}
		began := time.Now()
		c.pipeline(scripts[0])
		one := time.Since(began)
		c.pipeline(scripts[1:]...)
		if time.Since(began) > 5*one {
			s.t.Errorf("one script takes %v of virtual time, and all take %v", one, time.Since(began))
		}
	})
}

// TestScriptsAreAtomic moves units between accounts through two coordinators. No script may see another total.
func TestScriptsAreAtomic(t *testing.T) {
	const (
		transfer = "if tonumber(redis.call('get', KEYS[1])) < 1 then return 0 end redis.call('decr', " +
			"KEYS[1]) redis.call('incr', KEYS[2]) return 1"
		total   = "local sum = 0 for _, key in ipairs(KEYS) do sum = sum + redis.call('get', key) end return sum"
		count   = "local n = (redis.call('get', KEYS[1]) or 0) + 1 redis.call('set', KEYS[1], n) return n"
		clients = 4
		rounds  = 10
	)
	t.Parallel()
	cluster.InVirtualTime(t, func(t *testing.T) {
		cl := newCluster(t, cluster.Config{Latency: 100 * time.Microsecond}, 1)
		sites := []*site{
			newSite(t, cl, cl.Engine(), settings{}), newSite(t, cl, cl.AddCoordinator(nil).Engine(), settings{}),
		}
		accounts := cl.Fill("account", 3, "2")
		var all sync.WaitGroup
		moved := make([]int, clients)
		for i := range clients {
			c := connectRedis(sites[i%2], "").(*redisClient)
			all.Go(func() {
				for round := range rounds {
					if c.do(eval(transfer, accounts[(i+round)%3], accounts[(i+round+1)%3])...) == "1" {
						moved[i]++
					}
					c.expectReply(eval(total, accounts...), "6")
					c.do(eval(count, "counter")...)
				}
			})
		}
		all.Wait()
		connectRedis(sites[0], "").(*redisClient).expect(fmt.Sprint("GET counter -> ", clients*rounds))
		if slices.Contains(moved, 0) {
			t.Errorf("transfers by client: %v", moved)
		}
	})
}
