package command

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// TestScripts calls scripts one after another with the same key.
func TestScripts(t *testing.T) {
	const (
		redlockTake    = "96da70f7716f27d278a5218544df37fd8b0a5e4c"
		redlockExtend  = "aed6f382e410db8ba7926d4e5e9aab410bf2a78a"
		redlockRelease = "e4612211c9f8f51c257e26e056b0a654b3187242"
		redsyncExtend  = "b6b55c439e02c6f52ffb8be7ec8c0d0ac816ea79"
		redsyncRelease = "e950836ed1e694540c503ef9972b8de518044d3b"
		rueidisTake    = "3875d208d9e377969d2022550302cc83ad17b584"
		rueidisForce   = "4384ed08baff4dd7071b6c78c516a2fded4ee3e7"
		redislockTake  = "80a1b5f2cfccec3b7119ba7721d2127682b691a7"
		redislockLeft  = "6484da7d58920897fdc22b7f9afd1a3d47524ea8"
		hitOnce        = "895b92e1712734e1b464999be23953485475357b"
		hitRestart     = "81dbecea94d2d10514719b20ed51faf711529d9d"
		hits           = "6aeb97ed6086dcdeafdc6fda3999a0d0e38ec96a"
		rateAllow      = "f52a5b566060d79fd321d695df55bc918339c4aa"
		rateAtMost     = "054143318f521948424aa25df61d7f7ba835a9d7"
		djangoAdd      = "f4a7da3e5d8ea3b46642af08427151cae0190400"
	)
	type call struct {
		after  time.Duration // since the call before
		script string
		args   []string
		want   resp.Reply
	}
	two := func(a, b int64) resp.Reply { return resp.Array(resp.Integer(a), resp.Integer(b)) }
	rate := func(allowed, rest int64, retry, empty string) resp.Reply {
		return resp.Array(resp.Integer(allowed), resp.Integer(rest), resp.String(retry), resp.String(empty))
	}
	soon := fmt.Sprint(time.Unix(1_800_000_060, 0).UnixMilli())
	for name, calls := range map[string][]call{
		"redlock": {
			{0, redlockTake, []string{"a", "1000"}, resp.Integer(1)},
			{0, redlockTake, []string{"b", "1000"}, resp.Integer(0)},
			{0, redlockExtend, []string{"b", "9000"}, resp.Integer(0)},
			{0, redlockExtend, []string{"a", "9000"}, resp.Integer(1)},
			{5 * time.Second, redlockTake, []string{"b", "1000"}, resp.Integer(0)},
			{0, redlockRelease, []string{"b"}, resp.Integer(0)},
			{0, redlockRelease, []string{"a"}, resp.Integer(1)},
			{0, redlockTake, []string{"b", "1000"}, resp.Integer(1)},
		},
		"redsync": {
			{0, redsyncExtend, []string{"a", "1000"}, resp.Integer(1)},
			{0, redsyncExtend, []string{"b", "1000"}, resp.Integer(0)},
			{2 * time.Second, redsyncExtend, []string{"b", "1000"}, resp.Integer(1)},
			{2 * time.Second, redsyncRelease, []string{"b"}, resp.Integer(-1)},
		},
		"rueidislock": {
			{0, rueidisTake, []string{"a", soon}, resp.OK()},
			{0, rueidisTake, []string{"a", soon}, resp.Null()},
			{time.Minute, rueidisTake, []string{"a", "1800000090000"}, resp.OK()},
			{0, rueidisForce, []string{"b", "1000"}, resp.OK()},
			{0, rueidisTake, []string{"a", soon}, resp.Null()},
		},
		"redislock": {
			{0, redislockTake, []string{"token-1", "5", "1000"}, resp.OK()},
			{0, redislockTake, []string{"token-2", "5", "2000"}, resp.OK()},
			{0, redislockTake, []string{"to", "5", "1000"}, resp.Null()},
			{0, redislockLeft, []string{"token-2"}, resp.Integer(2000)},
			{0, redislockLeft, []string{"token-1"}, resp.Integer(-3)},
		},
		"rate-limit-redis": {
			{0, hits, nil, resp.Array(resp.Null(), resp.Integer(-2))},
			{0, hitOnce, []string{"1000"}, two(1, 1000)},
			{400 * time.Millisecond, hitOnce, []string{"1000"}, two(2, 600)},
			{0, hitRestart, []string{"0", "1000"}, two(3, 600)},
			{0, hitRestart, []string{"1", "1000"}, two(4, 1000)},
			{0, hits, nil, resp.Array(resp.String("4"), resp.Integer(1000))},
			{time.Second, hitOnce, []string{"1000"}, two(1, 1000)},
		},
		"redis_rate": { // 2 at once, and 2 in 10 seconds
			{0, rateAllow, []string{"2", "2", "10", "1"}, rate(1, 1, "-1", "5")},
			{0, rateAllow, []string{"2", "2", "10", "1"}, rate(1, 0, "-1", "10")},
			{0, rateAllow, []string{"2", "2", "10", "1"}, rate(0, 0, "5", "10")},
			{4 * time.Second, rateAllow, []string{"2", "2", "10", "1"}, rate(0, 0, "1", "6")},
			{time.Second, rateAllow, []string{"2", "2", "10", "1"}, rate(1, 0, "-1", "10")},
			{time.Minute, rateAtMost, []string{"2", "2", "10", "9"}, rate(2, 0, "-1", "10")},
			{0, rateAtMost, []string{"2", "2", "10", "9"}, rate(0, 0, "5", "10")},
			{0, rateAllow, []string{"2", "0", "10", "1"}, resp.Error(errNotFloat)},
			{0, rateAllow, []string{"2", "x", "10", "1"}, resp.Error(errNotFloat)},
		},
		"django-redis": {
			{0, djangoAdd, []string{"2"}, resp.Null()},
			{0, hitOnce, []string{"1000"}, two(1, 1000)},
			{0, djangoAdd, []string{"2"}, resp.Integer(3)},
			{time.Second, djangoAdd, []string{"2"}, resp.Null()},
		},
	} {
		t.Run(name, func(t *testing.T) {
			now, state := time.Unix(1_800_000_000, 0), coord.State{}
			for i, c := range calls {
				args := make([][]byte, len(c.args))
				for j := range args {
					args[j] = []byte(c.args[j])
				}
				now = now.Add(c.after)
				if state.Expires != 0 && state.Expires <= now.UnixNano() {
					state = coord.State{}
				}
				update, got := scripts()[c.script].build(args)(&state, now)
				if !reflect.DeepEqual(got, c.want) {
					t.Fatalf("call %d: got %+v instead of %+v", i, got, c.want)
				}
				if update.Kind != coord.MutationNone {
					state = coord.State{Exists: update.Kind == coord.MutationSet, Value: update.Value, Expires: update.Expires}
				}
			}
		})
	}
}

// ownedArguments is the Env of commands whose arguments stay valid.
type ownedArguments struct{ Env }

func (ownedArguments) Own(argument []byte) []byte { return argument }

func TestEmptyComparisonsCompare(t *testing.T) {
	for name, task := range map[string]Task{
		"SET IFEQ": parseSet(ownedArguments{}, [][]byte{[]byte("SET"), []byte("k"), []byte("v"), []byte("IFEQ"), nil}),
		"DELIFEQ":  OnKey(Step{Run: deleteIfEqual(nil, 0)}),
	} {
		for _, found := range []coord.State{{}, {Exists: true, Value: []byte{}}, {Exists: true, Value: []byte("other")}} {
			next, _ := task.Steps[0].Run(&found, time.Now())
			if changes := next.Kind != coord.MutationNone; changes != (found.Exists && len(found.Value) == 0) {
				t.Errorf("%s with an empty value finds %+v, and changes the key: %t", name, found, changes)
			}
		}
	}
}
