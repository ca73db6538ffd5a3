package command

import (
	"bytes"
	"crypto/sha1"
	"encoding/hex"
	"strconv"
	"strings"

	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// script is a Lua script of a library, as a function of the one key that it is called with.
// It returns the script's reply.
type script struct {
	arguments int // behind the key, at least
	build     func(args [][]byte) Func
	frees     bool // it stores no more than the key has
}

// scriptTable holds scripts by the SHA-1 hash of their text.
type scriptTable map[string]script

// scripts returns the known scripts. Libraries take and release
// locks and count requests with them.
func scripts() scriptTable {
	// The arguments behind the key are the value of the lock, and then the time.
	var (
		release      = script{1, func(args [][]byte) Func { return deleteIfEqual(args[0], 0) }, true}
		extend       = script{2, func(args [][]byte) Func { return extendIfEqual(args[0], "PX", args[1]) }, true}
		extendOrTake = script{2, func(args [][]byte) Func { return extendOrSet(args[0], args[1]) }, false}
		takeFree     = script{2, func(args [][]byte) Func { return setIfAbsent(args[0], "PX", args[1], resp.Integer(1), resp.Integer(0)) }, false}
		countHits    = script{1, func(args [][]byte) Func {
			return hit(args[len(args)-1], len(args) > 1 && string(args[0]) == "1")
		}, false}
	)
	return scriptTable{
		// redlock 5
		"96da70f7716f27d278a5218544df37fd8b0a5e4c": takeFree,
		"aed6f382e410db8ba7926d4e5e9aab410bf2a78a": extend,
		"e4612211c9f8f51c257e26e056b0a654b3187242": release,
		// redlock 4.2, 4.1 and 4.0
		"e5a322e2634ef59a516e8ea150cb085afafee684": takeFree,
		"ce46f80993d5dac20dd066eb301a4e37994bdbed": extend,
		"0f0f23b9048b36752b5be114f357ba083449f908": release,
		"1d48b4c6fea2cdadc46b3346de5c2eaf121c7bb3": extend,
		"517e7ed95f00c0c4a209c6a7afcc6ab797d30b85": release,
		"d01fb69e6ecc8bad3ca9bacba9f4f9e96862313f": takeFree,
		"acaf90b4697bb48bb5f603e9e613a54df7536c70": extend,
		// redis-semaphore, and its version 5.0
		"594683e49a64ebaf975caf5f8079a1d097c438f1": extend,
		"7157921a7cc7cfba979acf6d63f073151df17d12": release,
		"15c8f9866a66624fdde522d8ee86a463c6a7b821": extendOrTake,
		// phpredis
		"b70c2384248f88e6b75b9f89241a180f856ad852": release,
		// redis-py
		"c3f8721cbb97f72bc19e972846bd7aaf91901658": release,
		"1cac51482acf5858da00f6d685d68f886cd6b6b2": extend,
		"a4e8783852e6b949f9ef3a97212805108459a890": {3, func(args [][]byte) Func { return prolong(args[0], args[1], args[2]) }, true},
		// bsm/redislock
		"cf0e94b2e9ffc7e04395cf88f7583fc309985910": release,
		"a7aba3bc5d6e99b3003da8b9d80a63b9f4092ecf": extend,
		"6484da7d58920897fdc22b7f9afd1a3d47524ea8": {1, func(args [][]byte) Func { return leftIfEqual(args[0]) }, true},
		"80a1b5f2cfccec3b7119ba7721d2127682b691a7": {3, func(args [][]byte) Func { return take(args[0], args[1], args[2]) }, false},
		// redsync, and its release before 4.13
		"d75bb8b5bd13532ddedd17762e772346e39b321e": extend,
		"b6b55c439e02c6f52ffb8be7ec8c0d0ac816ea79": extendOrTake,
		"e950836ed1e694540c503ef9972b8de518044d3b": {1, func(args [][]byte) Func { return deleteIfEqual(args[0], -1) }, true},
		"00583931c4e4d483f6233879c133c71ed5393f9d": release,
		// rueidislock and valkeylock
		"9eb62214c9af87ae5f9a9f12bb4520281c0d2ae1": release,
		"852ba6ec6104340ced36643283c856d4698569e4": {2, func(args [][]byte) Func { return extendIfEqual(args[0], "PXAT", args[1]) }, true},
		"3875d208d9e377969d2022550302cc83ad17b584": {2, func(args [][]byte) Func { return setIfAbsent(args[0], "PXAT", args[1], resp.OK(), resp.Null()) }, false},
		"fa3d1aaa7e4145457755016a3d5daf72fa7a11bf": {2, func(args [][]byte) Func { return setIfAbsent(args[0], "PX", args[1], resp.OK(), resp.Null()) }, false},
		"c10e8119872659b926e8e28002d9b7fccbf15617": {2, func(args [][]byte) Func { return setAnyway(args[0], "PXAT", args[1]) }, false},
		"4384ed08baff4dd7071b6c78c516a2fded4ee3e7": {2, func(args [][]byte) Func { return setAnyway(args[0], "PX", args[1]) }, false},
		// rate-limiter-flexible
		"a1de965f42e177aa339706bd580f049065eca79a": {2, func(args [][]byte) Func { return window(args[0], "EX", args[1]) }, false},
		// rate-limit-redis: 6, 4.2.3 to 5, and 3 to 4.2.2; the last one reads
		"895b92e1712734e1b464999be23953485475357b": countHits,
		"81dbecea94d2d10514719b20ed51faf711529d9d": countHits,
		"3f424a504987d231baa2e19159bb5def8ad32f87": countHits,
		"6aeb97ed6086dcdeafdc6fda3999a0d0e38ec96a": {0, func([][]byte) Func { return counted }, true},
		// redis_rate
		"f52a5b566060d79fd321d695df55bc918339c4aa": {4, func(args [][]byte) Func { return bucket(args, false) }, false},
		"054143318f521948424aa25df61d7f7ba835a9d7": {4, func(args [][]byte) Func { return bucket(args, true) }, false},
		// django-redis
		"f4a7da3e5d8ea3b46642af08427151cae0190400": {1, func(args [][]byte) Func { return addIfPresent(args[0]) }, false},
	}
}

// parseEval is the parser of EVAL and EVALSHA.
func (s scriptTable) parseEval(_ Env, args [][]byte) Task {
	sum := strings.ToLower(string(args[1]))
	text := len(args[0]) == len("eval")
	if text {
		sum = hash(args[1])
	}
	keys, valid := entry.ParseNumber(args[2])
	switch known, found := s[sum]; {
	case !valid:
		return Rejected(NotIntegerError)
	case keys < 0:
		return Rejected("ERR Number of keys can't be negative")
	case keys > int64(len(args)-3):
		return Rejected("ERR Number of keys can't be greater than number of args")
	case !found && text:
		return Rejected(errUnknownScript)
	case !found:
		return Replied(resp.Error("NOSCRIPT No matching script. Please use EVAL."))
	case keys != 1:
		return Rejected("ERR this script is supported for one key, and was called with " + strconv.FormatInt(keys, 10) + "; use one lock for each key")
	case len(args)-4 < known.arguments:
		return Rejected("ERR the script needs " + strconv.Itoa(known.arguments) + " arguments after the key")
	default:
		own := make([][]byte, len(args)-4)
		for i := range own {
			own[i] = bytes.Clone(args[4+i])
		}
		return OnKey(Step{Key: string(args[3]), Frees: known.frees, Run: known.build(own)})
	}
}

const errUnknownScript = "ERR Lua scripts are not supported, except those of some lock and rate-limit libraries; " +
	"use SET with NX, XX, GET or IFEQ, INCRBY, DELIFEQ, or WATCH and MULTI"

func (s scriptTable) parseScript(_ Env, args [][]byte) Task {
	switch sub := strings.ToUpper(string(args[1])); {
	case sub == "LOAD" && len(args) == 3:
		sum := hash(args[2])
		if _, found := s[sum]; !found {
			return Rejected(errUnknownScript)
		}
		return Replied(resp.String(sum))
	case sub == "EXISTS" && len(args) > 2:
		known := []resp.Reply{}
		for _, sum := range args[2:] {
			_, found := s[strings.ToLower(string(sum))]
			known = append(known, resp.Boolean(found))
		}
		return Replied(resp.Array(known...))
	}
	return Rejected("ERR unknown subcommand or wrong number of arguments for '" + resp.Printable(args[1]) + "'. Try SCRIPT HELP.")
}

// hash names a script as Redis does.
func hash(script []byte) string {
	sum := sha1.Sum(script)
	return hex.EncodeToString(sum[:])
}
