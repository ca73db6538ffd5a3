package collections_test

import (
	"bufio"
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/command/collections"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// database runs commands on keys in memory. The differential test compares their replies with those of Redis.
type database struct {
	command.Env
	t          *testing.T
	table      *command.Table
	keys       map[string]coord.State
	maxMembers int
	seed       uint64
}

func newDatabase(t *testing.T, maxMembers int) *database {
	return &database{
		t:          t,
		table:      command.NewTable(collections.Families()...),
		keys:       map[string]coord.State{},
		maxMembers: maxMembers,
	}
}

func (*database) Own(argument []byte) []byte { return bytes.Clone(argument) }
func (*database) Database() int              { return 0 }
func (d *database) MaxMembers() int          { return d.maxMembers }
func (d *database) Seed() uint64             { d.seed++; return d.seed }

// do runs a command, and checks what must hold for all: its task is pure and independent of the
// buffer of the arguments, it stores only valid collections, and an error changes nothing.
func (d *database) do(line string) resp.Reply {
	d.t.Helper()
	buffer := []byte(line)
	args := bytes.Split(buffer, []byte(" "))
	cmd := d.table.Lookup(args[0])
	task := cmd.Parse(d, args)
	run := func() (resp.Reply, map[string]coord.Mutation) {
		changes, reply := command.Atomically(func(key string) (coord.State, bool) { return d.keys[key], true },
			time.Unix(1, 0), nil, task.RunOn)
		return reply, changes
	}
	reply, changes := run()
	text := encoded(reply)
	clear(buffer)
	reply, again := run()
	if encoded(reply) != text || !reflect.DeepEqual(again, changes) {
		d.t.Fatalf("%.80q has another result when it runs again", line)
	}
	if len(changes) > 0 && (reply.IsError() || !cmd.Is(command.Write)) {
		d.t.Fatalf("%.80q replies %s, and changes %v", line, text, changes)
	}
	for key, change := range changes {
		delete(d.keys, key)
		if change.Kind == coord.MutationSet {
			d.keys[key] = coord.State{Exists: true, Value: change.Value, Type: change.Type, Expires: change.Expires}
			if err := collection.Validate(change.Type, change.Value, 0); err != nil {
				d.t.Fatalf("%.80q: %v", line, err)
			}
		}
	}
	return reply
}

// encoded returns a reply in RESP3, with spaces for line breaks.
func encoded(reply resp.Reply) string {
	var b strings.Builder
	w := bufio.NewWriter(&b)
	reply.Encode(w, true)
	_ = w.Flush()
	return strings.ReplaceAll(b.String(), "\r\n", " ")
}

// expect runs commands. Each is followed by " -> " and the beginning of its encoded reply.
func (d *database) expect(lines ...string) {
	d.t.Helper()
	for _, line := range lines {
		line, want, _ := strings.Cut(line, " -> ")
		if got := encoded(d.do(line)); !strings.HasPrefix(got, want) {
			d.t.Errorf("%.80s: got %.200q, want %q", line, got, want)
		}
	}
}

// examples use the keys h, s, z and l, which have the types of these initials.
func examples() []string {
	return []string{
		"HSET h b 1 a 2 b 3 -> :2", "HINCRBYFLOAT h c 1000.1 -> $22 1000.09999999999999998",
		"HINCRBY h a 9223372036854775806 -> -ERR increment or",
		"HDEL h c c x -> :1", "HGETALL h -> %2 $1 b $1 3 $1 a $1 2", "HSCAN h 7 MATCH a* NOVALUES -> *2 $1 0 *1 $1 a",
		"HRANDFIELD h -3 WITHVALUES -> *3 *2",
		"SADD s 10 -2 9 -11 9 -> :4", "SMEMBERS s -> ~4 $3 -11 $2 -2 $1 9 $2 10", "SMOVE s h 9 -> -WRONGTYPE",
		"SINTERCARD 2 s s LIMIT 3 -> :3", "SPOP s 0 -> ~0",
		"ZADD z 2 b 0x10 9 2 a -> :3", "ZADD z GT INCR 0 a -> _", "ZADD z 1 c x d -> -ERR value is not a valid float",
		"ZRANK z b WITHSCORE -> *2 :1 ,2",
		"ZRANGE z (16 -inf BYSCORE REV LIMIT 1 5 WITHSCORES -> *1 *2 $1 a ,2", "ZLEXCOUNT z - + -> :3",
		"ZINTER 2 z s WEIGHTS 2 0.5 WITHSCORES -> *1 *2 $1 9 ,32.5",
		"ZRANGESTORE y z 0 1 REV -> :2", "ZMPOP 2 x y MAX COUNT 9 -> *2 $1 y *2 *2 $1 9 ,16 *2 $1 b ,2",
		"ZDIFFSTORE y 2 z z -> :0",
		"LPUSH l a b a c -> :4", "LPOS l a RANK -1 COUNT 0 -> *2 :3 :1", "LREM l -1 a -> :1",
		"LMOVE l l LEFT RIGHT -> $1 c", "LINSERT l AFTER a d -> :4",
		"LSET l 4294967296 x -> -ERR index out of range", "LTRIM l 1 -1 -> +OK", "LRANGE l 0 -1 -> *3 $1 d $1 b $1 c",
		"LMPOP 2 x l RIGHT -> *2 $1 l *1 $1 c",
	}
}

func TestExamples(t *testing.T) { newDatabase(t, 100).expect(examples()...) }

func TestMemberLimit(t *testing.T) {
	const refused = " would have 4 members, want at most 3 (redis.max_members)"
	d := newDatabase(t, 3)
	d.expect("HSET h a 1 b 1 c 1 a 2 -> :3", "HSET h a 3 d 1 -> -ERR the hash"+refused,
		"HINCRBY h d 1 -> -ERR the hash"+refused,
		"SADD s a b c -> :3", "SADD t d -> :1", "SMOVE t s d -> -ERR the set"+refused,
		"SUNIONSTORE u s t -> -ERR the set"+refused, "SUNION s t -> ~4",
		"ZADD z 1 a 1 b 1 c 1 d -> -ERR the zset"+refused, "ZUNIONSTORE z 2 s t -> -ERR the zset"+refused,
		"RPUSH l a b c -> :3", "RPUSH m d -> :1", "RPOPLPUSH m l -> -ERR the list"+refused, "RPOPLPUSH l l -> $1 c")
	d.maxMembers = 1
	d.expect("HLEN h -> :3", "HSET h a 4 -> :0", "HDEL h a -> :1",
		"HSET h a 4 -> -ERR the hash would have 3 members, want at most 1", "LPOP l -> $1 c")
}

func TestExpiry(t *testing.T) {
	const expires = 5e9
	for line, want := range map[string]int64{
		"RPUSH l b":            expires,
		"LMOVE l l LEFT RIGHT": expires,
		"SMOVE s s a":          expires,
		"SUNIONSTORE s s":      0,
		"ZUNIONSTORE l 1 s":    0,
	} {
		d := newDatabase(t, 10)
		d.expect("RPUSH l a -> :1", "SADD s a -> :1")
		for key, state := range d.keys {
			state.Expires = expires
			d.keys[key] = state
		}
		d.do(line)
		if got := d.keys[strings.Fields(line)[1]]; !got.Exists || got.Expires != want {
			t.Errorf("after %s: %+v, want the expiry %d", line, got, want)
		}
	}
}

func TestDamagedValue(t *testing.T) {
	d := newDatabase(t, 10)
	d.keys["s"] = coord.State{Exists: true, Type: coord.TypeSet, Value: []byte("\x01\x02\x01a")}
	const failure = " -> -ERR the stored value cannot be read"
	d.expect("SADD s a"+failure, "SCARD s"+failure, "SUNIONSTORE t s"+failure, "SADD t a -> :1",
		"SUNIONSTORE s t -> :1", "SCARD s -> :1")
}

func TestWorkIsBounded(t *testing.T) {
	d := newDatabase(t, 10)
	d.expect("HSET h f "+strings.Repeat("v", 1<<18)+" -> :1", "SADD s "+strings.Repeat("m", 1<<18)+" -> :1",
		"HMGET h"+strings.Repeat(" f", 257)+" -> -ERR the reply would have",
		"SRANDMEMBER s -257 -> -ERR the reply would have",
		"HRANDFIELD h -100001 -> -ERR the count is -100001, want at least -100000",
		"SUNION"+strings.Repeat(" s", 257)+" -> -ERR the keys of the command hold more than",
		"SSCAN s 0 MATCH *"+strings.Repeat("m", 20)+"x -> -ERR the pattern needs more than",
		"SSCAN s 0 MATCH *"+strings.Repeat("x", 600)+" -> *2 $1 0 *0",
		"SSCAN s 0 MATCH "+strings.Repeat("m", 600)+"* -> *2 $1 0 *1",
		"SSCAN s 0 MATCH "+strings.Repeat("m", 1025)+"* -> -ERR the pattern matches more than")
}

func TestRandomCommandsReachEveryMember(t *testing.T) {
	for line, distinct := range map[string]int{
		"SRANDMEMBER s": 4, "SRANDMEMBER s 2": 12, "SRANDMEMBER s -2": 16, "SPOP s": 4, "SPOP s 2": 12,
	} {
		d := newDatabase(t, 10)
		seen := map[string]bool{}
		for range 200 {
			d.do("SADD s 1 2 3 4")
			reply := d.do(line)
			seen[encoded(reply)] = true
			if strings.HasPrefix(line, "SPOP") {
				popped := append(reply.Elements(), reply)[0]
				d.expect("SISMEMBER s " + popped.Text() + " -> :0")
			}
		}
		if len(seen) != distinct {
			t.Errorf("%s has %d different replies, want %d: %v", line, len(seen), distinct, seen)
		}
	}
}

// FuzzCommands runs any arguments on small collections. The method do has the checks.
func FuzzCommands(f *testing.F) {
	var names []string
	for _, family := range collections.Families() {
		for _, c := range family.Commands {
			names = append(names, c.Name)
		}
	}
	for _, example := range examples() {
		line, _, _ := strings.Cut(example, " -> ")
		name, args, _ := strings.Cut(line, " ")
		f.Add(uint8(slices.Index(names, strings.ToLower(name))), args)
	}
	f.Fuzz(func(t *testing.T, n uint8, args string) {
		d := newDatabase(t, 6)
		d.expect("HSET h a 1 b x -> :2", "SADD s 1 9 a -> :3", "ZADD z -inf a 1 b 1 9 -> :3", "RPUSH l a b a -> :3")
		d.do(names[int(n)%len(names)] + " " + args)
	})
}
