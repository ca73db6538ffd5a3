package collections

import (
	"cmp"
	"math"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// operator is a way to combine sets or sorted sets.
type operator uint8

const (
	union operator = iota
	intersection
	difference
)

// combination holds the arguments of a command like SUNION or ZINTER, which combines several sets.
type combination struct {
	operator  operator
	keys      []string
	weights   []float64 // weights is nil if every key has the weight 1.
	aggregate aggregate
}

// aggregate says how a member's scores from several inputs are combined.
type aggregate uint8

const (
	sum aggregate = iota
	least
	greatest
	occurrences // A member's score is the sum of the weights of the inputs that contain the member.
)

type input struct {
	*value
	weight float64
}

// score returns a member's weighted score for a command like ZUNION. Infinity with a weight of 0 gives NaN.
func (in input) score(m *member, a aggregate) float64 {
	if in.valueType == coord.TypeSet || a == occurrences {
		return in.weight
	}
	return float64(in.weight * m.Score) // float64() forces rounding here, which a fused multiply-add would skip.
}

func (a aggregate) of(total, score float64) float64 {
	switch {
	case a == sum || a == occurrences:
		return zeroIfNaN(total + score)
	case a == least && score < total, a == greatest && score > total:
		return score
	}
	return total
}

func zeroIfNaN(f float64) float64 {
	if math.IsNaN(f) {
		return 0
	}
	return f
}

// inputs decodes the collections to combine. The commands of sorted sets also take sets.
func (c *combination) inputs(vs *values) []input {
	inputs := make([]input, len(c.keys))
	for i, key := range c.keys {
		t := vs.valueType
		if vs.keys.Get(key).Type == coord.TypeSet {
			t = coord.TypeSet
		}
		inputs[i] = input{vs.openAs(t, key), 1}
		if c.weights != nil {
			inputs[i].weight = c.weights[i]
		}
	}
	return inputs
}

// members returns the union, intersection or difference of the input sets,
// in the order that the result's type requires.
func (c *combination) members(vs *values) []member {
	inputs := c.inputs(vs)
	if c.operator == intersection || (c.operator == union && vs.valueType == coord.TypeSortedSet) {
		// The input sets are combined smallest first, as in Redis, because the order affects how sums of
		// scores are rounded.
		slices.SortStableFunc(inputs, func(a, b input) int { return cmp.Compare(len(a.members), len(b.members)) })
	}
	result := value{keys: vs.keys, valueType: vs.valueType, dirty: true}
	positions := map[string]int{}
	var repeats []int // repeats[i] counts the input sets that contain result.members[i], apart from the first such set.
	for n, in := range inputs {
		vs.keys.Charge(in.bytes)
		in.visit(hashing * len(in.members))
		for i := range in.members {
			m := &in.members[i]
			score := in.score(m, c.aggregate)
			if n == 0 || c.operator == union {
				score = zeroIfNaN(score)
			}
			if at, known := positions[string(m.Name)]; known {
				result.members[at].Score = c.aggregate.of(result.members[at].Score, score)
				repeats[at]++
			} else if n == 0 || c.operator == union {
				positions[string(m.Name)] = len(result.members)
				result.add(member{Name: m.Name, Score: score})
				repeats = append(repeats, 0)
			}
		}
	}
	var excluded []int
	for i, n := range repeats {
		if (c.operator == intersection && n < len(inputs)-1) || (c.operator == difference && n > 0) {
			excluded = append(excluded, i)
		}
	}
	result.remove(excluded...)
	if vs.valueType == coord.TypeSortedSet {
		slices.SortFunc(result.members, collection.Compare)
	}
	return result.ordered()
}

// parseSets is the parser of SUNION, SINTER and SDIFF.
func (o operator) parseSets(c *call) command.Task {
	sets := combination{operator: o, keys: c.keys(1, len(c.args))}
	return c.multiKey(sets.keys, nil, func(vs *values) resp.Reply {
		return resp.Set(parts(sets.members(vs), nameOf)...)
	})
}

func (o operator) parseSetsStore(c *call) command.Task {
	to := c.keys(1, 2)
	sets := combination{operator: o, keys: c.keys(2, len(c.args))}
	return c.multiKey(sets.keys, to, func(vs *values) resp.Reply { return vs.overwrite(to[0], sets.members(vs)) })
}

// countUpTo returns the reply of SINTERCARD and ZINTERCARD. A limit of 0 means no limit.
func countUpTo(members []member, limit int64) resp.Reply {
	return resp.Integer(min(int64(len(members)), cmp.Or(limit, math.MaxInt64)))
}

func parseSInterCard(c *call) command.Task {
	n := c.keyCount()
	if !c.require(n > 0 && n <= int64(len(c.args)-2), "ERR Number of keys can't be greater than number of args") {
		return command.Task{}
	}
	sets := combination{operator: intersection, keys: c.keys(2, 2+int(n))}
	_, limit := c.combineOptions(2+int(n), &sets, counted)
	return c.multiKey(sets.keys, nil, func(vs *values) resp.Reply { return countUpTo(sets.members(vs), limit) })
}

// output says whether a sorted-set command lists, stores or counts the result.
type output uint8

const (
	listed output = iota
	stored
	counted
)

// combineSorted returns the parser of ZUNION, ZINTER, ZDIFF, their STORE forms or ZINTERCARD.
func combineSorted(o operator, out output) parser {
	return func(c *call) command.Task {
		from := 2
		if out == stored {
			from = 3
		}
		n := c.integer(from - 1)
		c.require(n > 0, "ERR at least 1 input key is needed for '"+c.name()+"' command")
		c.require(n <= int64(len(c.args)-from), command.SyntaxError)
		if c.rejection != "" {
			return command.Task{}
		}
		to := c.keys(1, from-1)
		sets := combination{operator: o, keys: c.keys(from, from+int(n))}
		withScores, limit := c.combineOptions(from+int(n), &sets, out)
		rejection := c.postpone()
		return c.multiKey(sets.keys, to, func(vs *values) resp.Reply {
			switch {
			case rejection != "":
				// Opening the keys makes a WRONGTYPE error take precedence over the invalid argument, as in Redis.
				sets.inputs(vs)
				return resp.Error(rejection)
			case out == stored:
				return vs.overwrite(to[0], sets.members(vs))
			case out == counted:
				return countUpTo(sets.members(vs), limit)
			}
			return listing(sets.members(vs), withScores, scoreOf)
		})
	}
}

// combineOptions reads the options of a command like ZUNION, such as WEIGHTS, starting at argument number from.
func (c *call) combineOptions(from int, sets *combination, out output) (withScores bool, limit int64) {
	weighted := sets.operator != difference && out != counted
	for i := from; c.has(i) && c.rejection == ""; i++ {
		switch {
		case weighted && c.is(i, "weights") && c.has(i+len(sets.keys)):
			sets.weights = make([]float64, len(sets.keys))
			for k := range sets.weights {
				i++
				sets.weights[k] = c.score(i, "ERR weight value is not a float")
			}
		case weighted && c.is(i, "aggregate"):
			i++
			a := slices.IndexFunc([]string{
				sum: "sum", least: "min", greatest: "max", occurrences: "count",
			}, func(word string) bool { return c.is(i, word) })
			if c.require(a >= 0, command.SyntaxError) {
				sets.aggregate = aggregate(a)
			}
		case out == counted && c.is(i, "limit") && c.has(i+1):
			i++
			limit = c.atLeast(i, 0, "ERR LIMIT can't be negative")
		default:
			withScores = c.require(out == listed && c.is(i, "withscores"), command.SyntaxError)
		}
	}
	return withScores, limit
}
