//go:build ci || soak

package differential

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/backends/redistest"
	"github.com/pairdb/coordinator/ops/pairdbtest"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// reply is a reply as it was sent.
type reply struct {
	kind  byte    // its first byte, such as '$'
	text  string  // the rest of its line, or the bytes of a string; empty for an aggregate
	items []reply // of an aggregate; keys and values alternate in a map
}

func (r reply) String() string {
	if r.items != nil {
		return fmt.Sprintf("%c%v", r.kind, r.items)
	}
	return fmt.Sprintf("%c%q", r.kind, r.text)
}

// isNull reports whether the reply is a null of any kind.
func (r reply) isNull() bool { return r.kind == '_' || r.kind == nullBulk || r.kind == nullArray }

// The kinds of the two nulls of RESP2.
const (
	nullBulk  = 'n'
	nullArray = 'N'
)

// connection is a connection to a server.
type connection struct {
	conn net.Conn
	in   *bufio.Reader
}

func dial(t *testing.T, address string) *connection {
	conn, err := net.Dial("tcp", address)
	must.Succeed(t, err)
	t.Cleanup(func() { conn.Close() })
	return &connection{conn, bufio.NewReader(conn)}
}

// send sends a pipeline. Both servers read all of it even if nobody reads their replies.
func (c *connection) send(t *testing.T, commands []command) {
	var b []byte
	for _, command := range commands {
		b = fmt.Appendf(b, "*%d\r\n", len(command.args))
		for _, argument := range command.args {
			b = fmt.Appendf(b, "$%d\r\n%s\r\n", len(argument), argument)
		}
	}
	must.Succeed(t, c.conn.SetDeadline(time.Now().Add(2*time.Minute)))
	_, err := c.conn.Write(b)
	must.Succeed(t, err)
}

func (c *connection) read(t *testing.T) reply {
	line, err := c.in.ReadString('\n')
	must.Succeed(t, err)
	r := reply{kind: line[0], text: strings.TrimSuffix(line[1:], "\r\n")}
	switch n, _ := strconv.Atoi(r.text); {
	case line == "$-1\r\n":
		return reply{kind: nullBulk}
	case line == "*-1\r\n":
		return reply{kind: nullArray}
	case r.kind == '$' || r.kind == '=':
		data := make([]byte, n+2)
		_, err := io.ReadFull(c.in, data)
		must.Succeed(t, err)
		r.text = string(data[:n])
	case r.kind == '*' || r.kind == '~' || r.kind == '%':
		if r.kind == '%' {
			n *= 2
		}
		r.text = ""
		r.items = make([]reply, n)
		for i := range r.items {
			r.items[i] = c.read(t)
		}
	}
	return r
}

func (c *connection) do(t *testing.T, args ...string) reply {
	c.send(t, []command{cmd(args...)})
	return c.read(t)
}

// pair is a connection to a coordinator, and one to Redis.
type pair struct {
	ours, redis *connection
	protocol    string
}

// inBothProtocols runs a test with new servers in RESP2 and in RESP3.
func inBothProtocols(t *testing.T, test func(t *testing.T, p *pair)) {
	binary := referenceBinary(t)
	for _, protocol := range []string{"2", "3"} {
		t.Run("RESP"+protocol, func(t *testing.T) {
			t.Parallel()
			p := &pair{
				dial(t, pairdbtest.Start(t).Redis),
				dial(t, redistest.Start(t, redistest.Options{Binary: binary}).Addr()), protocol,
			}
			p.reset(t)
			test(t, p)
		})
	}
}

// referenceBinary returns a redis-server that is new enough. Older ones lack commands, and print scores differently.
func referenceBinary(t *testing.T) string {
	binary := cmp.Or(os.Getenv("PAIRDB_TEST_REDIS"), "redis-server")
	version := make([]int, 2)
	out, err := exec.Command(binary, "--version").Output()
	if err == nil {
		_, err = fmt.Sscanf(string(out), "Redis server v=%d.%d", &version[0], &version[1])
	}
	if slices.Compare(version, []int{8, 8}) >= 0 {
		return binary
	}
	problem := fmt.Sprintf("%s has version %d.%d (error: %v); set PAIRDB_TEST_REDIS to the redis-server of Redis 8.8 "+
		"or later", binary, version[0], version[1], err)
	if os.Getenv("CI") == "true" {
		t.Fatal(problem)
	}
	fmt.Fprintf(os.Stderr, "SKIPPED %s: %s\n", t.Name(), problem)
	t.Skip(problem)
	return ""
}

// reset gives both servers the same state.
func (p *pair) reset(t *testing.T) {
	for _, c := range []*connection{p.ours, p.redis} {
		c.do(t, "RESET")
		c.do(t, "FLUSHALL")
		c.do(t, "HELLO", p.protocol)
	}
}

// compare sends a pipeline to both servers, and reports whether their replies agree. Otherwise
// it fails the test with the first difference, and resets the servers.
func (p *pair) compare(t *testing.T, commands []command) (agree bool) {
	p.ours.send(t, commands)
	p.redis.send(t, commands)
	agree = true
	var queued []command
	for i, c := range commands {
		got := p.ours.read(t)
		want := p.redis.read(t)
		switch name := strings.ToUpper(c.args[0]); {
		case want.kind == '+' && want.text == "QUEUED":
			queued = append(queued, c)
			c.same = equal
		case name == "MULTI" && want.kind == '+':
			queued = nil
		case name == "EXEC" && want.kind == '*' && got.kind == '*' && len(got.items) == len(want.items):
			for n := range want.items {
				c = queued[n]
				if !c.agrees(got.items[n], want.items[n]) {
					got, want = got.items[n], want.items[n]
					break
				}
				c.same = func(reply, reply) bool { return true }
			}
		}
		if agree && !c.agrees(got, want) {
			agree = false
			t.Errorf("%v\n  got   %.1000v\n  Redis %.1000v\n  after %v", c, got, want, related(commands[:i], c))
		}
	}
	if !agree {
		p.reset(t)
	}
	return agree
}

// related returns the last commands that have named the first argument of c, or have changed the connection.
func related(earlier []command, c command) []command {
	found := slices.DeleteFunc(slices.Clone(earlier), func(e command) bool {
		return !slices.Contains([]string{"SELECT", "WATCH", "MULTI", "EXEC", "DISCARD"}, e.args[0]) &&
			len(c.args) > 1 && !slices.Contains(e.args, c.args[1])
	})
	return found[max(0, len(found)-8):]
}
