//go:build ci || soak

package differential

import (
	"math"
	"slices"
	"strconv"
	"testing"
)

func (r *random) score() string {
	if r.oneIn(6) {
		return r.pick("inf", "-inf", "+Infinity", "-0", "0.1", "1e-7", "1.5e300", "1e19", "4611686018427387904",
			"1766766174.123456", "0x10", "0x.8p1", "5.", "1e-310",
			"nan", "1e400", "1e-400", "", " 1", "1 ", "x", "1_0", "1e", "1\x00")
	}
	return r.pick("0", "0", "1", "1", "2", "3", "-1", "2.5")
}

// scoreRange returns the ends of a range, which usually are in order.
func (r *random) scoreRange(reverse bool) []string {
	ends := []string{r.pick("-inf", "0", r.score()), r.pick("+inf", "2", r.score())}
	for i := range ends {
		ends[i] = r.pick("", "", "(") + ends[i]
	}
	if reverse {
		slices.Reverse(ends)
	}
	return ends
}

func (r *random) nameRange(reverse bool) []string {
	end := func(open string) string {
		return r.pick(open, open, "["+r.member(), "("+r.member(), r.pick("-", "+", "+a", "a", ""))
	}
	if reverse {
		return []string{end("+"), end("-")}
	}
	return []string{end("-"), end("+")}
}

// rangeCommand returns a command with a range. Redis specifies ranges of names only for equal scores,
// which the key "names" has.
func rangeCommand(r *random, key string) command {
	reverse := r.oneIn(2)
	by := []string(nil)
	suffix := ""
	ends := []string{r.index(), r.index()}
	switch r.IntN(3) {
	case 0:
		by = []string{"BYSCORE"}
		suffix = "BYSCORE"
		ends = r.scoreRange(reverse)
	case 1:
		key = "names"
		by = []string{"bylex"}
		suffix = "BYLEX"
		ends = r.nameRange(reverse)
	}
	older := "ZRANGE" + suffix
	if reverse {
		older = "ZREVRANGE" + suffix
		by = append(by, "REV")
	}
	options := slices.Concat(r.some(2, "WITHSCORES", "LIMIT "+r.index()+" "+r.index(), "LIMIT 1 -1"),
		r.rarely("REV", "BYSCORE", "LIMIT 1", "x"))
	return r.oneOf(key,
		cmd("ZRANGE", key).with(ends...).with(by...).with(options...), cmd(older, key).with(ends...).with(options...),
		cmd("ZRANGESTORE", r.keyOf("zset"), key).with(ends...).with(by...).with(options...),
		cmd(map[string]string{"": "ZREMRANGEBYRANK", "BYSCORE": "ZREMRANGEBYSCORE", "BYLEX": "ZREMRANGEBYLEX"}[suffix],
			key).with(ends...),
		cmd("ZCOUNT", key).with(r.scoreRange(false)...), cmd("ZLEXCOUNT", "names").with(r.nameRange(false)...),
		cmd("ZADD", "names", "0", r.member(), "0", r.member()),
	)
}

func combiningCommand(r *random, key string) command {
	keys := r.keysOf("zset", "zset", "set")
	weights := "WEIGHTS"
	for range keys {
		weights += " " + r.pick("1", "2", "-1", "0", "0.5", "inf", "1", "2", "x")
	}
	args := slices.Concat(r.counted(keys), r.some(2, weights, "WITHSCORES", "AGGREGATE "+
		r.pick("SUM", "MIN", "max", "COUNT")), r.rarely("AGGREGATE", "AGGREGATE x", "WEIGHTS 1", "LIMIT 1"))
	return r.oneOf(key,
		cmd(r.pick("ZUNION", "ZINTER", "ZDIFF")).with(args...),
		cmd(r.pick("ZUNIONSTORE", "ZINTERSTORE", "ZDIFFSTORE"), key).with(args...),
		cmd(r.pick("ZUNION", "ZINTER", "ZDIFF")).with(r.counted(keys)...).with("WITHSCORES"),
		cmd("ZINTERCARD").with(r.counted(keys)...).
			with(r.some(1, "LIMIT 0", "LIMIT 1", "LIMIT -1", "LIMIT x", "WITHSCORES", weights)...),
	)
}

func sortedSetCommand(r *random) command {
	key := r.keyOf("zset")
	pairs := r.several(5, func() []string { return []string{r.score(), r.member()} })
	options := r.some(3, "NX", "XX", "GT", "LT", "CH", "INCR")
	c := r.oneOf(key,
		cmd("ZADD", key).with(pairs...), cmd("ZADD", key).with(pairs...), cmd("ZADD", key).with(pairs...),
		cmd("ZADD", key).with(options...).with(pairs...), cmd("ZADD", key).with(options...).with(pairs[:2]...),
		cmd("ZINCRBY", key, r.score(), r.member()), cmd("ZREM", key).with(r.members(3)...),
		cmd(r.pick("ZPOPMIN", "ZPOPMAX"), key).with(r.some(1, r.index())...),
		r.multiPop("ZMPOP", "zset", "MIN", "MAX", "min", "x"),
		cmd("ZCARD", key), cmd("ZSCORE", key, r.member()), cmd("ZMSCORE", key).with(r.members(3)...),
		cmd(r.pick("ZRANK", "ZREVRANK"), key, r.member()).with(r.some(1, "WITHSCORE")...),
		cmd("ZRANGE", key, "0", "-1", "WITHSCORES"), r.sampleOf("ZRANDMEMBER", key, "WITHSCORES"),
		r.scanOf("ZSCAN", key),
		rangeCommand(r, key), rangeCommand(r, key), rangeCommand(r, key), rangeCommand(r, key), rangeCommand(r, key),
		combiningCommand(r, key), combiningCommand(r, key),
	)
	if c.same == nil {
		return c.comparedBy(sameScores)
	}
	return c
}

// sameScores tolerates that Redis does not always find the shortest digits of a number, or the closest of those.
func sameScores(got, want reply) bool {
	g, _ := strconv.ParseFloat(got.text, 64)
	w, err := strconv.ParseFloat(want.text, 64)
	otherDigits := err == nil && math.Float64bits(g) == math.Float64bits(w) && len(want.text) > 16
	return got.kind == want.kind && (got.text == want.text || otherDigits) &&
		slices.EqualFunc(got.items, want.items, sameScores)
}

// TestScoresLikeRedis compares how numbers of all sizes and lengths are printed.
func TestScoresLikeRedis(t *testing.T) {
	inBothProtocols(t, func(t *testing.T, p *pair) {
		r := p.random()
		var commands []command
		for range *commandCount / 40 {
			digits := strconv.FormatUint(r.Uint64(), 10)
			score := r.pick("", "-") + digits[:1+r.IntN(len(digits))] + "e" + strconv.Itoa(r.IntN(50)-25)
			commands = append(commands, cmd("ZADD", "z", score, "m"), cmd("ZSCORE", "z", "m").comparedBy(sameScores))
		}
		for part := range slices.Chunk(commands, pipelineLength) {
			p.compare(t, part)
		}
	})
}
