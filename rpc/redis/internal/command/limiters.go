package command

import (
	"math"
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// window counts within a time that begins with the first count. The reply is the sum, and
// how many milliseconds are left.
func window(points []byte, unit string, length []byte) Func {
	return func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		by, valid := entry.ParseNumber(points)
		if !valid {
			return Keep(resp.Error(NotIntegerError))
		}
		end, rejection := ending(unit, length)
		if rejection != nil {
			return Keep(*rejection)
		}
		state := *found
		if !state.Exists || state.Expires == 0 {
			state.Expires = end.from(now)
		}
		return add(by, func(sum int64) resp.Reply {
			return resp.Array(resp.Integer(sum), resp.Integer(left(&coord.State{Exists: true, Expires: state.Expires}, now)))
		})(&state, now)
	}
}

// hit counts one request within a time in milliseconds. With restart, the time begins anew.
func hit(length []byte, restart bool) Func {
	count := window([]byte("1"), "PX", length)
	return func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		state := *found
		if state.Expires == 0 {
			state = coord.State{}
		}
		if restart {
			state.Expires = 0
		}
		return count(&state, now)
	}
}

// counted returns a count and how many milliseconds are left.
func counted(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
	return Keep(resp.Array(value(found), resp.Integer(left(found, now))))
}

// addIfPresent adds to a number. The reply is null if there is none.
func addIfPresent(delta []byte) Func {
	return func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		by, valid := entry.ParseNumber(delta)
		switch {
		case !found.Exists:
			return Keep(resp.Null())
		case !valid:
			return Keep(resp.Error(NotIntegerError))
		}
		return add(by, resp.Integer)(found, now)
	}
}

// bucketEpoch is the second in which the times of buckets begin. A small number leaves more
// of its digits for microseconds.
const bucketEpoch = 1483228800

// bucket is a leaky bucket. The arguments are its size, a rate, the seconds of the rate, and
// how much to add. The key holds the time at which the bucket is empty. With most, as much is
// added as fits. The reply is how much was added, how much more fits, and the seconds until
// the next attempt and until the bucket is empty. The steps of the calculation are those of
// the script, so that the same requests are allowed.
func bucket(args [][]byte, most bool) Func {
	return func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		var numbers [4]float64
		for i := range numbers {
			var err error
			if numbers[i], err = strconv.ParseFloat(string(args[i]), 64); err != nil {
				return Keep(resp.Error(errNotFloat))
			}
		}
		interval, cost := numbers[2]/numbers[1], numbers[3]
		clock := float64(now.Unix()-bucketEpoch) + float64(now.Nanosecond()/1000)/1e6
		empty := clock
		if found.Exists {
			stored, err := strconv.ParseFloat(string(found.Value), 64)
			if err != nil {
				return Keep(resp.Error(errNotFloat))
			}
			empty = max(stored, clock)
		}
		least, asked := 0.0, cost
		if most {
			least, asked = 1, 0
		}
		free := clock - (empty + interval*asked - interval*numbers[0])
		rest := free / interval
		if rest < least {
			return Keep(resp.Array(resp.Integer(0), resp.Integer(0), float(interval*least-free), float(empty-clock)))
		}
		if most {
			cost, rest = min(cost, rest), max(rest-cost, 0)
		}
		empty += interval * cost
		reply := resp.Array(resp.Integer(int64(cost)), resp.Integer(int64(rest)), float(-1), float(empty-clock))
		switch seconds := math.Ceil(empty - clock); {
		case seconds <= 0:
			return Keep(reply)
		case seconds <= maxBucketSeconds:
			return store(strconv.AppendFloat(nil, empty, 'g', 17, 64), now.Add(time.Duration(seconds)*time.Second).UnixNano(), reply)
		}
		return Keep(resp.Error(errNotFloat))
	}
}

// maxBucketSeconds is how long a bucket may take until it is empty: a century.
const maxBucketSeconds = 100 * 365 * 24 * 3600

const errNotFloat = "ERR value is not a valid float"

// float is a number as scripts turn it into text.
func float(n float64) resp.Reply { return resp.String(strconv.FormatFloat(n, 'g', 14, 64)) }
